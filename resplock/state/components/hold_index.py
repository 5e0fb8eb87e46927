"""The holds or cooldown holds of one lock, as an immutable sequence that is cheap to search and to update.

Pure. A short sequence is a tuple, and one with limits.HOLDS_INDEXED_MIN or more holds is a `HoldIndex`. The
functions below accept both, and choose the representation of their result. The choice is local to a node:
snapshots, digests and comparisons see the same sequence either way.

A `HoldIndex` is a persistent data structure. An update copies one block, at most one shard of the owner
index, and the lists of blocks and shards, and shares the rest with the original. Snapshots, undo and dry runs
can therefore keep a lock record without copying it, as they do with a tuple.

Invariants (verified by `HoldIndex.check`):

- keys increase along the sequence, and no block is empty;
- the end times, the owner index and the counts agree with the holds.
"""

from binascii import crc32
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from operator import attrgetter
from typing import Any, Final, Protocol, final, override

from resplock import limits
from resplock.state.components.deadlines import earlier_deadline

_NEVER: Final = 1 << 64
"""The end time of a hold that does not expire. It sorts after all others."""
_REBUILD_DIVISOR: Final = 8
"""Adding or removing more than 1/8 of the holds rebuilds the index, which is faster than single updates."""
_version_of: Final = attrgetter("version")


class Indexable(Protocol):
    """A `Hold` or a `CooldownHold`."""

    @property
    def lookup_key(self) -> bytes: ...
    @property
    def version(self) -> int: ...
    @property
    def ends_ms(self) -> int: ...
    @property
    def permits(self) -> int: ...
    @property
    def kind(self) -> int: ...
    @property
    def memory_bytes(self) -> int: ...


@final
class _Block[Item: Indexable]:
    """Consecutive holds, with the key and the end time of each. The lists are never modified."""

    __slots__ = ("ends_ms", "holds", "keys")

    def __init__(self, holds: list[Item], keys: list[int], ends_ms: list[int]) -> None:
        self.holds = holds
        self.keys = keys
        self.ends_ms = ends_ms


@final
class HoldIndex[Item: Indexable](Sequence[Item]):  # noqa: PLW1641 - `__eq__` alone makes it unhashable
    """A sequence of holds, indexed by owner and by end time.

    Each hold has an integer key that is stable until the index is rebuilt. Private mutating methods are
    called only on a new copy. They replace blocks and shards instead of modifying them, because those are
    shared.
    """

    __slots__ = (
        "_blocks",
        "_count",
        "_ends_ms",
        "_shards",
        "_starts",
        "memory_bytes",
        "permits_by_kind",
    )

    _blocks: list[_Block[Item]]
    _count: int
    _starts: list[int]
    """For each block, a lower bound of its keys that is above all keys of earlier blocks."""
    _ends_ms: list[int]
    """For each block, its earliest end time."""
    _shards: list[dict[bytes, tuple[int, ...]]]
    """The owner index: the keys per `lookup_key`, sharded by CRC. Only cooldown holds can have several."""
    permits_by_kind: dict[int, int]
    """The total permits of each `kind` of hold that is present."""
    memory_bytes: int
    """The total estimated size of the holds."""

    def __init__(self, holds: Sequence[Item]) -> None:
        """Build an index of `holds`, which must not be empty, or copy another index."""
        if type(holds) is not HoldIndex:
            self._build(list(holds))
            return
        self._blocks = holds._blocks.copy()
        self._ends_ms = holds._ends_ms.copy()
        self._count = holds._count
        # The rest is shared: updates replace these containers instead of modifying them.
        self._starts = holds._starts
        self._shards = holds._shards
        self.permits_by_kind = holds.permits_by_kind
        self.memory_bytes = holds.memory_bytes

    def _build(self, holds: list[Item]) -> None:
        size = limits.HOLDS_PER_BLOCK
        keys = list(range(len(holds)))
        ends_ms = [hold.ends_ms or _NEVER for hold in holds]
        self._count = len(holds)
        self._starts = keys[::size]
        self._blocks = [
            _Block(holds[at : at + size], keys[at : at + size], ends_ms[at : at + size])
            for at in self._starts
        ]
        self._ends_ms = [min(block.ends_ms) for block in self._blocks]
        self.permits_by_kind = _sum_permits(holds)
        self.memory_bytes = _sum_bytes(holds)
        by_owner: dict[bytes, list[int]] = {}
        for key, hold in zip(keys, holds, strict=True):
            by_owner.setdefault(hold.lookup_key, []).append(key)
        self._shards = [{} for _ in self._blocks]
        for owner, owned in by_owner.items():
            self._shards[crc32(owner) % len(self._shards)][owner] = tuple(owned)

    # --- reading ---------------------------------------------------------------------------------

    @override
    def __len__(self) -> int:
        return self._count

    @override
    def __iter__(self) -> Iterator[Item]:
        return chain.from_iterable([block.holds for block in self._blocks])

    @override
    def __reversed__(self) -> Iterator[Item]:
        return reversed(list(self))

    @override
    def __getitem__(self, position: Any) -> Any:
        """Return the hold at a position. Only position 0, the oldest hold, takes constant time."""
        return self._blocks[0].holds[0] if position == 0 else tuple(self)[position]

    @override
    def __eq__(self, other: object) -> bool:
        if not isinstance(other, (tuple, HoldIndex)):
            return NotImplemented
        return self._count == len(other) and tuple(self) == tuple(other)

    @override
    def __repr__(self) -> str:
        return f"HoldIndex({tuple(self)!r})"

    def first(self, lookup_key: bytes) -> Item | None:
        """Return the first hold that has this `lookup_key`, or None."""
        keys = self._keys_of(lookup_key)
        return self._at(keys[0]) if keys else None

    def _keys_of(self, lookup_key: bytes) -> tuple[int, ...]:
        shards = self._shards
        return shards[crc32(lookup_key) % len(shards)].get(lookup_key, ())

    def _at(self, key: int) -> Item:
        block = self._blocks[bisect_right(self._starts, key) - 1]
        return block.holds[bisect_left(block.keys, key)]

    def _key_of(self, hold: Item) -> int:
        keys = self._keys_of(hold.lookup_key)
        return keys[0] if len(keys) == 1 else next(key for key in keys if self._at(key) == hold)

    def _keys_due(self, until_ms: int) -> list[int]:
        return [
            key
            for block, first_ms in zip(self._blocks, self._ends_ms, strict=True)
            if first_ms <= until_ms
            for key, end_ms in zip(block.keys, block.ends_ms, strict=True)
            if end_ms <= until_ms
        ]

    # --- updating --------------------------------------------------------------------------------

    def _replace(self, key: int, hold: Item) -> None:
        block_index = bisect_right(self._starts, key) - 1
        block = self._blocks[block_index]
        position = bisect_left(block.keys, key)
        holds, ends_ms = block.holds.copy(), block.ends_ms.copy()
        holds[position], ends_ms[position] = hold, hold.ends_ms or _NEVER
        self._blocks[block_index] = _Block(holds, block.keys, ends_ms)
        if (old := block.holds[position]).lookup_key != hold.lookup_key:
            self._unregister(key, old)
            self._register(key, hold)
        else:
            self.memory_bytes += hold.memory_bytes - old.memory_bytes
        # If the old hold had the block's earliest end time, that minimum must be recomputed.
        if block.ends_ms[position] == self._ends_ms[block_index]:
            self._ends_ms[block_index] = _minimum(ends_ms)
        elif ends_ms[position] < self._ends_ms[block_index]:
            self._ends_ms[block_index] = ends_ms[position]

    def _append(self, hold: Item) -> None:
        last = self._blocks[-1]
        key, end_ms = last.keys[-1] + 1, hold.ends_ms or _NEVER
        if len(last.keys) < limits.HOLDS_PER_BLOCK:
            self._blocks[-1] = _Block(
                [*last.holds, hold], [*last.keys, key], [*last.ends_ms, end_ms]
            )
            self._ends_ms[-1] = min(self._ends_ms[-1], end_ms)
        elif len(self._blocks) < 2 * len(self._shards):
            self._blocks.append(_Block([hold], [key], [end_ms]))
            self._ends_ms.append(end_ms)
            self._starts = [*self._starts, key]
        else:  # The number of blocks has doubled: the shards are too large, or the blocks sparse.
            self._build([*self, hold])
            return
        self._register(key, hold)

    def _remove(self, key: int) -> None:
        block_index = bisect_right(self._starts, key) - 1
        block = self._blocks[block_index]
        position = bisect_left(block.keys, key)
        holds, keys, ends_ms = block.holds.copy(), block.keys.copy(), block.ends_ms.copy()
        hold = holds.pop(position)
        del keys[position], ends_ms[position]
        if holds:
            self._blocks[block_index] = _Block(holds, keys, ends_ms)
            if block.ends_ms[position] == self._ends_ms[block_index]:
                self._ends_ms[block_index] = _minimum(ends_ms)
        else:
            del self._blocks[block_index], self._ends_ms[block_index]
            self._starts = self._starts[:block_index] + self._starts[block_index + 1 :]
        self._unregister(key, hold)

    def _register(self, key: int, hold: Item) -> None:
        lookup_key = hold.lookup_key
        shard = self._copy_shard(lookup_key)
        keys = shard.get(lookup_key, ())
        position = bisect_left(keys, key)
        shard[lookup_key] = keys[:position] + (key,) + keys[position:]  # noqa: RUF005  (copies once)
        self._add_to_totals(hold, 1)

    def _unregister(self, key: int, hold: Item) -> None:
        lookup_key = hold.lookup_key
        shard = self._copy_shard(lookup_key)
        keys = shard.pop(lookup_key)
        if len(keys) > 1:
            position = bisect_left(keys, key)
            shard[lookup_key] = keys[:position] + keys[position + 1 :]
        self._add_to_totals(hold, -1)

    def _copy_shard(self, lookup_key: bytes) -> dict[bytes, tuple[int, ...]]:
        """Replace the shard for a lookup key with a copy, and return the copy for modification."""
        shards = self._shards = self._shards.copy()
        shard_index = crc32(lookup_key) % len(shards)
        shard = shards[shard_index] = shards[shard_index].copy()
        return shard

    def _add_to_totals(self, hold: Item, change: int) -> None:
        """Add a hold to the counts (`change` is 1), or remove it from them (-1)."""
        self._count += change
        self.memory_bytes += change * hold.memory_bytes
        totals = self.permits_by_kind = self.permits_by_kind.copy()
        kind = hold.kind
        if permits := totals.pop(kind, 0) + change * hold.permits:
            totals[kind] = permits

    def _without(self, keys: list[int]) -> Sequence[Item]:
        """Return the holds without those that have these keys.

        An index is kept down to half of limits.HOLDS_INDEXED_MIN, so that a lock near that size is not
        converted back and forth.
        """
        left = self._count - len(keys)
        if 2 * left >= limits.HOLDS_INDEXED_MIN and len(keys) <= 1 + left // _REBUILD_DIVISOR:
            copy = HoldIndex(self)
            for key in keys:
                copy._remove(key)
            return copy
        gone = set(keys)
        return indexed(
            [
                hold
                for block in self._blocks
                for key, hold in zip(block.keys, block.holds, strict=True)
                if key not in gone
            ]
        )

    def check(self) -> None:
        """Assert the invariants by recomputing all derived state. Slow; for tests only."""
        by_owner: dict[bytes, list[int]] = {}
        previous = -1
        for block, start, first_ms in zip(self._blocks, self._starts, self._ends_ms, strict=True):
            assert block.keys, "block of holds is empty"
            assert previous < start <= block.keys[0], "block of holds has the wrong start key"
            ends_ms = [hold.ends_ms or _NEVER for hold in block.holds]
            assert block.ends_ms == ends_ms, "indexed expiry times are incorrect"
            assert first_ms == min(ends_ms), "block of holds has the wrong earliest expiry"
            for key, hold in zip(block.keys, block.holds, strict=True):
                assert previous < key, "hold keys are out of order"
                by_owner.setdefault(hold.lookup_key, []).append(key)
                previous = key
        assert self._count == sum(map(len, by_owner.values())) > 0, "hold count is incorrect"
        assert sum(map(len, self._shards)) == len(by_owner), "the hold index has the wrong owners"
        for owner, keys in by_owner.items():
            assert self._keys_of(owner) == tuple(keys), "the hold index has the wrong keys"
        assert self.permits_by_kind == _sum_permits(self), "permit count is incorrect"
        assert self.memory_bytes == _sum_bytes(list(self)), "size of the holds is incorrect"


def _minimum(ends_ms: list[int]) -> int:
    """Return `min(ends_ms)`. Compiled, this loop compares machine integers, which `min` cannot."""
    least = ends_ms[0]
    for end_ms in ends_ms:
        least = min(least, end_ms)
    return least


def _sum_bytes[Item: Indexable](holds: Sequence[Item]) -> int:
    total = 0
    for hold in holds:
        total += hold.memory_bytes
    return total


def _sum_permits[Item: Indexable](holds: Iterable[Item]) -> dict[int, int]:
    totals: dict[int, int] = {}
    for hold in holds:
        kind = hold.kind
        totals[kind] = totals.get(kind, 0) + hold.permits
    return totals


# --- queries on either representation ------------------------------------------------------------


def lookup[Item: Indexable](holds: Sequence[Item], lookup_key: bytes) -> list[Item]:
    """Return the holds that have this `lookup_key`, in order."""
    if type(holds) is HoldIndex:
        keys = holds._keys_of(lookup_key)
        # With many matches, one scan is faster than a binary search for each.
        if len(keys) <= 1 + len(holds) // _REBUILD_DIVISOR:
            return [holds._at(key) for key in keys]
    return [hold for hold in holds if hold.lookup_key == lookup_key]


def find_version[Item: Indexable](holds: Sequence[Item], version: int) -> Item | None:
    """Return the hold with this fencing token, or None. Not for cooldown holds, which are unsorted."""
    if type(holds) is HoldIndex:
        block_index = bisect_right(holds._blocks, version, key=_first_version)
        holds = holds._blocks[max(block_index - 1, 0)].holds
    position = bisect_left(holds, version, key=_version_of) if len(holds) > 1 else 0
    return holds[position] if position < len(holds) and holds[position].version == version else None


def _first_version[Item: Indexable](block: _Block[Item]) -> int:
    return block.holds[0].version


def earliest_end_ms[Item: Indexable](holds: Sequence[Item]) -> int:
    """Return the earliest end time of these holds; 0 if none expires."""
    if type(holds) is HoldIndex:
        first_ms = _minimum(holds._ends_ms)
        return 0 if first_ms == _NEVER else first_ms
    first_ms = 0
    for hold in tuple(holds):
        first_ms = earlier_deadline(first_ms, hold.ends_ms)
    return first_ms


def due[Item: Indexable](holds: Sequence[Item], until_ms: int) -> list[Item]:
    """Return the holds that end by `until_ms`, in order."""
    if type(holds) is HoldIndex:
        return [holds._at(key) for key in holds._keys_due(until_ms)]
    return [hold for hold in holds if 0 < hold.ends_ms <= until_ms]


def permits_by_kind[Item: Indexable](holds: Sequence[Item]) -> dict[int, int]:
    """Return the total permits of each `kind` of hold that is present. The caller must not modify it."""
    return holds.permits_by_kind if type(holds) is HoldIndex else _sum_permits(holds)


def memory_bytes[Item: Indexable](holds: Sequence[Item]) -> int:
    """Return the total estimated size of these holds."""
    return holds.memory_bytes if type(holds) is HoldIndex else _sum_bytes(holds)


def without_shared[Item: Indexable](
    holds: Sequence[Item], others: Sequence[Item]
) -> Sequence[Item]:
    """Return `holds` without most of what it shares with `others`, an earlier or later copy of it.

    That is the common start and end of two tuples, or the common blocks of two indexes. Swapping the
    arguments omits the same holds.
    """
    if isinstance(holds, tuple) and isinstance(others, tuple):
        start, end, other_end = 0, len(holds), len(others)
        while start < min(end, other_end) and holds[start] is others[start]:
            start += 1
        while start < min(end, other_end) and holds[end - 1] is others[other_end - 1]:
            end -= 1
            other_end -= 1
        return holds[start:end]
    if type(holds) is not HoldIndex or type(others) is not HoldIndex:
        return holds
    shared = {block.keys[0]: block for block in others._blocks}
    blocks = [block for block in holds._blocks if shared.get(block.keys[0]) is not block]
    return [hold for block in blocks for hold in block.holds]


# --- updates of either representation ------------------------------------------------------------


def indexed[Item: Indexable](holds: Sequence[Item]) -> Sequence[Item]:
    """Return the holds as a tuple or a `HoldIndex`, depending on their count."""
    return tuple(holds) if len(holds) < limits.HOLDS_INDEXED_MIN else HoldIndex(holds)


def appended[Item: Indexable](holds: Sequence[Item], added: Sequence[Item]) -> Sequence[Item]:
    """Return the holds followed by `added`."""
    if type(holds) is not HoldIndex or len(added) > 1 + len(holds) // _REBUILD_DIVISOR:
        return indexed(tuple(holds) + tuple(added))
    copy = HoldIndex(holds)
    for hold in added:
        copy._append(hold)
    return copy


def replaced[Item: Indexable](holds: Sequence[Item], old: Item, new: Item) -> Sequence[Item]:
    """Return the holds with `new` in place of `old`. Both must have the same permits and kind."""
    if type(holds) is HoldIndex:
        copy = HoldIndex(holds)
        copy._replace(holds._key_of(old), new)
        return copy
    return _spliced(tuple(holds), old, (new,))


def removed[Item: Indexable](holds: Sequence[Item], gone: Sequence[Item]) -> Sequence[Item]:
    """Return the holds that are not in `gone`. To remove several, fencing tokens must be unique."""
    if len(gone) == len(holds):
        return ()
    if type(holds) is HoldIndex:
        return holds._without([holds._key_of(hold) for hold in gone])
    if len(gone) == 1:
        return _spliced(tuple(holds), gone[0], ())
    versions = {hold.version for hold in gone}
    return tuple([hold for hold in holds if hold.version not in versions])


def _spliced[Item: Indexable](
    holds: tuple[Item, ...], old: Item, new: tuple[Item, ...]
) -> tuple[Item, ...]:
    """Return the holds with those in `new` in place of `old`."""
    position = 0 if holds[0] is old else holds.index(old)
    return holds[:position] + new + holds[position + 1 :]


def split_due[Item: Indexable](
    holds: Sequence[Item], until_ms: int
) -> tuple[list[Item], Sequence[Item]]:
    """Partition the holds into those that end by `until_ms` and the rest."""
    if type(holds) is HoldIndex:
        keys = holds._keys_due(until_ms)
        return [holds._at(key) for key in keys], holds._without(keys)
    later = [hold for hold in holds if not 0 < hold.ends_ms <= until_ms]
    return due(holds, until_ms), tuple(later)
