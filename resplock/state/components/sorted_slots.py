"""The names of a hash slot in the orders that LOCK.LIST and SCAN use: by name, and by position (a hash).

Pure and derived. A small slot is sorted for each page. A hash tag can put any number of keys into one slot,
so a large slot has an index instead, which every write keeps current. The index belongs to the slot and not
to an iteration. A client therefore cannot evict what another one needs, a cursor refers to nothing that is
local to a node, and the cost of a page does not depend on the size of the slot.

An index takes about 25 bytes per key, for which `memory.KEY_OVERHEAD` has room.

Invariant (verified by `check`): every slot with more than LARGE_SLOT_THRESHOLD names has an index, and an
index contains exactly the names of its slot.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Final, final

from resplock.state.components.records import Lock
from resplock.state.containers.blake2 import new_blake2b
from resplock.state.containers.slotmap import SlotMap
from resplock.types import LockName, hash_slot

POSITION_BITS: Final = 35
"""The width of a position. It is part of the SCAN cursor, so all releases must agree on it."""
LARGE_SLOT_THRESHOLD = 1024
"""A slot gets an index when it exceeds this many names. Sorting that many takes about 1 ms."""
SMALL_SLOT_MAX: Final = LARGE_SLOT_THRESHOLD // 2
"""A slot loses its index when it shrinks to this many names. Writes to such slots skip this module."""
BLOCK_MAX = 1024
"""A block of an index is split when it exceeds this many names."""
_RECENT_MAX: Final = 64
"""New names are indexed in batches of this size."""


def position_of(name: LockName) -> int:
    """Return the scan position of a name within its hash slot.

    The hash is cryptographic, so that clients cannot craft many names with the same position.
    """
    digest = int.from_bytes(new_blake2b(8, name).digest())
    return digest >> (64 - POSITION_BITS)


@final
class NameOrder:
    """Names in ascending order, in nonempty blocks."""

    __slots__ = ("_blocks", "_starts")

    def __init__(self) -> None:
        self._blocks: list[list[LockName]] = [[]]
        self._starts: list[LockName] = []
        """The boundaries between blocks: block `i + 1` has the names from `_starts[i]` on."""

    def add(self, name: LockName) -> None:
        number = bisect_right(self._starts, name)
        block = self._blocks[number]
        block.insert(bisect_left(block, name), name)
        if len(block) > BLOCK_MAX:
            middle = len(block) // 2
            self._starts.insert(number, block[middle])
            self._blocks[number : number + 1] = [block[:middle], block[middle:]]

    def remove(self, name: LockName) -> None:
        number = bisect_right(self._starts, name)
        block = self._blocks[number]
        del block[bisect_left(block, name)]
        if not block and self._starts:  # the only block stays, even if it is empty
            del self._blocks[number]
            del self._starts[max(number - 1, 0)]

    def after(self, last: LockName) -> Iterator[LockName]:
        for number in range(bisect_right(self._starts, last), len(self._blocks)):
            block = self._blocks[number]
            for offset in range(bisect_right(block, last), len(block)):
                yield block[offset]


@final
class _PositionOrder:
    """Names in ascending order of (position, name), in nonempty blocks that never divide a position.

    The positions are stored in arrays beside the names, because a tuple for each name would take 90 bytes.
    """

    __slots__ = ("_names", "_positions", "_starts")

    def __init__(self) -> None:
        self._names: list[list[LockName]] = [[]]
        self._positions: list[array[int]] = [array("q")]
        self._starts: list[int] = []
        """The boundaries between blocks: block `i + 1` has the positions from `_starts[i]` on."""

    def add(self, name: LockName) -> None:
        position = position_of(name)
        number = bisect_right(self._starts, position)
        names, positions = self._names[number], self._positions[number]
        offset = bisect_left(positions, position)
        while offset < len(names) and positions[offset] == position and names[offset] < name:
            offset += 1
        names.insert(offset, name)
        positions.insert(offset, position)
        if len(names) > BLOCK_MAX:
            middle = bisect_left(positions, positions[len(names) // 2])
            if middle:  # 0 if the first half has a single position, which must not be divided
                self._starts.insert(number, positions[middle])
                self._names[number : number + 1] = [names[:middle], names[middle:]]
                self._positions[number : number + 1] = [positions[:middle], positions[middle:]]

    def remove(self, name: LockName) -> None:
        position = position_of(name)
        number = bisect_right(self._starts, position)
        names, positions = self._names[number], self._positions[number]
        offset = names.index(name, bisect_left(positions, position))
        del names[offset]
        del positions[offset]
        if not names and self._starts:  # the only block stays, even if it is empty
            del self._names[number]
            del self._positions[number]
            del self._starts[max(number - 1, 0)]

    def starting_at(self, first: int) -> Iterator[tuple[int, LockName]]:
        for number in range(bisect_right(self._starts, first), len(self._names)):
            names, positions = self._names[number], self._positions[number]
            for offset in range(bisect_left(positions, first), len(names)):
                yield positions[offset], names[offset]


@final
class _SlotIndex:
    """The names of one large slot, in both orders."""

    __slots__ = ("by_name", "by_position", "recent")

    def __init__(self, names: list[LockName]) -> None:
        self.by_name = NameOrder()
        self.by_position = _PositionOrder()
        self.recent: dict[LockName, None] = dict.fromkeys(names)
        """The names that are in neither order yet. Most locks are released before they leave it."""

    def flush(self) -> None:
        """Move the recent names into both orders."""
        for name in self.recent:
            self.by_name.add(name)
            self.by_position.add(name)
        self.recent.clear()


@final
class SortedSlots:
    """Ordered access to the names of each hash slot. An iterator is valid until the next write."""

    __slots__ = ("_indexes", "_locks")

    def __init__(self, locks: SlotMap[Lock]) -> None:
        self._locks = locks
        self._indexes: dict[int, _SlotIndex] = {}

    def on_added(self, name: LockName) -> None:
        """Record a new name. Call this afterward, if its slot now has more than SMALL_SLOT_MAX names."""
        number = hash_slot(name)
        index = self._indexes.get(number)
        if index is not None:
            index.recent[name] = None
            if len(index.recent) >= _RECENT_MAX:
                index.flush()
        elif self._locks.count(number) > LARGE_SLOT_THRESHOLD:
            self._indexes[number] = _SlotIndex(self._locks.names(number))

    def on_removed(self, name: LockName) -> None:
        """Record a deleted name. Call this afterward, if its slot had more than SMALL_SLOT_MAX names."""
        number = hash_slot(name)
        index = self._indexes.get(number)
        if index is None:
            return
        if self._locks.count(number) <= SMALL_SLOT_MAX:
            del self._indexes[number]
        elif name in index.recent:
            del index.recent[name]
        else:
            index.by_name.remove(name)
            index.by_position.remove(name)

    def names_after(self, number: int, last: LockName) -> Iterator[LockName]:
        """Iterate in ascending order over a slot's names that are greater than `last`."""
        index = self._indexes.get(number)
        if index is None:
            return iter(sorted([name for name in self._locks.names(number) if name > last]))
        index.flush()
        return index.by_name.after(last)

    def positions_from(self, number: int, first: int) -> Iterator[tuple[int, LockName]]:
        """Iterate in ascending order over a slot's (position, name) pairs, from position `first` on."""
        index = self._indexes.get(number)
        if index is None:
            pairs = [(position_of(name), name) for name in self._locks.names(number)]
            return iter(sorted([pair for pair in pairs if pair[0] >= first]))
        index.flush()
        return index.by_position.starting_at(first)

    def check(self) -> None:
        """Assert the invariant. Slow; for tests only."""
        for number in self._locks.used_slots():
            is_large = self._locks.count(number) > LARGE_SLOT_THRESHOLD
            assert number in self._indexes or not is_large, "large slot has no index"
        for number, index in self._indexes.items():
            names = self._locks.names(number)
            assert len(names) > SMALL_SLOT_MAX, "small slot has an index"
            ordered = sorted([name for name in names if name not in index.recent])
            assert len(ordered) + len(index.recent) == len(names), "index has a deleted name"
            assert list(index.by_name.after(LockName(b""))) == ordered, "name order is incorrect"
            assert list(index.by_position.starting_at(0)) == sorted(
                [(position_of(name), name) for name in ordered]
            ), "position order is incorrect"
