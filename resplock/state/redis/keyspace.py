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
from resplock.redis.strings import parse_int64
from resplock.state.collections import Collection
from resplock.state.records import Hold, Lock
from resplock.state.redis import strings
from resplock.state.sorted_slots import LARGE_SLOT_THRESHOLD, SCAN_SORT_ID_MAX
from resplock.state.store import Store
from resplock.types import DB_PREFIXES, LockName, key_of

_POSITION_BITS: Final = 35
_SORT_ID_BITS: Final = SCAN_SORT_ID_MAX.bit_length()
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


def flushdb(store: Store, operation: ops.FlushDb, index: int) -> ops.Done | ops.Busy:
    """Apply FLUSHDB or FLUSHALL: delete each key as DEL does, or return Busy if there are too many."""
    flushed = _key_count(store, operation.db)
    if not flushed:
        return _DONE
    if _key_count(store, ops.ALL_DATABASES) > store.keys_left:
        return _BUSY
    store.keys_left -= flushed + _FLUSH_COST
    key_filter = _KeyFilter(operation.db)
    for name in [name for name, lock in store.locks if key_filter(name, lock)]:
        strings.delete_key(store, name, index)
    return _DONE


def _key_count(store: Store, db: int) -> int:
    return sum(store.locks_by_db) if db == ops.ALL_DATABASES else store.locks_by_db[db]


HANDLERS: Final = {ops.FlushDb: flushdb}


# --- KEYS and RANDOMKEY --------------------------------------------------------------------------


class _KeyFilter:
    """A filter that selects existing keys by database and glob pattern, and counts the matching steps.

    kind: the required TYPE; empty for any type.
    may_read: the ACL check for whether the user may see a key.
    """

    __slots__ = (
        "_filters_type",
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
        self._filters_type = bool(kind)
        self._mode = next(
            (mode for mode, name in strings.TYPES.items() if name.encode() == kind), None
        )

    def __call__(self, name: LockName, lock: Lock) -> bool:
        if not lock.holds or not name.startswith(self._prefix) or self._matches is None:
            return False
        if self._filters_type and lock.mode is not self._mode:
            return False
        self.steps += self._steps_per_byte * len(name)
        key = key_of(name)
        return self._matches(key) and (self._may_read is None or self._may_read(key))


def list_keys(store: Store, query: ops.Keys) -> ops.Values:
    """Evaluate KEYS. Raises CommandError if there are too many keys to examine or to return."""
    held = _key_count(store, ops.ALL_DATABASES)
    if held > limits.KEYS_EXAMINED_MAX:
        raise _use_scan_error(f"there are more than {limits.KEYS_EXAMINED_MAX} keys")
    key_filter = _KeyFilter(query.db, query.pattern, may_read=store.users.read_filter(query.user))
    found: list[bytes | None] = []
    bytes_left = limits.VALUES_BYTES_MAX
    slot = -1
    while (slot := store.locks.next_used_slot(slot + 1)) < limits.SLOTS:
        for name, lock in store.locks.records(slot):
            if key_filter(name, lock):
                found.append(key_of(name))
                bytes_left -= len(name)
            if bytes_left < 0:
                raise _use_scan_error(
                    f"they are together longer than {limits.VALUES_BYTES_MAX} bytes"
                )
            if key_filter.steps > limits.KEYS_STEPS_MAX:
                raise _use_scan_error("the pattern takes too long to match")
    return ops.Values(tuple(found))


def _use_scan_error(reason: str) -> CommandError:
    return CommandError(f"{reason}: use SCAN")


def randomkey(store: Store, query: ops.RandomKey) -> ops.Bulk:
    """Evaluate RANDOMKEY. Raises CommandError if a bounded search finds no key in the database."""
    if not _key_count(store, query.db):
        return ops.Bulk(None)
    store.local_random_count += 1
    rng, key_filter = random.Random(store.local_random_count), _KeyFilter(query.db)
    left = limits.SCAN_EXAMINED_MAX
    start = rng.randrange(limits.SLOTS)
    for first, last in ((start, limits.SLOTS), (0, start)):
        slot = first - 1
        while left > 0 and (slot := store.locks.next_used_slot(slot + 1)) < last:
            sample = store.locks.sample(slot, left)
            left -= len(sample)
            keys = [name for name in sample if key_filter(name, _existing_lock(store, name))]
            if keys:
                return ops.Bulk(key_of(rng.choice(keys)))
    raise CommandError("no key of this database is among those that were looked at: use SCAN")


def _existing_lock(store: Store, name: LockName) -> Lock:
    lock = store.locks.get(name)
    assert lock is not None, "listed key has no lock record"
    return lock


# --- SCAN ----------------------------------------------------------------------------------------


class _ScanCursor(msgspec.Struct):
    """A decoded SCAN cursor: a hash slot, and a position within it (see `position_of`).

    `sort_id` identifies the incremental sort of a crowded slot (see `ScanSorts`), or is 0 if there is none.
    """

    slot: int
    position: int = 0
    sort_id: int = 0

    @classmethod
    def decode(cls, cursor: int) -> _ScanCursor:
        slot, rest = divmod(cursor, 1 << (_POSITION_BITS + _SORT_ID_BITS))
        return cls(slot, *divmod(rest, 1 << _SORT_ID_BITS))

    @property
    def encoded(self) -> int:
        return (((self.slot << _POSITION_BITS) + self.position) << _SORT_ID_BITS) + self.sort_id


def scan(store: Store, query: ops.Scan) -> ops.KeyPage:
    """Evaluate SCAN: return the next page, which may be empty.

    A page ends after COUNT keys, after examining limits.SCAN_EXAMINED_MAX locks, or after
    limits.LIST_STEPS_MAX steps of pattern matching. Keys with the same position are never split across pages.
    """
    cursor = _ScanCursor.decode(query.cursor)
    key_filter = _KeyFilter(
        query.db, query.pattern, query.kind, store.users.read_filter(query.user)
    )
    found: list[LockName] = []
    inspected = 0
    while (slot := store.locks.next_used_slot(cursor.slot)) < limits.SLOTS:
        if slot != cursor.slot:
            cursor = _ScanCursor(slot)
        names = _names_from(store, cursor)
        if names is None:
            return ops.KeyPage(cursor.encoded, tuple(found))
        for position, name in names:
            if position != cursor.position:
                cursor.position = position
                if (
                    len(found) >= query.count
                    or inspected >= limits.SCAN_EXAMINED_MAX
                    or key_filter.steps >= limits.LIST_STEPS_MAX
                ):
                    return ops.KeyPage(cursor.encoded, tuple(found))
            inspected += 1
            lock = store.locks.get(name)
            if lock is not None and key_filter(name, lock):
                found.append(name)
        store.scan_sorts.drop(cursor.sort_id)
        cursor = _ScanCursor(slot + 1)
    return ops.KeyPage(0, tuple(found))


def position_of(name: LockName) -> int:
    """Return the scan position of a name within its hash slot.

    The hash is cryptographic, so that clients cannot craft many names with the same position.
    """
    digest = int.from_bytes(blake2b(name, digest_size=8).digest())
    return digest >> (64 - _POSITION_BITS)


def _names_from(store: Store, cursor: _ScanCursor) -> Iterator[tuple[int, LockName]] | None:
    """Return a slot's (position, name) pairs from `cursor` on, or None while the slot is being sorted."""
    locks, start = store.locks, cursor.position
    sorting = store.scan_sorts.get(cursor.sort_id, cursor.slot)
    if sorting is None:
        cursor.sort_id = 0
        if locks.count(cursor.slot) <= LARGE_SLOT_THRESHOLD:
            positioned = sorted([(position_of(name), name) for name in locks.names(cursor.slot)])
            return (each for each in positioned if each[0] >= start)
        names = locks.names(cursor.slot)
        cursor.sort_id, sorting = store.scan_sorts.add(cursor.slot, names, position_of)
    if not sorting.sort_next_run():
        return None
    return ((position_of(name), name) for name in sorting.after(start - 1))


# --- OBJECT and MEMORY USAGE ---------------------------------------------------------------------


def object_info(store: Store, query: ops.ObjectInfo, now_ms: int) -> ops.Answer:
    """Evaluate OBJECT or MEMORY USAGE. Raises CommandError for OBJECT FREQ, which is not tracked."""
    lock = store.locks.get(query.name)
    hold = strings.string_hold(lock)
    if lock is None or hold is None:
        return ops.Bulk(None)
    collection = store.collections.get(query.name)
    if collection is not None:
        return _describe_collection(store, query, collection, lock.holds[0], now_ms)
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
            modified_ms = hold.modified_at - store.unix_offset_ms
            return ops.Number(max(now_ms - modified_ms, 0) // 1000)
        case "refcount":
            return ops.Number(1)
        case _:
            raise CommandError(_LFU_NOT_SELECTED)


def _describe_collection(
    store: Store, query: ops.ObjectInfo, collection: Collection, hold: Hold, now_ms: int
) -> ops.Answer:
    match query.aspect:
        case "memory":
            elements = _ELEMENT_BYTES * len(collection) + collection.size_bytes
            return ops.Number(len(query.name) + _HOLD_BYTES + elements)
        case "encoding":
            return ops.Bulk(collection.encoding)
        case "idletime":
            modified_ms = hold.modified_at - store.unix_offset_ms
            return ops.Number(max(now_ms - modified_ms, 0) // 1000)
        case "refcount":
            return ops.Number(1)
        case _:
            raise CommandError(_LFU_NOT_SELECTED)


_ELEMENT_BYTES: Final = 150
"""The approximate memory usage of an element, excluding its name and value."""
_LFU_NOT_SELECTED: Final = (
    "An LFU maxmemory policy is not selected, access frequency not tracked. Please note "
    "that when switching between policies at runtime LRU and LFU data will take some "
    "time to adjust."
)
_EMBSTR_BYTES_MAX = 44


def _encoding(value: bytes) -> bytes:
    """Return the encoding that Redis would use for this value."""
    try:
        parse_int64(value)
    except CommandError:
        return b"embstr" if len(value) <= _EMBSTR_BYTES_MAX else b"raw"
    return b"int"
