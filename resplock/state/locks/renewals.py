"""Renewing holds: LOCK.RENEW for one hold, and LOCK.KEEPALIVE for all holds of an owner.

Pure. A renewal can arrive late. Once a hold has been renewed with SEQUENCE, a renewal without a higher one is
superseded: it can extend the hold, but not shorten it.
"""

from collections.abc import Generator

from msgspec.structs import replace

from resplock import limits
from resplock import operations as ops
from resplock.operations import KEEP_TTL, KeepAlive
from resplock.state.components.deadlines import longer_time
from resplock.state.components.hold_updates import confirmed, renewed
from resplock.state.components.lock_updates import plain_lock
from resplock.state.components.memory import OUT_OF_MEMORY, TERMS_OVERHEAD
from resplock.state.components.records import DEFAULT_TERMS, Hold, Lock
from resplock.state.containers.pieces import run_to_end
from resplock.state.containers.run_sort import IncrementalSort
from resplock.state.locks import authorization, releases, ties
from resplock.state.store import Slot, Store
from resplock.types import LockName


def renew(store: Store, operation: ops.Renew, index: int) -> ops.Answer:
    """Apply LOCK.RENEW, with a fast path for a plain lock."""
    name, owner = operation.name, operation.owner
    if store.journal is not None:
        store.journal.owner_named(store, owner)
    slot = store.locks.writable(name)
    lock = slot.get(name)
    if lock is not None and (lock.extra is not None or operation.sequence):
        return _renew_slow_path(store, operation, index)
    if lock is not None and 0 < lock.next_deadline_ms <= store.clock_ms:
        releases.expire_plain(store, slot, name, lock)
        lock = None
    if lock is None:
        return ops.NotHeld(name)
    hold = lock.holds[0]
    version = hold.version
    if hold.owner != owner:
        return ops.NotOwner(name, hold.owner_for_errors, version)
    if operation.version not in (0, version):
        return ops.Stale(name, operation.version, version)
    return ops.Renewed(version, renew_plain(store, slot, name, lock, operation.ttl_ms))


def _renew_slow_path(store: Store, operation: ops.Renew, index: int) -> ops.Answer:
    """Renew a hold of a lock that is not plain, or that stops being plain because of SEQUENCE."""
    found = releases.find_target_hold(store, operation, index)
    if not isinstance(found, tuple):
        return found
    lock, hold = found
    ttl_ms, sequence = operation.ttl_ms, operation.sequence
    if hold.terms is None:
        if sequence and not store.memory.has_room_to_continue(TERMS_OVERHEAD):
            return OUT_OF_MEMORY
    elif store.legacy.sequence_guards_only_renew_deadline and is_superseded(hold, sequence):
        ttl_ms, sequence = _ttl_without_shortening(store, hold, ttl_ms), 0
    ttl_ms = set_ttl(store, operation.name, lock, hold, ttl_ms, sequence)
    return ops.Renewed(hold.version, ttl_ms)


def set_ttl(
    store: Store, name: LockName, lock: Lock, hold: Hold, ttl_ms: int, sequence: int = 0
) -> int:
    """Set a hold to expire `ttl_ms` from now, and return its time left. KEEP_TTL reuses the hold's TTL.

    sequence: the renewal's SEQUENCE, or 0. A superseded renewal shortens neither the hold nor its stored
    TTL, which renewals without TTL and the lock-delay of a semaphore slot use.
    """
    if not ttl_ms and sequence and is_superseded(hold, sequence):
        # Only a higher SEQUENCE could restore the expiry, and the owner does not know that it is gone.
        if not store.legacy.outdated_sequence_removes_expiry:
            ttl_ms = KEEP_TTL
    if ttl_ms == KEEP_TTL:
        ttl_ms = hold.ttl_ms
    left_ms = ttl_ms
    if not store.legacy.sequence_guards_only_renew_deadline and is_superseded(hold, sequence):
        left_ms = _ttl_without_shortening(store, hold, ttl_ms)
        ttl_ms, sequence = longer_time(ttl_ms, hold.ttl_ms), 0
    deadline_ms = store.deadline_after(left_ms)
    # A renewal shows that the owner knows of the grant, which clears any claim deadline.
    terms = hold.terms and confirmed(hold.terms)
    if sequence:
        terms = replace(terms or DEFAULT_TERMS, renewal_sequence=sequence)
    used = ties.used_by_sender(store, hold)
    after = renewed(used, store.now, deadline_ms, ttl_ms, hold.metadata, terms, store.sender)
    store.put_hold(name, lock, hold, after)
    store.totals.renewals += 1
    store.add_hold_event("renewed", name, hold)
    return left_ms


def renew_plain(store: Store, slot: Slot, name: LockName, lock: Lock, ttl_ms: int) -> int:
    """Renew the hold of a plain lock. This is the fast path of `set_ttl`."""
    hold = ties.used_by_sender(store, lock.holds[0])
    if ttl_ms == KEEP_TTL:
        ttl_ms = hold.ttl_ms
    deadline_ms = store.deadline_after(ttl_ms)
    slot[name] = plain_lock(
        renewed(hold, store.now, deadline_ms, ttl_ms, hold.metadata, None, store.sender)
    )
    before_ms = lock.next_deadline_ms
    if before_ms != deadline_ms:
        if not (before_ms and deadline_ms):
            store.token_keys.on_changed(name, lock, slot[name])
        if before_ms:
            store.timers.remove(name, before_ms)
        else:
            store.persistent_by_db[name[0]] -= 1
        if deadline_ms:
            store.timers.add(name, deadline_ms)
        else:
            store.persistent_by_db[name[0]] += 1
    store.totals.renewals += 1
    store.add_hold_event("renewed", name, hold)
    return ttl_ms


def is_superseded(hold: Hold, sequence: int) -> bool:
    """Return whether a renewal with this SEQUENCE (0 for none) may predate one that the owner relies on."""
    return hold.terms is not None and hold.terms.renewal_sequence >= max(sequence, 1)


def _ttl_without_shortening(store: Store, hold: Hold, ttl_ms: int) -> int:
    """Return `ttl_ms`, or the time that the hold has left if that is longer. 0 means no expiry."""
    if ttl_ms == KEEP_TTL:
        ttl_ms = hold.ttl_ms
    return max(ttl_ms, hold.deadline_ms - store.clock_ms) if ttl_ms and hold.deadline_ms else 0


def keep_alive(
    store: Store, operation: KeepAlive, index: int
) -> ops.KeepAliveResult | ops.Rejected:
    """Apply LOCK.KEEPALIVE without yielding."""
    return run_to_end(keep_alive_incrementally(store, operation, index))


def keep_alive_incrementally(
    store: Store, operation: KeepAlive, index: int
) -> Generator[None, None, ops.KeepAliveResult | ops.Rejected]:
    if store.legacy.limits_keep_alive and (rejection := keep_alive_limit_error(store, operation)):
        return rejection
    if store.journal is not None:
        store.journal.owner_named(store, operation.owner)
    sort = IncrementalSort(list(store.owners.unordered_members(operation.owner)))
    while not sort.sort_next_run():
        yield
    renewed = 0
    user, per_yield = operation.user, limits.KEEPALIVE_HOLDS_PER_YIELD
    for number, name in enumerate(sort.all(), 1):
        # `user` is set only for a restricted user. Holds on forbidden keys are skipped.
        if not user or authorization.may_keep_alive(store, user, name):
            renewed += _keep_alive_one(store, name, operation, index)
        if number % per_yield == 0 or store.should_yield():
            yield
    return _keep_alive_result(store, operation, renewed, index)


def keep_alive_limit_error(store: Store, operation: KeepAlive) -> ops.Rejected | None:
    """Reject a LOCK.KEEPALIVE if the owner has more holds than can be renewed without yielding."""
    holds = store.owners.count(operation.owner)
    if holds <= limits.KEEPALIVE_HOLDS_MAX:
        return None
    return ops.Rejected(
        f"the owner holds {holds} locks, and KEEPALIVE renews {limits.KEEPALIVE_HOLDS_MAX} at most"
    )


def _keep_alive_result(
    store: Store, operation: KeepAlive, renewed: int, index: int
) -> ops.KeepAliveResult:
    """Build the LOCK.KEEPALIVE reply: the renewal count, and the listed holds that were lost."""
    if not operation.versions:
        return ops.KeepAliveResult(renewed)
    lost = tuple(
        name
        for name, version in operation.versions
        if releases.current_hold(store, name, operation.owner, version, index) is None
    )
    if lost:
        # The journal ignores the holds that were not lost.
        for name, version in operation.versions:
            store.record_use(name, operation.owner, version, "renew", store.now.unix_ms)
    return ops.KeepAliveResult(renewed, lost)


def _keep_alive_one(store: Store, name: LockName, operation: KeepAlive, index: int) -> bool:
    """Renew one of an owner's holds. Return False if it has already expired."""
    slot = store.locks.writable(name)
    lock = slot[name]
    if lock.extra is None and not 0 < lock.next_deadline_ms <= store.clock_ms:
        renew_plain(store, slot, name, lock, operation.ttl_ms)
        return True
    releases.expire_overdue(store, name, index)
    left = slot.get(name)
    hold = left.hold_of(operation.owner) if left else None
    if left is None or hold is None:
        return False
    set_ttl(store, name, left, hold, operation.ttl_ms)
    return True
