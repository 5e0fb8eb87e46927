"""Queues and a hash index over numbered rows, for tables of too many records to give each an object.

Pure and derived. A dict or an OrderedDict needs about 130 bytes for each key, and these arrays 8 to 18. Rows
are numbered from 1, and 0 means none. The numbers are local to a replica, so no result may depend on them.
"""

from array import array
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final, final

if TYPE_CHECKING:
    from mypy_extensions import i64  # half of all hash values are too large for an unboxed `int`

type Row = Any
"""An integer. If it were typed as one, the compiled build would allocate a copy for each array access."""

_HASH_MASK: Final = (1 << 30) - 1
_CHAINS_MIN: Final = 32
_GROWTH_FACTOR: Final = 8
"""Large, so that an index reaches 2^20 chains by moving only 2^16 rows, which is a short pause."""


@final
class Links:
    """Each row's neighbors in its queue. Queues that never share a row can share one `Links`."""

    __slots__ = ("next", "previous")

    def __init__(self) -> None:
        # Row 0 absorbs the writes at both ends of a queue.
        self.previous: array[Row] = array("I", [0])
        self.next: array[Row] = array("I", [0])

    def add_rows(self, zeros: array[Row]) -> None:
        """Make room for as many further rows as `zeros` has items."""
        self.previous.extend(zeros)
        self.next.extend(zeros)


class RowQueue:
    """A FIFO queue from which any row can be removed in constant time: a doubly linked list."""

    __slots__ = ("_links", "count", "first", "last")

    def __init__(self, links: Links) -> None:
        self._links = links
        self.first: Row = 0
        self.last: Row = 0
        self.count = 0

    def append(self, row: Row) -> None:
        links = self._links
        links.previous[row] = self.last
        links.next[self.last] = row
        if not self.count:
            self.first = row
        self.last = row
        self.count += 1

    def remove(self, row: Row) -> None:
        """Remove a row, which must be in this queue."""
        links = self._links
        # The outer links of the first and the last row are never read, so they need no updates.
        self.count -= 1
        if not self.count:
            self.first = self.last = 0
        elif row == self.first:
            self.first = links.next[row]
        elif row == self.last:
            self.last = links.previous[row]
        else:
            before, after = links.previous[row], links.next[row]
            links.next[before], links.previous[after] = after, before

    def rows(self) -> Iterator[Row]:
        """Yield the rows in order. The queue must not change in the meantime."""
        return _follow(self._links.next, self.first, self.count)

    def frozen_rows(self) -> Iterator[Row]:
        """Like `rows`, but unaffected by later changes. This copies 4 bytes for each row of `Links`."""
        return _follow(self._links.next[:], self.first, self.count)


def _follow(successors: array[Row], row: Row, count: int) -> Iterator[Row]:
    for _ in range(count):
        yield row
        row = successors[row]


@final
class HashIndex:
    """A multimap from hash values to rows: a hash table with chaining.

    It stores no keys, so `find` may also return the rows of other keys. The rows of one key share a chain, so
    a key should have only a few.
    """

    __slots__ = ("_count", "_hashes", "_heads", "_mask", "_next")

    def __init__(self, links: Links) -> None:
        """links: the space for each row's hash value and successor. Its queues must have other rows."""
        self._hashes, self._next = links.previous, links.next
        self._heads: array[Row] = array("I", [0]) * _CHAINS_MIN
        """The newest row of each chain."""
        self._mask = _CHAINS_MIN - 1
        self._count = 0

    def find(self, hashed: i64) -> list[Row]:
        """Return the rows with this hash value, in the order in which they were added."""
        hashed &= _HASH_MASK
        rows: list[Row] = []
        row = self._heads[hashed & self._mask]
        while row:
            if self._hashes[row] == hashed:
                rows.insert(0, row)
            row = self._next[row]
        return rows

    def add(self, hashed: i64, row: Row) -> bool:
        """Add a row. Return False if it is alone in its chain, and so has a hash value of its own."""
        self._count += 1
        if 2 * self._count > self._mask:
            self._grow()
        hashed &= _HASH_MASK
        self._hashes[row] = hashed
        return bool(self._push(hashed & self._mask, row))

    def _push(self, chain: Any, row: Row) -> Row:
        """Make a row the head of a chain, and return the former head."""
        self._next[row] = head = self._heads[chain]
        self._heads[chain] = row
        return head

    def _grow(self) -> None:
        heads, self._heads = self._heads, array("I", [0]) * (len(self._heads) * _GROWTH_FACTOR)
        self._mask = len(self._heads) - 1
        for head in filter(None, heads):
            rows: list[Row] = []
            row = head
            while row:
                rows.append(row)
                row = self._next[row]
            for row in reversed(rows):
                self._push(self._hashes[row] & self._mask, row)

    def remove(self, row: Row) -> None:
        """Remove a row, which must be in this index."""
        self._count -= 1
        chain = self._hashes[row] & self._mask
        newer = self._heads[chain]
        if newer == row:
            self._heads[chain] = self._next[row]
            return
        while (older := self._next[newer]) != row:
            assert older, "row is not in the index"
            newer = older
        self._next[newer] = self._next[row]
