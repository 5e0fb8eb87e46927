"""Ending holds: by release, expiry, LOCK.BREAK or disconnect.

Pure. Deadlines are processed in a total order. They are sorted by time; at equal times, locks come first (by
name), and then waiters (by index). Within a lock, holds end before cooldown holds and the lock-delay. A freed
lock is granted to the next waiter immediately. If that grant's claim deadline is the same time, it is
processed in the same order as the others.

A hold leaves a `CooldownHold`, which blocks other owners, if it ends within its minimum hold time (ATLEAST)
or if it is lost and has a lock-delay (DELAY). The lock-delay ends early if the owner releases the lost hold
by its fencing token, which shows that its work has stopped. The minimum hold time guards against clock skew
between hosts, so a release does not end it. Only LOCK.BREAK ends both.

`promote` grants a lock to its next waiters. Its last argument is an exclusive bound, so `clock_ms + 1` first
times out every waiter whose deadline is now or earlier. An expiry passes its own deadline instead, so that a
waiter that was still waiting at that time gets the lock.
"""

from collections.abc import Generator, Sequence

from msgspec.structs import replace

from resplock import limits
from resplock.operations import (
    Answer,
    Break,
    Broken,
    NotHeld,
    NotOwner,
    Release,
    Released,
    Renew,
    Stale,
    WrongType,
)
from resplock.state.components import hold_index
from resplock.state.components.hold_updates import confirmed
from resplock.state.components.lock_updates import (
    with_cooldowns,
    with_delay,
    without_cooldown_delay,
    without_due_cooldowns,
)
from resplock.state.components.records import NO_EXTRA, CooldownHold, Hold, Lock, Mode
from resplock.state.legacy import old_locks
from resplock.state.locks.grants import slot_delay_ms
from resplock.state.locks.handoffs import expire_waiter, promote
from resplock.state.store import Slot, Store
from resplock.types import LockName


def expire_due(store: Store, index: int) -> None:
    """Process the expiries and timeouts that are due, within the `store.expiries_left` budget."""
    timestamp_ms = store.clock_ms
    locks, queues, reply_lead_ms = store.timers, store.queues, store.memory.reply_lead_ms
    while store.expiries_left > 0:
        waiting = len(queues)
        lock_due = locks.due(timestamp_ms)
        waiter_due = queues.timers.due(timestamp_ms) if waiting else None
        if lock_due is not None and (waiter_due is None or lock_due[0] <= waiter_due[0]):
            store.expiries_left -= _expire_first_lock(store, lock_due, index)
        elif waiter_due is not None:
            waiter = queues.entries[waiter_due[1]]
            expire_waiter(store, waiter, index)
            promote(store, waiter.names, index, waiter_due[0])
        else:
            break
        # Charge for every wait that this step has ended, by timeout or by handoff.
        store.expiries_left -= limits.WAITER_REMOVAL_COST * (waiting - len(queues))
    # Near the memory limit, cached replies expire `reply_lead_ms` early.
    if store.expiries_left > 0:
        store.expiries_left -= store.reply_cache.evict_expired(
            timestamp_ms + reply_lead_ms, store.expiries_left
        )


def _expire_first_lock(store: Store, due: tuple[int, LockName], index: int) -> int:
    """Process the lock whose deadline is due first, and return the number of holds ended, at least 1."""
    due_ms, name = due
    slot = store.locks.writable(name)
    lock = slot[name]
    if lock.extra is not None:
        return expire_next(store, name, lock, due_ms, index)
    expire_plain(store, slot, name, lock)
    return 1


def expire_plain(store: Store, slot: Slot, name: LockName, lock: Lock) -> None:
    """Expire the hold of a plain lock, which by definition has no waiters."""
    hold = lock.holds[0]
    store.remove_plain(slot, name, lock, hold, "expired")
    store.totals.expired += 1
    store.add_hold_event("expired", name, hold)


def expire_overdue(store: Store, name: LockName, index: int) -> Lock | None:
    """Process a lock's overdue expiries and timeouts before a command accesses it, and return the lock.

    They may still be pending because the number of expiries per entry is limited.
    """
    lock = store.locks.get(name)
    if lock is None:
        return None
    if 0 < lock.next_deadline_ms <= store.clock_ms:
        expire_until(store, name, store.clock_ms, index)
        lock = store.locks.get(name)
    front = store.queues.front(name)
    if front is not None and front.ends_ms <= store.clock_ms:
        promote(store, (name,), index, store.clock_ms + 1)
        lock = store.locks.get(name)
    return lock


def expire_overdue_together(store: Store, names: Sequence[LockName], index: int) -> Generator[None]:
    """Process overdue expiries and timeouts in pieces, until none is left on any of these locks.

    A waiter for several locks links them, so an expiry on one lock can grant another one. Such a grant is
    overdue too, so it must precede the command, which would otherwise find the lock free and could take it.
    """
    waiting = -1
    while waiting != len(store.queues):  # only the end of a wait affects another lock
        waiting = len(store.queues)
        for name in names:
            expire_overdue(store, name, index)
            if store.should_yield():
                yield


def expire_until(store: Store, name: LockName, until_ms: int, index: int) -> None:
    """End the lock's holds, cooldown holds and lock-delay that are due by `until_ms`."""
    while (lock := store.locks.get(name)) is not None and 0 < lock.next_deadline_ms <= until_ms:
        expire_next(store, name, lock, until_ms, index)


def expire_next(store: Store, name: LockName, lock: Lock, until_ms: int, index: int) -> int:
    """Perform one step of `expire_until`, and return the number of holds ended, at least 1.

    If the lock has waiters or semaphore slots, process only its earliest deadline, because the next waiter
    and the order of free slots can change between deadlines. Otherwise, process everything due by `until_ms`.
    """
    extra = lock.extra or NO_EXTRA
    due_ms = lock.next_deadline_ms if extra.has_waiters or extra.assigned_slots else until_ms
    overdue = hold_index.due(lock.holds, due_ms)
    left: Lock | None = lock
    if overdue:
        _expire_holds(store, name, lock, overdue)
        left = store.locks.get(name)
    if left is not None and 0 < left.cooldown_ends_ms <= due_ms:
        _end_cooldowns(store, name, left, due_ms)
    promote(store, (name,), index, due_ms)
    return len(overdue) or 1


def _end_cooldowns(store: Store, name: LockName, lock: Lock, due_ms: int) -> None:
    """End the lock-delay and the cooldown holds that are due by `due_ms`."""
    after = with_delay(lock, 0) if 0 < lock.delayed_until_ms <= due_ms else lock
    if after.cooldowns:
        after = without_due_cooldowns(after, due_ms)
    store.put(name, lock, after)


def _expire_holds(store: Store, name: LockName, lock: Lock, overdue: list[Hold]) -> None:
    """End holds whose TTL or claim deadline has passed."""
    overdue.sort(key=lambda hold: (hold.ends_ms, hold.version))
    # A hold that ends before its TTL has reached its claim deadline. Its owner never claimed the grant and
    # did no work, so it counts as a release, and leaves no lock-delay or minimum hold time.
    expired = [hold for hold in overdue if hold.ends_ms == hold.deadline_ms]
    store.remove_holds(name, lock, overdue, cooldowns_after_loss(store, lock, expired), "expired")
    for hold in overdue:
        if hold.ends_ms == hold.deadline_ms:
            store.totals.expired += 1
            store.add_hold_event("expired", name, hold)
            if store.legacy.delays_whole_lock:
                old_locks.start_lock_delay(store, name, hold)
        else:
            store.totals.releases += 1
            store.add_hold_event("released", name, hold, b"unclaimed")


def cooldowns_after_loss(store: Store, lock: Lock, lost: Sequence[Hold]) -> list[CooldownHold]:
    """Return the cooldown holds for holds that end now without a release by their owners.

    A hold with a semaphore slot and no DELAY uses its TTL as the lock-delay, or the default TTL if it has
    none, because its owner may only be suspended, and may still use the slot. A plain lock, which has no
    `extra`, has no DELAY, ATLEAST or slot.
    """
    if lock.extra is None or store.legacy.delays_whole_lock:
        return []
    cooldowns = []
    for hold in lost:
        if (terms := hold.terms) is None:
            continue
        delay_ms = terms.delay_ms
        if terms.semaphore_slot is not None and not delay_ms:
            delay_ms = slot_delay_ms(hold.ttl_ms)
        until_ms = store.clock_ms + delay_ms if delay_ms else 0
        if (cooldown := _cooldown_for(store, lock, hold, until_ms, is_released=False)) is None:
            continue
        if terms.reentry_count > 1 and not store.legacy.inner_release_ends_delay:
            # A release would show only that the innermost acquisition has finished, so it must not end the
            # delay. It cannot end a minimum hold time.
            cooldown = replace(cooldown, delayed_until_ms=0, min_hold_until_ms=cooldown.ends_ms)
        cooldowns.append(cooldown)
    return cooldowns


def cooldowns_after_release(store: Store, lock: Lock, hold: Hold) -> list[CooldownHold]:
    """Return the cooldown hold, if any, for a hold that its owner releases now."""
    if hold.terms is None or not hold.terms.at_least_ms:
        return []
    cooldown = _cooldown_for(store, lock, hold, 0, is_released=True)
    return [] if cooldown is None else [cooldown]


def cooldowns_after_cancellation(store: Store, lock: Lock, hold: Hold) -> list[CooldownHold]:
    """Return the cooldown hold, if any, for a hold whose last acquisition is canceled now.

    No work was done under that acquisition, so DELAY never applies, and ATLEAST only if another acquisition
    was released.
    """
    if hold.terms is None or not hold.terms.has_finished_work:
        return []
    cooldown = _cooldown_for(store, lock, hold, 0, is_released=False)
    return [] if cooldown is None else [cooldown]


def _cooldown_for(
    store: Store, lock: Lock, hold: Hold, delayed_until_ms: int, *, is_released: bool
) -> CooldownHold | None:
    """Return the cooldown hold for a hold that ends now; None if no lock-delay or minimum hold time is
    left."""
    terms = hold.terms
    assert terms is not None, "a hold without terms cannot have a cooldown"
    min_hold_until_ms = hold.acquired_ms + terms.at_least_ms
    if min_hold_until_ms <= store.clock_ms:
        min_hold_until_ms = 0
    if not delayed_until_ms and not min_hold_until_ms:
        return None
    return CooldownHold(
        hold.owner,
        hold.version,
        lock.mode,
        terms.permits,
        terms.semaphore_slot,
        delayed_until_ms,
        min_hold_until_ms,
        is_released,
    )


# --- release, disconnect and break ----------------------------------------------------------------


def find_target_hold(
    store: Store, operation: Release | Renew, index: int
) -> tuple[Lock, Hold] | NotHeld | NotOwner | Stale | WrongType:
    """Return the lock and hold that a release or renewal targets, or the error reply if there is none."""
    name = operation.name
    lock = expire_overdue(store, name, index)
    if lock is None or not lock.holds:
        return NotHeld(name)
    if lock.mode >= Mode.HASH:
        return WrongType()
    hold = lock.hold_of(operation.owner)
    if hold is None:
        holder = lock.holds[0]
        return NotOwner(name, holder.owner_for_errors, holder.version)
    if (version := operation.version) and version != hold.version:
        return Stale(name, version, hold.version)
    return lock, hold


def current_hold(
    store: Store, name: LockName, owner: bytes, version: int, index: int
) -> Hold | None:
    """Return the owner's hold with this fencing token, or None if it has ended."""
    lock = expire_overdue(store, name, index)
    hold = lock.hold_of(owner) if lock else None
    return hold if hold is not None and hold.version == version else None


def release(store: Store, name: LockName, lock: Lock, hold: Hold, index: int) -> Released:
    """Release a hold, or decrement its reentrancy count if that is above 1."""
    terms = hold.terms
    if terms is not None and terms.reentry_count > 1:
        left = terms.reentry_count - 1
        # Work was done, so the minimum hold time must apply even if the last acquisition is canceled.
        has_finished_work = (
            terms.at_least_ms > 0 and not store.legacy.cancellation_ends_minimum_hold
        )
        terms = replace(terms, reentry_count=left, has_finished_work=has_finished_work)
        store.put_hold(name, lock, hold, replace(hold, terms=confirmed(terms)))
        return Released(holds=left)
    store.hold_times.observe(name, store.clock_ms - hold.acquired_ms)
    end_as_released(store, name, lock, hold, b"", cooldowns_after_release(store, lock, hold))
    return Released(promoted=promote(store, (name,), index, store.clock_ms + 1))


def release_without_hold(store: Store, operation: Release, rejection: Answer, index: int) -> Answer:
    """Handle LOCK.RELEASE by an owner that no longer holds the lock.

    Return `rejection`, unless this repeats the release of the owner's latest hold during its minimum hold
    time. An owner that lost its hold must get the error, but passing that hold's fencing token ends the
    lock-delay.
    """
    name = operation.name
    lock = store.locks.get(name)
    if lock is None or not lock.cooldowns:
        return rejection
    for each in lock.cooldowns_of(operation.owner, is_released=True):
        # 0 means that the release names no fencing token.
        if operation.version in (0, each.version):
            return Released()
    if not operation.version:
        return rejection
    for each in lock.cooldowns_of(operation.owner, is_released=False):
        if each.delayed_until_ms and operation.version == each.version:
            store.put(name, lock, without_cooldown_delay(lock, each, store.clock_ms))
            promote(store, (name,), index, store.clock_ms + 1)
            return rejection
    return rejection


def end_as_released(
    store: Store,
    name: LockName,
    lock: Lock,
    hold: Hold,
    reason: bytes,
    cooldowns: Sequence[CooldownHold] = (),
) -> None:
    """End a hold as released, with `reason` in the event. The caller must promote the next waiter.

    reason: empty for the owner's own release. Otherwise, the lock history records it as how the hold ended.
    cooldowns: the cooldown hold that it leaves behind, if any.
    """
    store.remove_holds(name, lock, [hold], cooldowns, reason.decode() or "released")
    store.totals.releases += 1
    store.add_hold_event("released", name, hold, reason)


def release_on_close(store: Store, name: LockName, owner: bytes, index: int) -> None:
    """End an ONCLOSE RELEASE hold whose connection has closed."""
    lock = store.locks.get(name)
    hold = lock.hold_of(owner) if lock is not None else None
    assert lock is not None, "ONCLOSE index refers to a nonexistent lock"
    assert hold is not None, "ONCLOSE index refers to a nonexistent hold"
    end_as_released(
        store, name, lock, hold, b"disconnected", cooldowns_after_loss(store, lock, [hold])
    )
    if store.legacy.delays_whole_lock:
        old_locks.start_lock_delay(store, name, hold)
    promote(store, (name,), index, store.clock_ms + 1)


def break_lock(store: Store, operation: Break, index: int) -> Broken | NotHeld | Stale:
    """Apply LOCK.BREAK: revoke all holds, or only the hold with the given fencing token.

    If the lock has no holder and no token is given, end its lock-delay and cooldown holds. A command with a
    token never does so: it may be a retry, or the hold may have just expired while its owner is still
    working.
    """
    name = operation.name
    lock = expire_overdue(store, name, index)
    if lock is not None and not lock.holds and lock.cooldown_ends_ms and not operation.version:
        store.put(name, lock, with_cooldowns(with_delay(lock, 0), ()))
        promote(store, (name,), index, store.clock_ms + 1)
        return Broken(b"", 0)  # no owner, no fencing token
    if lock is None or not lock.holds:
        return NotHeld(name)
    if not operation.version:
        removed = list(lock.holds)
    elif (named := hold_index.find_version(lock.holds, operation.version)) is not None:
        removed = [named]
    else:
        return Stale(name, operation.version, lock.holds[0].version)
    cooldowns = cooldowns_after_loss(store, lock, removed)
    store.remove_holds(name, lock, removed, cooldowns, "broken", operation.reason)
    for hold in removed:
        store.totals.broken += 1
        store.add_hold_event("broken", name, hold, operation.reason)
        if store.legacy.delays_whole_lock:
            old_locks.start_lock_delay(store, name, hold)
    promote(store, (name,), index, store.clock_ms + 1)
    return Broken(removed[0].owner_for_errors, removed[0].version)
