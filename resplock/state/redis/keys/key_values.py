"""A Redis key as a lock: looking it up, and replacing its value, its deadline or its holders.

Pure and deterministic. A key is a lock, and its value is the owner. Redis commands and LOCK.* are two views
of the same record, so each sees the effects of the other.

- Setting a new value is a new grant, with a new fencing token. Setting the same value keeps the hold and its
  token, and changes only the expiry.
- A shared lock or semaphore has no single value, so reading or setting its value yields WrongType.
- Every command that reports, compares or keeps a key's expiry uses `Store.expiry_ms`.

`promote` grants a lock to its next waiters. Its last argument is an exclusive bound, so `clock_ms + 1` first
times out every waiter whose deadline is now or earlier. Modes from `Mode.HASH` on are collections: hashes,
sets, sorted sets and lists. A deadline of 0 means never.
"""

from collections.abc import Sequence
from typing import Final

from resplock import operations as ops
from resplock.state.components.hold_updates import confirmed, new_hold, renewed
from resplock.state.components.lock_updates import plain_lock, with_hold
from resplock.state.components.records import CooldownHold, Hold, Lock, Mode
from resplock.state.locks import releases
from resplock.state.locks.grants import NO_OPTIONS
from resplock.state.locks.handoffs import promote, unqueue
from resplock.state.redis.answers import NULL_BULK, WRONG_TYPE
from resplock.state.store import Store, clamp_deadline
from resplock.types import LockName

ELEMENTS_PER_KEY: Final = 4
"""The number of elements that count as one key in a log entry's key budget."""


def string_hold(lock: Lock | None) -> Hold | ops.WrongType | None:
    """Return the hold whose owner is the key's string value, or None if the key does not exist."""
    if lock is None or not (holds := lock.holds):
        return None
    return holds[0] if lock.mode is Mode.EXCLUSIVE else WRONG_TYPE


def expiring_hold(lock: Lock | None) -> Hold | ops.WrongType | None:
    """Return the hold that carries the expiry of a string or collection key; None if the key is missing."""
    if lock is None or not (holds := lock.holds):
        return None
    mode = lock.mode
    return holds[0] if mode is Mode.EXCLUSIVE or mode >= Mode.HASH else WRONG_TYPE


def expire_and_lookup(
    store: Store, name: LockName, index: int
) -> tuple[Lock | None, Hold | ops.WrongType | None]:
    """Process a key's overdue expirations, then return its lock and its `string_hold`."""
    lock = releases.expire_overdue(store, name, index)
    return lock, string_hold(lock)


def bulk(hold: Hold | None) -> ops.Bulk:
    return NULL_BULK if hold is None else ops.Bulk(hold.owner)


def new_deadline(
    store: Store,
    hold: Hold | None,
    operation: ops.SetString | ops.GetEx | ops.RestoreCollection,
) -> int:
    """Return the new deadline on the replicated clock, which may be in the past; 0 means no expiry."""
    at_ms, ttl_ms = operation.at_ms, operation.ttl_ms
    if at_ms:
        return clamp_deadline(at_ms - store.unix_offset_ms)
    if ttl_ms == ops.KEEP_TTL:
        return 0 if hold is None else store.expiry_ms(hold)
    return store.deadline_after(ttl_ms)


def put_value(store: Store, name: LockName, value: bytes, deadline_ms: int, index: int) -> None:
    """Set a key's value and deadline."""
    lock = store.locks.get(name)
    is_string = lock is not None and lock.mode < Mode.HASH
    if lock is not None and lock.holds and is_string and lock.holds[0].owner == value:
        set_deadline(store, name, lock, lock.holds[0], deadline_ms)
        return
    waiter = None if lock is None else store.queues.find_waiter((name,), value)
    if waiter is not None:  # the new owner was also waiting in the queue
        unqueue(store, waiter, "replaced", index)
        lock = store.locks.get(name)
    if lock is not None and lock.holds:
        cooldowns = releases.cooldowns_after_loss(store, lock, lock.holds)
        lock = revoke_all(store, name, lock, b"replaced", cooldowns)
    version, ttl_ms = store.next_version(index), ttl_until(store, deadline_ms)
    hold = new_hold(store.now, value, version, deadline_ms, ttl_ms, sender=store.sender)
    if lock is None:  # a new key is a plain lock, and needs none of the rules of `with_hold`
        store.add_plain(store.locks.writable(name), name, plain_lock(hold))
        store.totals.acquisitions += 1
        store.add_event("acquired", name, value, version)
    else:
        store.add_hold(name, store.locks.get(name), with_hold(lock, hold, NO_OPTIONS), hold)
    # Only now that the key is taken, so that the next waiter cannot be granted it first.
    if waiter is not None:
        promote(store, waiter.names, index, store.clock_ms + 1)


def expire_if_past(store: Store, name: LockName, deadline_ms: int, index: int) -> None:
    """Expire a key that was just written. Only `LegacyRules.writes_expired_keys` needs this."""
    if is_past(store, deadline_ms):
        releases.expire_overdue(store, name, index)


def ttl_until(store: Store, deadline_ms: int) -> int:
    """Return the TTL for a deadline: 0 for no expiry, and otherwise at least 1, even if it has passed."""
    return max(deadline_ms - store.clock_ms, 1) if deadline_ms else 0


def is_past(store: Store, deadline_ms: int) -> bool:
    return 0 < deadline_ms <= store.clock_ms


def set_deadline(store: Store, name: LockName, lock: Lock, hold: Hold, deadline_ms: int) -> None:
    """Set a hold's deadline (0 for no expiry), keeping its fencing token."""
    ttl_ms, terms = ttl_until(store, deadline_ms), hold.terms and confirmed(hold.terms)
    changed = renewed(hold, store.now, deadline_ms, ttl_ms, hold.metadata, terms)
    store.put_hold(name, lock, hold, changed)
    if store.journal is not None and 0 < deadline_ms < hold.deadline_ms:
        store.journal.ttl_shortened(changed)
    store.totals.renewals += 1
    store.add_event("renewed", name, hold.owner, hold.version)


def charge_keys(store: Store, names: Sequence[LockName]) -> bool:
    """Charge the log entry's key budget for these keys. Return False if the budget is exhausted."""
    if store.keys_left <= 0:
        return False
    store.keys_left -= len(names)
    return True


def revoke_all(
    store: Store, name: LockName, lock: Lock, reason: bytes, cooldowns: Sequence[CooldownHold] = ()
) -> Lock:
    """Revoke all holds of a lock and return the updated lock. The caller serves the next waiter.

    cooldowns: the lock-delays and minimum hold times that outlast the revoked holds.
    """
    removed = list(lock.holds)
    without = store.remove_holds(name, lock, removed, cooldowns, "deleted", reason)
    for hold in removed:
        store.hold_times.observe(name, store.clock_ms - hold.acquired_ms)
        store.totals.releases += 1
        store.add_event("deleted", name, hold.owner, hold.version, reason)
    return without
