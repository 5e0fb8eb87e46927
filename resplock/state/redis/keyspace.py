"""Handlers for KEYS, SCAN, RANDOMKEY, FLUSHDB, FLUSHALL, OBJECT and MEMORY USAGE.

Pure and deterministic, except for RANDOMKEY and the node-local cache in `sorted_slots`, neither of which
affects replicated state. No command blocks the server, however many keys exist: it is either paginated, or
rejected if it would take too long.

A SCAN cursor encodes a hash slot and a position within the slot, which depends only on the key. A cursor
therefore means the same on every node and at any time, and a key that exists throughout a scan is returned
exactly once.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from hashlib import blake2b
from typing import Final

import msgspec

from resplock import glob, limits
from resplock import operations as ops
from resplock.errors import CommandError
from resplock.redis.strings import integer
from resplock.state.collections import Collection
from resplock.state.ledger import Ledger
from resplock.state.records import Hold, Lock
from resplock.state.redis import strings
from resplock.state.sorted_slots import CROWDED, SCAN_NUMBER_MAX
from resplock.types import DB_PREFIXES, LockName, key_of

_NUMBER_BITS: Final = 35
_SORTING_BITS: Final = SCAN_NUMBER_MAX.bit_length()
"""The widths of the cursor's fields. With the 14 bits of the hash slot, a cursor still fits exactly in a
double, the only number type of some clients.
"""
_FLUSH_COST: Final = 1_000
"""The cost of iterating over all hash slots, in units of the key budget."""
_HOLD_BYTES: Final = 400
"""The approximate memory usage of a hold, excluding its key and owner."""
_DONE: Final = ops.Done()
_BUSY: Final = ops.Busy(f"more than {limits.KEYS_PER_ENTRY} keys are there to be flushed at once")


# --- flushing ------------------------------------------------------------------------------------


def flush(ledger: Ledger, operation: ops.Flush, index: int) -> ops.Done | ops.Busy:
    """Apply FLUSHDB or FLUSHALL: delete each key as DEL does, or return Busy if there are too many."""
    flushed = _held(ledger, operation.db)
    if not flushed:
        return _DONE
    if _held(ledger, ops.ALL_DATABASES) > ledger.keys_left:
        return _BUSY
    ledger.keys_left -= flushed + _FLUSH_COST
    wanted = _Wanted(operation.db)
    for name in [name for name, lock in ledger.locks if wanted(name, lock)]:
        strings.delete_key(ledger, name, index)
    return _DONE


def _held(ledger: Ledger, db: int) -> int:
    return sum(ledger.locks_by_db) if db == ops.ALL_DATABASES else ledger.locks_by_db[db]


HANDLERS: Final = {ops.Flush: flush}


# --- KEYS and RANDOMKEY --------------------------------------------------------------------------


class _Wanted:
    """A filter that selects existing keys by database and glob pattern, and counts the matching steps.

    kind: the required TYPE; empty for any type.
    may_read: the ACL check for whether the user may see a key.
    """

    __slots__ = (
        "_is_of_one",
        "_matches",
        "_may_read",
        "_mode",
        "_prefix",
        "_steps_per_byte",
        "steps",
    )

    def __init__(
        self,
        db: int,
        pattern: bytes = b"*",
        kind: bytes = b"",
        may_read: Callable[[bytes], bool] | None = None,
    ) -> None:
        self._may_read = may_read
        self.steps = 0
        self._prefix = b"" if db == ops.ALL_DATABASES else DB_PREFIXES[db]
        self._matches = glob.compile(pattern) if pattern else None
        self._steps_per_byte = glob.steps_per_byte(pattern)
        self._is_of_one = bool(kind)
        self._mode = next(
            (mode for mode, name in strings.TYPES.items() if name.encode() == kind), None
        )

    def __call__(self, name: LockName, lock: Lock) -> bool:
        if not lock.holds or not name.startswith(self._prefix) or self._matches is None:
            return False
        if self._is_of_one and lock.mode is not self._mode:
            return False
        self.steps += self._steps_per_byte * len(name)
        key = key_of(name)
        return self._matches(key) and (self._may_read is None or self._may_read(key))


def list_keys(ledger: Ledger, query: ops.ListKeys) -> ops.Values:
    """Evaluate KEYS. Raises CommandError if there are too many keys to examine or to return."""
    held = _held(ledger, ops.ALL_DATABASES)
    if held > limits.KEYS_LOOKED_AT_MAX:
        raise _use_scan(f"there are more than {limits.KEYS_LOOKED_AT_MAX} keys")
    wanted = _Wanted(query.db, query.pattern, may_read=ledger.users.readable(query.user))
    found: list[bytes | None] = []
    room = limits.VALUES_BYTES_MAX
    number = -1
    while (number := ledger.locks.next_used(number + 1)) < limits.SLOTS:
        for name, lock in ledger.locks.records(number):
            if wanted(name, lock):
                found.append(key_of(name))
                room -= len(name)
            if room < 0:
                raise _use_scan(f"they are together longer than {limits.VALUES_BYTES_MAX} bytes")
            if wanted.steps > limits.KEYS_STEPS_MAX:
                raise _use_scan("the pattern takes too long to match")
    return ops.Values(tuple(found))


def _use_scan(why: str) -> CommandError:
    return CommandError(f"{why}: use SCAN")


def random_key(ledger: Ledger, query: ops.RandomKey) -> ops.Bulk:
    """Evaluate RANDOMKEY. Raises CommandError if a bounded search finds no key in the database."""
    if not _held(ledger, query.db):
        return ops.Bulk(None)
    ledger.draws += 1
    rng, wanted = random.Random(ledger.draws), _Wanted(query.db)
    left = limits.SCAN_LOOKED_AT_MAX
    begin = rng.randrange(limits.SLOTS)
    for first, last in ((begin, limits.SLOTS), (0, begin)):
        number = first - 1
        while left > 0 and (number := ledger.locks.next_used(number + 1)) < last:
            some = ledger.locks.some(number, left)
            left -= len(some)
            keys = [name for name in some if wanted(name, _lock(ledger, name))]
            if keys:
                return ops.Bulk(key_of(rng.choice(keys)))
    raise CommandError("no key of this database is among those that were looked at: use SCAN")


def _lock(ledger: Ledger, name: LockName) -> Lock:
    lock = ledger.locks.get(name)
    assert lock is not None, "listed key has no lock record"
    return lock


# --- SCAN ----------------------------------------------------------------------------------------


class _Place(msgspec.Struct):
    """A decoded SCAN cursor: a hash slot, and a position within it (`number`, see `position_of`).

    `sorting` identifies the incremental sort of a crowded slot (see `Scans`), or is 0 if there is none.
    """

    slot: int
    number: int = 0
    sorting: int = 0

    @classmethod
    def of(cls, cursor: int) -> _Place:
        slot, rest = divmod(cursor, 1 << (_NUMBER_BITS + _SORTING_BITS))
        return cls(slot, *divmod(rest, 1 << _SORTING_BITS))

    @property
    def cursor(self) -> int:
        return (((self.slot << _NUMBER_BITS) + self.number) << _SORTING_BITS) + self.sorting


def scan(ledger: Ledger, query: ops.ScanKeys) -> ops.KeyPage:
    """Evaluate SCAN: return the next page, which may be empty.

    A page ends after COUNT keys, after examining limits.SCAN_LOOKED_AT_MAX locks, or after
    limits.LIST_STEPS_MAX steps of pattern matching. Keys with the same position are never split across pages.
    """
    place = _Place.of(query.cursor)
    wanted = _Wanted(query.db, query.pattern, query.kind, ledger.users.readable(query.user))
    found: list[LockName] = []
    looked_at = 0
    while (slot := ledger.locks.next_used(place.slot)) < limits.SLOTS:
        if slot != place.slot:
            place = _Place(slot)
        names = _names_from(ledger, place)
        if names is None:
            return ops.KeyPage(place.cursor, tuple(found))
        for number, name in names:
            if number != place.number:
                place.number = number
                if (
                    len(found) >= query.count
                    or looked_at >= limits.SCAN_LOOKED_AT_MAX
                    or wanted.steps >= limits.LIST_STEPS_MAX
                ):
                    return ops.KeyPage(place.cursor, tuple(found))
            looked_at += 1
            lock = ledger.locks.get(name)
            if lock is not None and wanted(name, lock):
                found.append(name)
        ledger.scans.end(place.sorting)
        place = _Place(slot + 1)
    return ops.KeyPage(0, tuple(found))


def position_of(name: LockName) -> int:
    """Return the scan position of a name within its hash slot.

    The hash is cryptographic, so that clients cannot craft many names with the same position.
    """
    digest = int.from_bytes(blake2b(name, digest_size=8).digest())
    return digest >> (64 - _NUMBER_BITS)


def _names_from(ledger: Ledger, place: _Place) -> Iterator[tuple[int, LockName]] | None:
    """Return a slot's (position, name) pairs from `place` on, or None while the slot is being sorted."""
    locks, begin = ledger.locks, place.number
    sorting = ledger.scans.get(place.sorting, place.slot)
    if sorting is None:
        place.sorting = 0
        if locks.count(place.slot) <= CROWDED:
            numbered = sorted([(position_of(name), name) for name in locks.names(place.slot)])
            return (each for each in numbered if each[0] >= begin)
        names = locks.names(place.slot)
        place.sorting, sorting = ledger.scans.begin(place.slot, names, position_of)
    if not sorting.sort_more():
        return None
    return ((position_of(name), name) for name in sorting.after(begin - 1))


# --- OBJECT and MEMORY USAGE ---------------------------------------------------------------------


def describe(ledger: Ledger, query: ops.DescribeKey, now_ms: int) -> ops.Answer:
    """Evaluate OBJECT or MEMORY USAGE. Raises CommandError for OBJECT FREQ, which is not tracked."""
    lock = ledger.locks.get(query.name)
    hold = strings.hold_of(lock)
    if lock is None or hold is None:
        return ops.Bulk(None)
    collection = ledger.collections.get(query.name)
    if collection is not None:
        return _describe_collection(ledger, query, collection, lock.holds[0], now_ms)
    if query.aspect == "memory":
        return ops.Number(
            len(query.name) + sum(_HOLD_BYTES + len(each.owner) for each in lock.holds)
        )
    if isinstance(hold, ops.WrongType):
        return hold
    match query.aspect:
        case "encoding":
            return ops.Bulk(_encoding(hold.owner))
        case "idletime":
            modified_ms = hold.modified_at - ledger.unix_offset_ms
            return ops.Number(max(now_ms - modified_ms, 0) // 1000)
        case "refcount":
            return ops.Number(1)
        case _:
            raise CommandError(_NO_FREQUENCY)


def _describe_collection(
    ledger: Ledger, query: ops.DescribeKey, collection: Collection, hold: Hold, now_ms: int
) -> ops.Answer:
    match query.aspect:
        case "memory":
            elements = _ELEMENT_BYTES * len(collection) + collection.size
            return ops.Number(len(query.name) + _HOLD_BYTES + elements)
        case "encoding":
            return ops.Bulk(collection.encoding)
        case "idletime":
            modified_ms = hold.modified_at - ledger.unix_offset_ms
            return ops.Number(max(now_ms - modified_ms, 0) // 1000)
        case "refcount":
            return ops.Number(1)
        case _:
            raise CommandError(_NO_FREQUENCY)


_ELEMENT_BYTES: Final = 150
"""The approximate memory usage of an element, excluding its name and value."""
_NO_FREQUENCY: Final = (
    "An LFU maxmemory policy is not selected, access frequency not tracked. Please note "
    "that when switching between policies at runtime LRU and LFU data will take some "
    "time to adjust."
)
_EMBEDDED_BYTES_MAX = 44


def _encoding(value: bytes) -> bytes:
    """Return the encoding that Redis would use for this value."""
    try:
        integer(value)
    except CommandError:
        return b"embstr" if len(value) <= _EMBEDDED_BYTES_MAX else b"raw"
    return b"int"
