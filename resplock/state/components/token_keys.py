"""The index of Redisson's token keys, in the order in which they are reclaimed near the memory limit.

Pure and derived. `resplock.state.redis.fencing_tokens` explains these keys. One is *reclaimable* if:

- it is a plain number without an expiry, as Redisson leaves it;
- its lock is free, because a holder can read the key with `getToken()`;
- it does not exceed the cluster's last fencing token, as a counter that was copied from Redis can.

Invariant: `oldest_reclaimable` depends only on the records, so it is equal on all replicas. Which keys are
parked is not, because a snapshot restore starts with none.
"""

from typing import Final, final

from resplock.limits import INTEGER_MAX
from resplock.state.components.records import Lock, Mode
from resplock.state.components.sorted_slots import NameOrder
from resplock.state.containers.slotmap import SlotMap
from resplock.types import LockName

PREFIX: Final = b"redisson_lock_token:"
_TOKEN_DIGITS: Final = len(str(INTEGER_MAX))
"""The length of the largest 64-bit counter."""
_START: Final = LockName(b"")


def is_token_key(name: LockName) -> bool:
    """Return whether `name` is a Redisson token key."""
    return len(name) > len(PREFIX) and name.startswith(PREFIX, 1)


def guarded_names(name: LockName) -> list[LockName]:
    """Return the names that the lock of a token key may have."""
    # Redisson wraps the lock name in braces, unless the name already contains them.
    given = name[1 + len(PREFIX) :]
    return [LockName(name[:1] + given[1:-1]), LockName(name[:1] + given)]


def is_reclaimable(locks: SlotMap[Lock], name: LockName, last_version: int) -> bool:
    """Return whether a key is a reclaimable token key."""
    entry = _entry(name, locks.get(name))
    if entry is None or int(entry[:_TOKEN_DIGITS]) > last_version:
        return False
    return _held_lock(locks, name) is None


def _entry(name: LockName, lock: Lock | None) -> LockName | None:
    """Return a token key's padded value followed by its name; None if it is not as Redisson leaves it."""
    if lock is None or lock.next_deadline_ms or lock.extra is not None or not is_token_key(name):
        return None
    value = lock.holds[0].owner
    is_counter = len(value) <= _TOKEN_DIGITS and value.isdigit()
    return LockName(value.zfill(_TOKEN_DIGITS) + name) if is_counter else None


def _held_lock(locks: SlotMap[Lock], name: LockName) -> LockName | None:
    for guarded in guarded_names(name):
        lock = locks.get(guarded)
        if lock is not None and lock.mode is Mode.HASH:
            return guarded
    return None


@final
class TokenKeys:
    """The token keys that are plain numbers without an expiry, from the lowest token to the highest."""

    __slots__ = ("_locks", "_order", "_parked", "count")

    def __init__(self, locks: SlotMap[Lock]) -> None:
        self._locks = locks
        self._order = NameOrder()
        self._parked: dict[LockName, list[LockName]] = {}
        """The entries that have left `_order` until their lock changes, by that lock. Otherwise, each search
        would pass all held locks again."""
        self.count = 0

    def on_changed(self, name: LockName, before: Lock | None, after: Lock | None) -> None:
        """Record that a key's record was replaced. Callers may omit plain locks that have an expiry."""
        if self._parked:
            self._unpark(name)
        if not is_token_key(name):
            return
        if (removed := _entry(name, before)) is not None:
            for guarded in guarded_names(name):
                self._unpark(guarded)
            self._order.remove(removed)
            self.count -= 1
        if (added := _entry(name, after)) is not None:
            self._order.add(added)
            self.count += 1

    def _unpark(self, guarded: LockName) -> None:
        for entry in self._parked.pop(guarded, []):
            self._order.add(entry)

    def oldest_reclaimable(self, last_version: int) -> LockName | None:
        """Return the reclaimable key with the lowest token, if any."""
        while True:
            entry = next(self._order.after(_START), None)
            if entry is None or int(entry[:_TOKEN_DIGITS]) > last_version:
                return None
            name = LockName(entry[_TOKEN_DIGITS:])
            guarded = _held_lock(self._locks, name)
            if guarded is None:
                return name
            self._order.remove(entry)
            self._parked.setdefault(guarded, []).append(entry)

    def check(self) -> None:
        """Assert that the index matches the records. Slow; for tests only."""
        indexed = list(self._order.after(_START))
        for guarded, entries in self._parked.items():
            held = self._locks.get(guarded)
            assert held is not None, "token key of a free lock is parked"
            indexed += entries
        found = [_entry(name, lock) for name, lock in self._locks]
        expected = [entry for entry in found if entry is not None]
        assert sorted(indexed) == sorted(expected), "index of token keys is incorrect"
        assert self.count == len(expected), "number of token keys is incorrect"
