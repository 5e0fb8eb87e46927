"""Storage for the elements of hashes, sets, sorted sets and lists.

Pure and deterministic. The key itself is stored as a lock in `store.locks`, with a collection mode and a
single hold. That hold carries the key's expiry, and the name and fencing token of the oldest element.

Invariants:

- a key is in `Collections` if and only if its lock has a collection mode, and no collection is empty;
- elements stay in insertion order, including in snapshots, so scripts get the same replies on all replicas;
- an element gets a fencing token when it is added, and keeps it until it is removed;
- a collection that a snapshot may still read is copied before it is modified;
- no command scans or copies a "long" collection, which exceeds the limits of `size_error`. Lists can be long
  from feature level RELEASE_0_5 on, and the other types from RELEASE_0_13 on;
- the dict `Collection.elements` is in insertion order unless it has more than limits.ELEMENTS_MAX elements.
  Code that may meet a long collection iterates with `oldest_first`.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, final

from resplock import limits
from resplock.compiled import mypyc_attr
from resplock.errors import CommandError
from resplock.operations import CollectionType, Rejected
from resplock.redis.rdb_values import dump_sorted_set, dump_words
from resplock.redis.strings import parse_int64
from resplock.state.components import memory
from resplock.state.components.records import CollectionRecord, Element, Mode
from resplock.state.containers.slotmap import FrozenView, SlotMap
from resplock.state.containers.sorted_list import SortedList
from resplock.state.containers.untracked import untracked
from resplock.types import LockName

MODES: Final[dict[CollectionType, Mode]] = {
    "hash": Mode.HASH,
    "set": Mode.SET,
    "zset": Mode.SORTED_SET,
    "list": Mode.LIST,
}
ELEMENT_BYTES: Final = 16
"""The overhead charged per element, in addition to its name and value."""


type Elements = dict[bytes, Element]
type ElementValues = dict[bytes, bytes | float]
"""The value or score of each element, in element order. Set members have the value b""."""

_TOO_MANY_ELEMENTS: Final = Rejected(f"a key has at most {limits.ELEMENTS_MAX} elements")
_TOO_MANY_BYTES: Final = Rejected(
    f"the elements of a key have at most {limits.COLLECTION_BYTES_MAX} bytes"
)
LIST_FULL: Final = Rejected(
    f"a list has at most {limits.LONG_LIST_ITEMS_MAX} items and {limits.LONG_LIST_BYTES_MAX} bytes"
)
LIST_TOO_LONG: Final = Rejected(
    f"this command scans or copies the whole list, which is limited to {limits.ELEMENTS_MAX} items and "
    f"{limits.COLLECTION_BYTES_MAX} bytes"
)
RANGE_TOO_LONG: Final = Rejected(
    f"one command returns or removes at most {limits.ELEMENTS_MAX} items of a list, and returns at most "
    f"{limits.COLLECTION_BYTES_MAX} bytes: use a smaller range or count"
)
KEY_FULL: Final = Rejected(
    f"a hash, set or sorted set has at most {limits.LONG_KEY_ELEMENTS_MAX} elements and "
    f"{limits.LONG_KEY_BYTES_MAX} bytes"
)
KEY_TOO_LONG: Final = Rejected(
    f"this command reads or copies the whole key, which is limited to {limits.ELEMENTS_MAX} elements and "
    f"{limits.COLLECTION_BYTES_MAX} bytes: use HSCAN, SSCAN or ZSCAN"
)
SELECTION_TOO_LONG: Final = Rejected(
    f"one command returns at most {limits.ELEMENTS_MAX} elements and "
    f"{limits.COLLECTION_BYTES_MAX} bytes: use a smaller range or count"
)

LIMIT_ERRORS: Final[tuple[Rejected, ...]] = (
    _TOO_MANY_ELEMENTS,
    _TOO_MANY_BYTES,
    LIST_FULL,
    LIST_TOO_LONG,
    RANGE_TOO_LONG,
    KEY_FULL,
    KEY_TOO_LONG,
    SELECTION_TOO_LONG,
)
"""The size-limit errors, which reject commands that Redis would accept."""


def size_error(elements: int, size: int) -> Rejected | None:
    """Return the error for a collection with this element count and byte size, or None if it is allowed."""
    if elements > limits.ELEMENTS_MAX:
        return _TOO_MANY_ELEMENTS
    return _TOO_MANY_BYTES if size > limits.COLLECTION_BYTES_MAX else None


def size_of(values: ElementValues) -> int:
    """Return the approximate size of these elements in bytes."""
    return (
        sum(map(len, values))
        + sum(map(_value_bytes, values.values()))
        + ELEMENT_BYTES * len(values)
    )


_UNTRACKED_MIN: Final = 8
"""A dict is hidden from the garbage collector at this length. That costs as much as adding three elements."""
_NO_SCORES: Final[SortedList[tuple[float, bytes]]] = SortedList([])
"""Shared by all collections that are not sorted sets, and never modified."""


@final
class CollectionUndoLog:
    """The undo log for collections; see `resplock.state.undo`."""

    __slots__ = ("charged", "elements", "items", "keys", "sizes", "steps")

    def __init__(self) -> None:
        self.steps = 0
        """Steps to charge to the script, because undoing a removal has to reorder all elements."""
        self.charged: set[Collection] = set()
        """The collections for which `steps` were charged. Each is charged only once."""
        self.keys: list[tuple[LockName, Collection | None]] = []
        """Added or removed keys, each with its previous collection, or None."""
        self.elements: list[tuple[Collection, bytes, Element | None]] = []
        """Changed elements, as (collection, name, previous element or None)."""
        self.items: list[tuple[Collection, int, int, list[bytes]]] = []
        """List splices, as (collection, position, number of inserted items, removed items)."""
        self.sizes: dict[LockName, tuple[int, int]] = {}
        """Each written key's length and `size_bytes` before its first change; see `large_writes`."""

    def clear(self) -> None:
        """Discard the undo records, because the changes are final."""
        self.steps = 0
        self.charged.clear()
        self.keys.clear()
        self.elements.clear()
        self.items.clear()
        self.sizes.clear()


@final
@mypyc_attr(acyclic=True)  # only an open undo log refers back to it
class Collection:
    """The contents of one key. A list uses `items`, and all other types use `elements`."""

    __slots__ = (
        "_array",
        "_head",
        "_needs_rebuild",
        "_order",
        "by_score",
        "charged_bytes",
        "elements",
        "generation",
        "mode",
        "size_bytes",
        "undo_log",
    )

    def __init__(self, mode: Mode) -> None:
        self.mode = mode
        self.elements: Elements = {}
        self._array: list[bytes] = []
        """The items of a list, after `_head` unused positions."""
        self._head = 0
        """The gap that makes pushes and pops at the head take amortized O(1). It is 0 in a list of up to
        limits.ELEMENTS_MAX items, and no result depends on it.
        """
        self.by_score: SortedList[tuple[float, bytes]] = (
            SortedList([]) if mode is Mode.SORTED_SET else _NO_SCORES
        )
        """The (score, member) pairs of a sorted set, ascending."""
        self.size_bytes = 0
        """The approximate size of the contents in bytes."""
        self.charged_bytes = 0
        """The `memory_bytes` that the memory estimate includes for this collection; 0 if it is not stored."""
        self.generation = 0
        """The copy-on-write generation: the count of `Collections.freeze` calls when this was stored."""
        self.undo_log: CollectionUndoLog | None = None
        """The undo log that records changes, or None. Valid only after `Collections.writable`."""
        self._order: SortedList[bytes] | None = None
        """The index behind `names`. It always exists above limits.ELEMENTS_MAX elements. Below that, it is
        local to this node, and no result depends on whether it exists.
        """
        self._needs_rebuild = False
        """Whether the dict is out of order or oversized, which `_rebuild_if_short` then fixes."""

    def __len__(self) -> int:
        # At most one of the two is in use.
        return len(self._array) - self._head or len(self.elements)

    @property
    def items(self) -> list[bytes]:
        """All items of a list, for reading only. Takes O(N) if the list is long."""
        return self._array[self._head :] if self._head else self._array

    @property
    def is_long(self) -> bool:
        """Whether the collection is too large for one command to scan or copy."""
        return size_error(len(self), self.size_bytes) is not None

    @property
    def too_long_error(self) -> Rejected:
        """The error of a command that would scan or copy this collection, if it is long."""
        return LIST_TOO_LONG if self.mode is Mode.LIST else KEY_TOO_LONG

    def item_at(self, position: int) -> bytes:
        """Return an existing item of a list. A negative position counts from the end."""
        return self._array[position if position < 0 else self._head + position]

    def item_range(self, start: int, end: int) -> list[bytes]:
        """Return the items of a list at the non-negative positions in [start, end)."""
        return self._array[self._head + start : self._head + end]

    def parts(self) -> Iterator[list[bytes]]:
        """Yield the items of a list in parts of about _PART_BYTES, which depend only on the items."""
        part: list[bytes] = []
        size = 0
        for position in range(self._head, len(self._array)):
            item = self._array[position]
            part.append(item)
            size += len(item) + ELEMENT_BYTES
            if size >= _PART_BYTES:
                yield part
                part, size = [], 0
        if part:
            yield part

    def element_parts(self) -> Iterator[list[tuple[bytes, Element]]]:
        """Yield the elements in parts of about _PART_BYTES, which depend only on their names and values."""
        part: list[tuple[bytes, Element]] = []
        size = 0
        for pair in self.oldest_first():
            part.append(pair)
            size += len(pair[0]) + _value_bytes(pair[1].value) + _PART_ELEMENT_BYTES
            if size >= _PART_BYTES:
                yield part
                part, size = [], 0
        if part:
            yield part

    def oldest_first(self) -> Iterator[tuple[bytes, Element]]:
        """Iterate over the elements in insertion order. The collection must not change meanwhile."""
        elements, order = self.elements, self._order
        if order is None:
            return iter(elements.items())
        return zip(order, map(elements.__getitem__, order), strict=True)

    @property
    def memory_bytes(self) -> int:
        """The estimated size of the collection, without its key; see `memory`."""
        if self.mode is Mode.LIST:
            overhead = memory.LIST_ITEM_OVERHEAD
        elif self.mode is Mode.SORTED_SET:
            overhead = memory.SCORED_ELEMENT_OVERHEAD
        else:
            overhead = memory.ELEMENT_OVERHEAD
        return memory.COLLECTION_OVERHEAD + self.size_bytes + overhead * len(self)

    @classmethod
    def from_contents(cls, mode: Mode, elements: Elements, items: list[bytes]) -> Collection:
        """Return a collection that takes ownership of `elements` and `items`, without copying them."""
        created = cls(mode)
        created.elements, created._array = untracked(elements), items
        created._rebuild_derived()
        return created

    def _rebuild_derived(self) -> None:
        """Compute the size and the indexes from the items, or from the elements in insertion order."""
        self._order, self._needs_rebuild = None, False
        self._index_if_long()
        values = {name: each.value for name, each in self.elements.items()}
        self.size_bytes = (
            size_of(values) + sum(map(len, self.items)) + ELEMENT_BYTES * len(self.items)
        )
        if self.mode is Mode.SORTED_SET:
            scored = [(score, name) for name, score in values.items() if isinstance(score, float)]
            self.by_score = SortedList(sorted(scored))

    def copy(self) -> Collection:
        """Return an independent copy."""
        copy = Collection(self.mode)
        copy.elements, copy._array, copy._head = (
            untracked(self.elements.copy()),
            self._array.copy(),
            self._head,
        )
        if self.mode is Mode.SORTED_SET:
            copy.by_score = self.by_score.copy()
        if self._order is not None:
            copy._order = self._order.copy(_version_in(copy.elements))
        copy._needs_rebuild = self._needs_rebuild
        copy.size_bytes, copy.charged_bytes = self.size_bytes, self.charged_bytes
        return copy

    def names(self) -> SortedList[bytes]:
        """Return the element names, for reading only. Their insertion order is that of their fencing tokens.

        The index is built on first use, and then kept up to date.
        """
        order = self._order
        if order is None:
            order = self._order = SortedList(list(self.elements), _version_in(self.elements))
        return order

    def has_version(self, version: int) -> bool:
        """Return whether an element has this fencing token."""
        names = self.names()
        position = names.rank(version)
        return position < len(names) and self.elements[names.at(position)].version == version

    def put(self, name: bytes, element: Element) -> None:
        """Add an element, or replace an existing one, whose fencing token must stay the same."""
        before, value = self.elements.get(name), element.value
        if self.undo_log is not None:
            self.undo_log.elements.append((self, name, before))
        self.elements[name] = element
        self.size_bytes += _value_bytes(value)
        if before is None:
            self.size_bytes += len(name) + ELEMENT_BYTES
            if len(self.elements) == _UNTRACKED_MIN:
                untracked(self.elements)
            if self._order is not None:
                self._order.add(name)
            self._index_if_long()
        else:
            replaced = before.value
            self.size_bytes -= _value_bytes(replaced)
            if isinstance(replaced, float):
                # Keep the dict's own copy of the member, which may be large.
                name = self.by_score.remove((replaced, name))[1]
        if isinstance(value, float):
            self.by_score.add((value, name))

    def _index_if_long(self) -> None:
        count = len(self.elements)
        if count > limits.ELEMENTS_MAX:
            self.names()
            # A dict keeps its size when it is emptied, and iterating visits its deleted entries. The margin
            # spares a key that hovers around the limit from repeated rebuilds.
            if count > 2 * limits.ELEMENTS_MAX:
                self._needs_rebuild = True

    def remove(self, name: bytes) -> Element | None:
        """Remove and return an element, or return None if it is absent."""
        element = self.elements.get(name)
        if element is None:
            return None
        if self._order is not None:
            self._order.remove(name)  # first, because it looks up the element
        del self.elements[name]
        if self.undo_log is not None:
            self._charge_removal(self.undo_log)
            self.undo_log.elements.append((self, name, element))
        value = element.value
        self.size_bytes -= len(name) + ELEMENT_BYTES + _value_bytes(value)
        if isinstance(value, float):
            self.by_score.remove((value, name))
        self._rebuild_if_short()
        return element

    def remove_ranked(self, start: int, end: int) -> list[tuple[bytes, Element]]:
        """Remove and return the sorted set members with ranks in [start, end), in rank order."""
        elements, order = self.elements, self._order
        removed: list[tuple[bytes, Element]] = []
        for _, name in self.by_score.cut(start, end):
            if order is not None:
                order.remove(name)
            removed.append((name, elements.pop(name)))
        if self.undo_log is not None:
            self._charge_removal(self.undo_log)
            self.undo_log.elements += [(self, name, element) for name, element in removed]
        # A score counts as 8 bytes.
        self.size_bytes -= sum([len(name) for name, _ in removed]) + (8 + ELEMENT_BYTES) * len(
            removed
        )
        self._rebuild_if_short()
        return removed

    def without_ranks(self, start: int, end: int) -> Collection:
        """Return a copy of a sorted set without the ranks in [start, end)."""
        scored = self.by_score.between(0, start) + self.by_score.between(end, len(self))
        rest = Collection(self.mode)
        if len(scored) < end - start:  # visit only the smaller side
            pairs = sorted([(name, self.elements[name]) for _, name in scored], key=_by_version)
            rest.elements = untracked(dict(pairs))
            rest._index_if_long()
        else:
            elements = rest.elements = untracked(self.elements.copy())
            for _, name in self.by_score.between(start, end):
                del elements[name]
            kept = list(filter(elements.__contains__, self.names()))
            rest._order, rest._needs_rebuild = SortedList(kept, _version_in(elements)), True
            rest._rebuild_if_short()
        rest.by_score = SortedList(scored)
        rest.size_bytes = sum(map(len, rest.elements)) + (8 + ELEMENT_BYTES) * len(scored)
        return rest

    def _rebuild_if_short(self) -> None:
        """Put the dict in order and shrink it, if it needs that and is short enough to rebuild."""
        if self._needs_rebuild and len(self.elements) <= limits.ELEMENTS_MAX:
            ordered = dict(self.oldest_first())
            self.elements.clear()  # in place, because `_order` refers to this dict
            self.elements.update(ordered)
            self._needs_rebuild = False

    def _charge_removal(self, changes: CollectionUndoLog) -> None:
        """Charge the script in advance, once per undo log, for the rebuild that undoing a removal takes."""
        if self not in changes.charged:
            changes.charged.add(self)
            rebuilt = min(len(self.elements), limits.ELEMENTS_MAX)
            changes.steps += rebuilt // limits.SCRIPT_SEARCHED_PER_STEP

    def insert(self, position: int, item: bytes) -> None:
        """Insert an item into a list. `position` must not exceed the list's length."""
        if self.undo_log is not None:
            self.undo_log.items.append((self, position, 1, []))
        self._array.insert(self._head + position, item)
        self.size_bytes += len(item) + ELEMENT_BYTES

    def pop_at(self, position: int) -> bytes:
        """Remove and return the list item at `position`, which must not be negative."""
        item = self._array.pop(self._head + position)
        if self.undo_log is not None:
            self.undo_log.items.append((self, position, 0, [item]))
        self.size_bytes -= len(item) + ELEMENT_BYTES
        return item

    def pop_many(self, count: int, *, from_front: bool) -> list[bytes]:
        """Pop up to `count` items from one end of a list, and return them in pop order."""
        count = min(count, len(self))
        start = 0 if from_front else len(self) - count
        taken = self._splice(start, count, [])
        if self.undo_log is not None:
            self.undo_log.items.append((self, start, 0, taken))
        return taken if from_front else taken[::-1]

    def push(self, items: Sequence[bytes], *, to_front: bool) -> None:
        """Push items onto one end of a list, as if pushed one at a time."""
        added = list(items)
        if to_front:
            added.reverse()
        self.splice(0 if to_front else len(self._array) - self._head, 0, added)

    def splice(self, position: int, count: int, items: list[bytes]) -> None:
        """Replace `count` items of a list, starting at `position`, with these items."""
        removed = self._splice(position, count, items)
        if self.undo_log is not None:
            self.undo_log.items.append((self, position, len(items), removed))

    def _splice(self, position: int, count: int, items: list[bytes]) -> list[bytes]:
        start = self._head + position
        removed = self._array[start : start + count]
        if position == 0 and len(self._array) > limits.ELEMENTS_MAX:
            self._replace_head(count, items)
        else:
            self._array[start : start + count] = items
        # Drop the gap once it is longer than the list, or the list is short again.
        if self._head and (self._head > len(self) or len(self) <= limits.ELEMENTS_MAX):
            del self._array[: self._head]
            self._head = 0
        self.size_bytes += sum(len(each) for each in items) - sum(len(each) for each in removed)
        self.size_bytes += ELEMENT_BYTES * (len(items) - count)
        return removed

    def _replace_head(self, count: int, items: list[bytes]) -> None:
        """Replace the first `count` items by resizing the gap, instead of moving all other items."""
        end = self._head + count
        self._array[self._head : end] = [b""] * count
        if end < len(items):
            # The gap is too small. Growing it in proportion to the list keeps pushes at amortized O(1).
            extra = len(items) + len(self._array) // 8
            self._array[:0] = [b""] * extra
            end += extra
        self._head = end - len(items)
        self._array[self._head : end] = items

    def undo_elements(self, before: dict[bytes, Element | None]) -> None:
        """Restore each name to its element in `before`. None means that the name was absent."""
        # `put` and `remove` must not log the rollback itself.
        self.undo_log = None
        count = len(self.elements)
        if count <= limits.ELEMENTS_MAX and _BULK_UNDO_DIVISOR * len(before) > count:
            self._undo_in_bulk(before)
            return
        needs_reorder = False
        for name, element in before.items():
            current = self.elements.get(name)
            if element is None:
                self.remove(name)
                continue
            # An element that was removed, or removed and added again, returns to its original position in
            # the index, but to the end of the dict.
            if current is None or current.version != element.version:
                needs_reorder = True
                self.names()
                self.remove(name)
            self.put(name, element)
        self._needs_rebuild = self._needs_rebuild or needs_reorder
        self._rebuild_if_short()

    def _undo_in_bulk(self, before: dict[bytes, Element | None]) -> None:
        for name, element in before.items():
            if element is None:
                self.elements.pop(name, None)
            else:
                self.elements[name] = element
        self.elements = untracked(dict(sorted(self.elements.items(), key=_by_version)))
        self._rebuild_derived()

    def undo_items(self, position: int, count: int, before: list[bytes]) -> None:
        """Undo a list splice: replace the `count` items at `position` with `before`."""
        self._splice(position, count, before)

    @property
    def oldest(self) -> tuple[bytes, int]:
        """The name and fencing token of the oldest element; (b"", 0) for a list."""
        order = self._order
        if order is not None and len(order):
            first = order.at(0)
            return first, self.elements[first].version
        for name, element in self.elements.items():
            return name, element.version
        return b"", 0

    @property
    def encoding(self) -> bytes:
        """The OBJECT ENCODING that Redis would report with its default settings."""
        if self.mode is Mode.LIST:
            return b"listpack" if not self.is_long and _fits_listpack(self.items) else b"quicklist"
        count = len(self.elements)
        if self.mode is Mode.SET and count <= _INTSET_MAX and all(map(_is_integer, self.elements)):
            return b"intset"
        if count <= (_LISTPACK_FIELDS_MAX if self.mode is Mode.HASH else _LISTPACK_MAX):
            lengths = [
                max(len(name), _value_bytes(each.value)) for name, each in self.elements.items()
            ]
            if max(lengths) <= _LISTPACK_ELEMENT_BYTES_MAX:
                return b"listpack"
        return b"skiplist" if self.mode is Mode.SORTED_SET else b"hashtable"

    def containers(self) -> list[object]:
        """Return the parts that grow with the contents, so that the server can free them in slices."""
        return [self.elements, self._array, self.by_score, self._order]

    def check(self) -> None:
        """Assert the invariants by recomputing all derived state. Slow; for tests only."""
        assert len(self) > 0, "empty collection was not deleted"
        assert len(self.elements) <= limits.LONG_KEY_ELEMENTS_MAX, "too many elements"
        assert len(self.items) <= limits.LONG_LIST_ITEMS_MAX, "too many items"
        assert not any(self._array[: self._head]), "the gap keeps removed items alive"
        assert not (self.items and self.elements), "list has named elements"
        ordered = sorted(self.elements.items(), key=_by_version)
        assert list(self.oldest_first()) == ordered, "elements are out of order"
        if len(self.elements) <= limits.ELEMENTS_MAX:
            assert list(self.elements.items()) == ordered, "short dict is out of order"
        else:
            assert self._order is not None, "long collection has no index"
        if self._order is not None:
            self._order.check()
        self.by_score.check()
        named = sum(len(name) + _value_bytes(each.value) for name, each in self.elements.items())
        listed = sum(map(len, self.items))
        assert self.size_bytes == named + listed + ELEMENT_BYTES * len(self), (
            "cached size is incorrect"
        )
        scored = [(each.value, name) for name, each in self.elements.items()]
        expected = sorted(scored) if self.mode is Mode.SORTED_SET else []
        assert list(self.by_score) == expected, "scores are out of order"


_PART_BYTES = 32 * 1024
"""The amount of a long collection that a snapshot or a digest processes in one step."""
_PART_ELEMENT_BYTES: Final = 64
"""What an element's fencing token, time and client count toward that amount."""
_LARGE_BYTES: Final = 1 << 20
"""A collection whose memory estimate exceeds this can take milliseconds to free or copy."""
_BULK_UNDO_DIVISOR: Final = 8
"""If an undo restores more than 1/8 of a short dict, the size and order are recomputed from scratch."""


def _version_in(elements: Elements) -> Callable[[bytes], int]:
    """Return the sort key of `Collection.names`. Looking tokens up keeps that index at 8 bytes per name."""
    return lambda name: elements[name].version


def _by_version(pair: tuple[bytes, Element]) -> int:
    return pair[1].version


def _value_bytes(value: bytes | float) -> int:
    return len(value) if isinstance(value, bytes) else 8  # a score is a double


def _is_integer(member: bytes) -> bool:
    try:
        parse_int64(member)
    except CommandError:
        return False
    return True


def _fits_listpack(items: list[bytes]) -> bool:
    """Return whether Redis would store a list in one listpack."""
    bytes_left = _LISTPACK_BYTES_MAX - _LISTPACK_HEADER_BYTES
    if len(items) * _LISTPACK_ENTRY_BYTES_MIN > bytes_left:
        return False
    for item in items:
        bytes_left -= _packed_length(item)
        if bytes_left < 0:
            return False
    return True


def _packed_length(item: bytes) -> int:
    """Return an item's size in a listpack, in bytes. Integers have a shorter encoding."""
    if _is_integer(item):
        bits = int(item).bit_length() + 1  # with the sign
        # Each entry also has an encoding byte and a back-length byte. For a string of 64 bytes or more, each
        # is counted as two.
        return next(size + 2 for size in (0, 1, 2, 3, 4, 8) if bits <= _BITS_BY_SIZE[size])
    return len(item) + (2 if len(item) < 64 else 4)


_BITS_BY_SIZE: Final = {0: 8, 1: 13, 2: 16, 3: 24, 4: 32, 8: 64}
"""The width of the integers that a listpack entry can store, by its number of payload bytes."""
_LISTPACK_ENTRY_BYTES_MIN: Final = 2
_LISTPACK_HEADER_BYTES: Final = 7
_LISTPACK_MAX: Final = 128
_LISTPACK_FIELDS_MAX: Final = 512
_LISTPACK_ELEMENT_BYTES_MAX: Final = 64
_LISTPACK_BYTES_MAX: Final = 8192
_INTSET_MAX: Final = 512


class Collections:
    """All collections, by key name."""

    def __init__(self, meter: memory.MemoryMeter) -> None:
        self._memory = meter
        self._by_name: SlotMap[Collection] = SlotMap()
        self._generation = 0
        self.undo_log: CollectionUndoLog | None = None
        """The undo log of the running script or transaction, or None."""
        self.large_count = 0
        """The number of stored collections whose estimate exceeds _LARGE_BYTES."""
        self.discarded: list[Collection] = []
        """The large collections that the current entry has removed, or replaced with a copy. Freeing or
        copying one takes up to 100 ms, so `LockTable.apply_incrementally` pauses before it drops each.
        """

    def __len__(self) -> int:
        return len(self._by_name)

    def get(self, name: LockName) -> Collection | None:
        """Return a collection for reading only, or None."""
        return self._by_name.get(name)

    def writable(self, name: LockName) -> Collection:
        """Return an existing collection for immediate modification. The caller must not keep it."""
        slot = self._by_name.writable(name)
        collection = slot[name]
        # An open view may still read a collection that was stored before the last `freeze`.
        if self._by_name.is_frozen and collection.generation < self._generation:
            self._discard(collection)
            collection = slot[name] = collection.copy()
            collection.generation = self._generation
        collection.undo_log = self.undo_log
        if self.undo_log is not None:
            self.undo_log.sizes.setdefault(name, (len(collection), collection.size_bytes))
        return collection

    def add(self, name: LockName, collection: Collection) -> None:
        """Store a collection under a name that is not in use."""
        slot = self._by_name.writable(name)
        assert name not in slot, "key already has a collection"
        collection.generation = self._generation
        slot[name] = collection
        self._charge(collection, collection.memory_bytes)
        if self.undo_log is not None:
            self.undo_log.keys.append((name, None))
            self.undo_log.sizes.setdefault(name, (0, 0))

    def remove(self, name: LockName) -> Collection:
        """Remove and return a collection. The caller must not modify it."""
        collection = self._by_name.writable(name).pop(name)
        self._discard(collection)
        self._charge(collection, 0)
        if self.undo_log is not None:
            self.undo_log.keys.append((name, collection))
            self.undo_log.sizes.setdefault(name, (len(collection), collection.size_bytes))
        return collection

    def recharge(self, collection: Collection) -> None:
        """Update the memory estimate after a collection has changed. Does nothing if it is not stored."""
        if collection.charged_bytes:
            self._charge(collection, collection.memory_bytes)

    def _discard(self, collection: Collection) -> None:
        if collection.charged_bytes > _LARGE_BYTES:
            self.discarded.append(collection)

    def _charge(self, collection: Collection, size: int) -> None:
        self.large_count += (size > _LARGE_BYTES) - (collection.charged_bytes > _LARGE_BYTES)
        self._memory.used_bytes += size - collection.charged_bytes
        collection.charged_bytes = size

    def recount_memory(self) -> int:
        """Return the estimated size of all collections; for tests."""
        return sum([collection.memory_bytes for _, collection in self._by_name])

    def undo(self, keys: int, elements: int, items: int) -> None:
        """Roll back the undo log until only `keys`, `elements` and `items` records of each kind remain."""
        changes = self.undo_log
        assert changes is not None, "changes are not being recorded"
        for name, collection in reversed(changes.keys[keys:]):
            slot = self._by_name.writable(name)
            if collection is None:
                self._charge(slot.pop(name), 0)
            else:
                slot[name] = collection
                self._charge(collection, collection.memory_bytes)
        before: dict[Collection, dict[bytes, Element | None]] = {}
        # Iterate in reverse, so that each element's oldest saved value wins.
        for changed, element, earlier in reversed(changes.elements[elements:]):
            before.setdefault(changed, {})[element] = earlier
        for changed, earlier_elements in before.items():
            changed.undo_elements(earlier_elements)
            self.recharge(changed)
        for changed, position, count, removed in reversed(changes.items[items:]):
            changed.undo_items(position, count, removed)
            self.recharge(changed)
        del changes.keys[keys:], changes.elements[elements:], changes.items[items:]

    def freeze(self) -> FrozenView[Collection]:
        """Return a point-in-time view of all collections; see `SlotMap.freeze`."""
        self._generation += 1
        return self._by_name.freeze()

    @property
    def is_frozen(self) -> bool:
        """Whether any view of the collections is open."""
        return self._by_name.is_frozen

    def names(self) -> set[LockName]:
        """Return the names of all keys that are collections; for tests."""
        return {name for name, _ in self._by_name}


def dump_collection(collection: Collection) -> bytes:
    """Serialize a collection in the format of DUMP."""
    count, elements = len(collection), collection.elements
    if collection.mode is Mode.LIST:
        return dump_words("list", collection.items, count)
    if collection.mode is Mode.SET:
        return dump_words("set", elements, count)
    if collection.mode is Mode.SORTED_SET:
        return dump_sorted_set([(member, score) for score, member in collection.by_score], count)
    values = [(name, each.value) for name, each in elements.items()]
    words = [word for name, value in values if isinstance(value, bytes) for word in (name, value)]
    return dump_words("hash", words, count)


def to_record(name: LockName, collection: Collection) -> CollectionRecord:
    """Convert a collection that is not long to its snapshot record."""
    elements = list(collection.elements.items())
    return CollectionRecord(name, collection.mode, elements, collection.items)


def from_record(record: CollectionRecord) -> Collection:
    """Rebuild a collection from its snapshot record."""
    collection = Collection(record.mode)
    append_record(collection, record)
    return collection


def append_record(collection: Collection, record: CollectionRecord) -> None:
    """Append the contents of a snapshot record to a collection."""
    for name, element in record.elements:
        collection.put(name, element)
    collection.push(record.items, to_front=False)
