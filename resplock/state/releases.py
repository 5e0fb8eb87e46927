"""Ending holds: by release, expiry, LOCK.BREAK or disconnect.

Pure. Deadlines are processed in a total order. They are sorted by time; at equal times, locks come first (by
name), and then waiters (by index). Within a lock, holds end before spent holds and the lock-delay. A freed
lock is granted to the next waiter immediately. If that grant's claim deadline is the same time, it is
processed in the same order as the others.

A hold leaves a `SpentHold`, which blocks other owners, if it ends within its minimum hold time (ATLEAST) or
if it is lost and has a lock-delay (DELAY). The lock-delay ends early if the owner releases the lost hold by
its fencing token, which shows that its work has stopped. The minimum hold time guards against clock skew
between hosts, so a release does not end it. Only LOCK.BREAK ends both. Below feature level RELEASE_0_4, a
lock-delay applies to the whole lock.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from resplock import levels, limits
from resplock.operations import Answer, Break, Broken, NotHeld, Release, Released, Stale
from resplock.state import hold_index
from resplock.state.handover import end_by_time, promote
from resplock.state.ledger import Ledger, Slot
from resplock.state.records import (
    FREE_LOCK,
    NO_EXTRA,
    Hold,
    Lock,
    SpentHold,
    confirmed,
    with_delay,
    with_spent,
    without_due_spent,
    without_spent_delay,
)
from resplock.types import LockName


def end_due(ledger: Ledger, index: int) -> None:
    """Process the expiries and timeouts that are due, within the `ledger.ends_left` budget."""
    stamp_ms = ledger.clock_ms
    locks, queues = ledger.timers, ledger.queues
    while ledger.ends_left > 0:
        waiting = len(queues)
        lock_due = locks.due(stamp_ms)
        place_due = queues.timers.due(stamp_ms) if waiting else None
        if lock_due is not None and (place_due is None or lock_due[0] <= place_due[0]):
            ledger.ends_left -= _end_first(ledger, lock_due, index)
        elif place_due is not None:
            place = queues.places[place_due[1]]
            end_by_time(ledger, place, index)
            promote(ledger, place.names, index, place_due[0])
        else:
            break
        ledger.ends_left -= limits.PLACE_END_COST * (waiting - len(queues))
    if ledger.ends_left > 0:
        ledger.ends_left -= ledger.requests.end_due(stamp_ms, ledger.ends_left)


def _end_first(ledger: Ledger, due: tuple[int, LockName], index: int) -> int:
    """Process the lock whose deadline is due first, and return the number of holds ended, at least 1."""
    moment_ms, name = due
    slot = ledger.locks.writable(name)
    lock = slot[name]
    if lock.extra is not None:
        return end_next(ledger, name, lock, moment_ms, index)
    expire_plain(ledger, slot, name, lock)
    return 1


def expire_plain(ledger: Ledger, slot: Slot, name: LockName, lock: Lock) -> None:
    """Expire the hold of a plain lock, which by definition has no waiters."""
    ledger.drop_plain(slot, name, lock)
    ledger.totals.expired += 1
    if ledger.keeps_events or ledger.watched:
        hold = lock.holds[0]
        ledger.add_event("expired", name, hold.owner, hold.version)


def settle(ledger: Ledger, name: LockName, index: int) -> None:
    """Process a lock's overdue expiries and timeouts before a command accesses it.

    They may still be pending because the number of expiries per entry is limited.
    """
    lock = ledger.locks.get(name)
    if lock is None:
        return
    if 0 < lock.next_deadline_ms <= ledger.clock_ms:
        end_overdue(ledger, name, ledger.clock_ms, index)
    if not lock.is_waited_for:
        return
    front = ledger.queues.front(name)
    if front is not None and front.ends_ms <= ledger.clock_ms:
        promote(ledger, (name,), index, ledger.clock_ms + 1)


def end_overdue(ledger: Ledger, name: LockName, until_ms: int, index: int) -> None:
    """End the lock's holds, spent holds and lock-delay that are due by `until_ms`."""
    while (lock := ledger.locks.get(name)) is not None and 0 < lock.next_deadline_ms <= until_ms:
        end_next(ledger, name, lock, until_ms, index)


def end_next(ledger: Ledger, name: LockName, lock: Lock, until_ms: int, index: int) -> int:
    """Perform one step of `end_overdue`, and return the number of holds ended, at least 1.

    If the lock has waiters or semaphore slots, process only its earliest deadline, because the next waiter
    and the order of free slots can change between deadlines. Otherwise, process everything due by `until_ms`.
    """
    extra = lock.extra or NO_EXTRA
    moment_ms = lock.next_deadline_ms if extra.is_waited_for or extra.numbers else until_ms
    overdue = hold_index.due(lock.holds, moment_ms)
    left: Lock | None = lock
    if overdue:
        _expire(ledger, name, lock, overdue)
        left = ledger.locks.get(name)
    if left is not None and 0 < left.reopens_ms <= moment_ms:
        _reopen(ledger, name, left, moment_ms)
    promote(ledger, (name,), index, moment_ms)
    return len(overdue) or 1


def _reopen(ledger: Ledger, name: LockName, lock: Lock, moment_ms: int) -> None:
    """End the lock-delay and the spent holds that are due by `moment_ms`."""
    after = with_delay(lock, 0) if 0 < lock.delayed_until_ms <= moment_ms else lock
    if after.spent:
        after = without_due_spent(after, moment_ms)
    ledger.put(name, lock, after)


def _expire(ledger: Ledger, name: LockName, lock: Lock, overdue: list[Hold]) -> None:
    """End holds whose TTL or claim deadline has passed."""
    overdue.sort(key=lambda hold: (hold.ends_ms, hold.version))
    expired = [hold for hold in overdue if hold.ends_ms == hold.deadline_ms]
    ledger.take_holds(name, lock, overdue, left_by_lost(ledger, lock, expired))
    for hold in overdue:
        if hold.ends_ms == hold.deadline_ms:
            ledger.totals.expired += 1
            ledger.add_event("expired", name, hold.owner, hold.version)
            delay(ledger, name, hold)
        else:
            ledger.totals.releases += 1
            ledger.add_event("released", name, hold.owner, hold.version, b"unclaimed")


def delay(ledger: Ledger, name: LockName, hold: Hold) -> None:
    """Start a lock-delay on the whole lock, if a hold with DELAY ended without a release by its owner.

    This does nothing from feature level RELEASE_0_4 on, where `left_by_lost` creates a spent hold instead.
    """
    if hold.terms is None or not hold.terms.delay_ms:
        return
    if ledger.feature_level >= levels.RELEASE_0_4:
        return
    lock = ledger.locks.get(name)
    until_ms = ledger.clock_ms + hold.terms.delay_ms
    if lock is None or lock.delayed_until_ms < until_ms:
        ledger.put(name, lock, with_delay(lock or FREE_LOCK, until_ms))


def left_by_lost(ledger: Ledger, lock: Lock, lost: Sequence[Hold]) -> list[SpentHold]:
    """Return the spent holds for holds that end now without a release by their owners.

    A hold with a semaphore slot and no DELAY uses its TTL as the lock-delay, or the default TTL if it has
    none.
    """
    if lock.extra is None or ledger.feature_level < levels.RELEASE_0_4:
        return []
    spent = []
    for hold in lost:
        if (terms := hold.terms) is None:
            continue
        delay_ms = terms.delay_ms
        if terms.number is not None and not delay_ms:
            delay_ms = hold.ttl_ms or limits.TTL_MS_DEFAULT
        until_ms = ledger.clock_ms + delay_ms if delay_ms else 0
        if (one := _spent(ledger, lock, hold, until_ms, is_released=False)) is not None:
            spent.append(one)
    return spent


def left_by_released(ledger: Ledger, lock: Lock, hold: Hold) -> list[SpentHold]:
    """Return the spent hold, if any, for a hold that its owner releases now."""
    if hold.terms is None or not hold.terms.at_least_ms:
        return []
    one = _spent(ledger, lock, hold, 0, is_released=True)
    return [] if one is None else [one]


def _spent(
    ledger: Ledger, lock: Lock, hold: Hold, delayed_until_ms: int, *, is_released: bool
) -> SpentHold | None:
    """Return the spent hold for a hold that ends now; None if no lock-delay or minimum hold time remains."""
    terms = hold.terms
    assert terms is not None, "a hold without terms cannot have a cooldown"
    closed_until_ms = hold.acquired_ms + terms.at_least_ms
    if closed_until_ms <= ledger.clock_ms:
        closed_until_ms = 0
    if not delayed_until_ms and not closed_until_ms:
        return None
    return SpentHold(
        hold.owner,
        hold.version,
        lock.mode,
        terms.permits,
        terms.number,
        delayed_until_ms,
        closed_until_ms,
        is_released,
    )


# --- release, disconnect and break ----------------------------------------------------------------


def release(ledger: Ledger, name: LockName, lock: Lock, hold: Hold, index: int) -> Released:
    """Release a hold, or decrement its reentrancy count if that is above 1."""
    terms = hold.terms
    if terms is not None and terms.holds > 1:
        left = terms.holds - 1
        ledger.put_hold(
            name, lock, hold, replace(hold, terms=confirmed(replace(terms, holds=left)))
        )
        return Released(holds=left)
    ledger.means.observe(name, ledger.clock_ms - hold.acquired_ms)
    give_up(ledger, name, lock, hold, b"", left_by_released(ledger, lock, hold))
    return Released(promoted=promote(ledger, (name,), index, ledger.clock_ms + 1))


def release_spent(ledger: Ledger, operation: Release, refusal: Answer, index: int) -> Answer:
    """Handle LOCK.RELEASE by an owner that no longer holds the lock.

    Return `refusal`, unless this repeats the release of the owner's latest hold during its minimum hold time.
    An owner that lost its hold must get the error, but passing that hold's fencing token ends the lock-delay.
    """
    name = operation.name
    lock = ledger.locks.get(name)
    if lock is None or not lock.spent:
        return refusal
    for each in lock.spent_of(operation.owner, is_released=True):
        if operation.version in (0, each.version):
            return Released()
    if not operation.version:
        return refusal
    for each in lock.spent_of(operation.owner, is_released=False):
        if each.delayed_until_ms and operation.version == each.version:
            ledger.put(name, lock, without_spent_delay(lock, each, ledger.clock_ms))
            promote(ledger, (name,), index, ledger.clock_ms + 1)
            return refusal
    return refusal


def give_up(
    ledger: Ledger,
    name: LockName,
    lock: Lock,
    hold: Hold,
    reason: bytes,
    spent: Sequence[SpentHold] = (),
) -> None:
    """End a hold as released, with `reason` in the event. The caller must promote the next waiter.

    spent: the spent hold that it leaves behind, if any.
    """
    ledger.take_holds(name, lock, [hold], spent)
    ledger.totals.releases += 1
    ledger.add_event("released", name, hold.owner, hold.version, reason)


def end_tied(ledger: Ledger, name: LockName, owner: bytes, index: int) -> None:
    """End an ONCLOSE RELEASE hold whose connection has closed."""
    lock = ledger.locks.get(name)
    hold = lock.hold_of(owner) if lock is not None else None
    assert lock is not None, "ONCLOSE index refers to a nonexistent lock"
    assert hold is not None, "ONCLOSE index refers to a nonexistent hold"
    give_up(ledger, name, lock, hold, b"disconnected", left_by_lost(ledger, lock, [hold]))
    delay(ledger, name, hold)
    promote(ledger, (name,), index, ledger.clock_ms + 1)


def break_lock(ledger: Ledger, operation: Break, index: int) -> Broken | NotHeld | Stale:
    """Apply LOCK.BREAK: revoke all holds, or only the hold with the given fencing token.

    If the lock has no holder and no token is given, end its lock-delay and spent holds. A command with a
    token never does so: it may be a retry, or the hold may have just expired while its owner is still
    working.
    """
    name = operation.name
    settle(ledger, name, index)
    lock = ledger.locks.get(name)
    if lock is not None and not lock.holds and lock.reopens_ms and not operation.version:
        ledger.put(name, lock, with_spent(with_delay(lock, 0), ()))
        promote(ledger, (name,), index, ledger.clock_ms + 1)
        return Broken(b"", 0)
    if lock is None or not lock.holds:
        return NotHeld(name)
    if not operation.version:
        gone = list(lock.holds)
    elif (named := hold_index.find_version(lock.holds, operation.version)) is not None:
        gone = [named]
    else:
        return Stale(name, operation.version, lock.holds[0].version)
    ledger.take_holds(name, lock, gone, left_by_lost(ledger, lock, gone))
    for hold in gone:
        ledger.totals.broken += 1
        ledger.add_event("broken", name, hold.owner, hold.version, operation.reason)
        delay(ledger, name, hold)
    promote(ledger, (name,), index, ledger.clock_ms + 1)
    return Broken(gone[0].quoted_owner, gone[0].version)
