"""Queues and a hash index over numbered rows, for tables of too many records to give each an object.

Pure and derived. A dict or an OrderedDict needs about 130 bytes for each key, and these arrays 8 to 20. Rows
are numbered from 1, and 0 means none. The numbers are local to a replica, so no result may depend on them.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Final, final

_ROW_BITS: Final = 24
_ROW_MASK: Final = (1 << _ROW_BITS) - 1
_HASH_MASK: Final = (1 << 30) - 1
_CELLS_MIN: Final = 32
_GROWTH_FACTOR: Final = 8
"""Large, so that an index reaches 2^20 cells by moving only 2^16 rows, which is a short pause."""


@final
class Links:
    """Each row's neighbors in its queue. Queues that never share a row can share one `Links`."""

    __slots__ = ("next", "previous")

    def __init__(self) -> None:
        # Row 0 absorbs the writes at both ends of a queue.
        self.previous, self.next = array("I", [0]), array("I", [0])

    def add_row(self) -> None:
        """Make room for the next higher row number."""
        self.previous.append(0)
        self.next.append(0)


@final
class RowQueue:
    """A FIFO queue from which any row can be removed in constant time: a doubly linked list."""

    __slots__ = ("_links", "count", "first", "last")

    def __init__(self, links: Links) -> None:
        self._links = links
        self.first = self.last = self.count = 0

    def append(self, row: int) -> None:
        links = self._links
        links.previous[row] = self.last
        links.next[self.last] = row
        self.first, self.last = self.first or row, row
        self.count += 1

    def remove(self, row: int) -> None:
        """Remove a row, which must be in this queue."""
        links = self._links
        # The outer links of the first and the last row are never read, so they need no updates.
        before = 0 if row == self.first else links.previous[row]
        after = 0 if row == self.last else links.next[row]
        if not before:
            self.first = after
        if not after:
            self.last = before
        if before and after:
            links.next[before], links.previous[after] = after, before
        self.count -= 1

    def rows(self) -> Iterator[int]:
        """Yield the rows in order. The queue must not change in the meantime."""
        return _follow(self._links.next, self.first, self.count)

    def frozen_rows(self) -> Iterator[int]:
        """Like `rows`, but unaffected by later changes. This copies 4 bytes for each row of `Links`."""
        return _follow(self._links.next[:], self.first, self.count)


def _follow(successors: array[int], row: int, count: int) -> Iterator[int]:
    for _ in range(count):
        yield row
        row = successors[row]


@final
class HashIndex:
    """A multimap from hash values to rows, with linear probing (Knuth, section 6.4, algorithms L and R).

    It stores no keys, so `find` may also return the rows of other keys. The rows of one key cluster, so a key
    should have only a few.
    """

    __slots__ = ("_cells", "_count", "_mask")

    def __init__(self) -> None:
        self._cells = array("q", [0]) * _CELLS_MIN
        """A row in the low bits, and its hash value above them; 0 if the cell is free."""
        self._mask = _CELLS_MIN - 1
        self._count = 0

    def find(self, hashed: int) -> list[int]:
        """Return the rows with this hash value, in the order in which they were added."""
        hashed &= _HASH_MASK
        cells, position = self._cells, hashed & self._mask
        rows: list[int] = []
        while cell := cells[position]:
            if cell >> _ROW_BITS == hashed:
                rows.append(cell & _ROW_MASK)
            position = (position + 1) & self._mask
        return rows

    def add(self, hashed: int, row: int) -> None:
        self._count += 1
        if 2 * self._count > self._mask:
            self._grow()
        self._insert((hashed & _HASH_MASK) << _ROW_BITS | row)

    def _insert(self, cell: int) -> None:
        cells, position = self._cells, (cell >> _ROW_BITS) & self._mask
        while cells[position]:
            position = (position + 1) & self._mask
        cells[position] = cell

    def _grow(self) -> None:
        # Start at a free cell, so that a cluster that wraps around the end keeps its order.
        start = self._cells.index(0)
        cells = self._cells[start:] + self._cells[:start]
        self._cells = array("q", [0]) * (len(cells) * _GROWTH_FACTOR)
        self._mask = len(self._cells) - 1
        for cell in cells:
            if cell:
                self._insert(cell)

    def remove(self, hashed: int, row: int) -> None:
        """Remove a row, which must have been added with this hash value."""
        hashed &= _HASH_MASK
        cells, mask, removed = self._cells, self._mask, hashed << _ROW_BITS | row
        gap = hashed & mask
        while (cell := cells[gap]) != removed:
            assert cell, "row is not in the index"
            gap = (gap + 1) & mask
        # Move back each later cell of the cluster that a search could no longer reach across the gap.
        position = (gap + 1) & mask
        while cell := cells[position]:
            if (position - (cell >> _ROW_BITS)) & mask >= (position - gap) & mask:
                cells[gap], gap = cell, position
            position = (position + 1) & mask
        cells[gap] = 0
        self._count -= 1
