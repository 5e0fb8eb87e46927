"""Acquiring a lock: granting it immediately, joining its wait queue, and canceling a wait.

Pure. An owner has at most one waiter (`Place`) per lock. A second waiting acquire takes over that waiter, and
the previously blocked command is unblocked.

A wait that would close a cycle of blocked owners is rejected as a deadlock, and its waiter is removed. This
includes an existing non-blocking waiter: an owner that was told it is not waiting would never learn of the
grant.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from resplock import limits
from resplock import operations as ops
from resplock.state import deadlocks, releases
from resplock.state.grants import (
    NO_OPTIONS,
    Acquisition,
    contradiction,
    extend,
    grant,
    is_free_for,
    names_of,
    obstacle,
    waiters_of,
)
from resplock.state.handover import (
    end_by_time,
    leave,
    promote,
    refuse,
    remember,
    time_out,
)
from resplock.state.ledger import Ledger
from resplock.state.records import Hold, Lock, Place, mode_of
from resplock.types import LockName

# --- acquiring ------------------------------------------------------------------------------------


def acquire_or_queue(ledger: Ledger, operation: Acquisition, index: int) -> ops.Answer:
    """Apply LOCK.ACQUIRE, LOCK.MACQUIRE or LOCK.ENQUEUE. `LockTable` has fast paths for simple cases."""
    names, options = names_of(operation), operation.options or NO_OPTIONS
    place = settled_place(ledger, names, operation.owner, index)
    if place is not None:
        return _acquire_again(ledger, place, operation, index)
    held: list[tuple[LockName, Lock, Hold]] = []
    for name in names:
        lock = ledger.locks.get(name)
        hold = _hold_of(ledger, name, lock, operation.owner)
        refusal = contradiction(lock, hold, options)
        if refusal is not None:
            return refusal
        if lock is not None and hold is not None:
            held.append((name, lock, hold))
    if options.on_close and options.client is not None:
        ties = ledger.tied.count(options.client) + ledger.queues.by_client.count(options.client)
        if ties + len(names) > limits.HOLDS_TIED_PER_CLIENT:
            return ops.Busy(f"the connection has {ties} holds or places ONCLOSE already")
    if held:
        return _extend_all(ledger, names, held, operation)
    if all(is_free_for(ledger, name, options) for name in names):
        return grant(ledger, names, operation, index, ticket=index if _may_block(options) else 0)
    if not _waits(options):
        return _refuse(ledger, names, options)
    return _enqueue(ledger, names, operation, index)


def settled_place(
    ledger: Ledger, names: Sequence[LockName], owner: bytes, index: int
) -> Place | None:
    """Process overdue expiries on these locks, then return the owner's waiter for any of them, or None."""
    for name in names:
        releases.settle(ledger, name, index)
    return _place_of(ledger, names, owner, index)


def _place_of(ledger: Ledger, names: Sequence[LockName], owner: bytes, index: int) -> Place | None:
    """Return the owner's waiter for any of these locks, or None. Overdue waiters are ended first."""
    place = ledger.queues.place_of(names, owner)
    if place is None or place.ends_ms > ledger.clock_ms:
        return place
    end_by_time(ledger, place, index)
    promote(ledger, place.names, index, ledger.clock_ms + 1)
    return _place_of(ledger, names, owner, index)


def _hold_of(ledger: Ledger, name: LockName, lock: Lock | None, owner: bytes) -> Hold | None:
    """Return the owner's hold, or None. The owner index avoids a search if the owner has no hold."""
    if lock is None or not ledger.owners.has(owner, name):
        return None
    return lock.hold_of(owner)


def _may_block(options: ops.Options) -> bool:
    """Return whether the command may block, so that its client may disconnect before the reply."""
    return options.blocking and options.wait_ms > 0


def _waits(options: ops.Options) -> bool:
    return options.wait_ms > 0 or not options.blocking


def _extend_all(
    ledger: Ledger,
    names: Sequence[LockName],
    held: list[tuple[LockName, Lock, Hold]],
    operation: Acquisition,
) -> ops.Answer:
    """Extend the holds of an owner that acquires locks it already holds.

    The owner must hold all of the locks, from a single grant. The reply has the shortest remaining TTL.
    """
    versions = {hold.version for _, _, hold in held}
    if len(held) < len(names) or len(versions) > 1:
        return ops.Refused("the owner holds some of these locks already, not all by one grant")
    outcomes = [extend(ledger, *each, operation, counts=True) for each in held]
    ttl_ms = min((outcome.ttl_ms for outcome in outcomes if outcome.ttl_ms), default=0)
    return replace(outcomes[0], ttl_ms=ttl_ms, waiters=waiters_of(ledger, names))


def _refuse(ledger: Ledger, names: Sequence[LockName], options: ops.Options) -> ops.Held:
    ledger.totals.refusals += 1
    return obstacle(ledger, names, options)


# --- joining a queue ------------------------------------------------------------------------------


def _enqueue(
    ledger: Ledger, names: tuple[LockName, ...], operation: Acquisition, index: int
) -> ops.Answer:
    if len(ledger.queues) >= limits.WAITERS_MAX:
        return ops.Busy(f"{limits.WAITERS_MAX} places are taken in all queues together")
    for name in names:
        waiters = ledger.queues.count(name)
        if waiters >= limits.WAITERS_PER_LOCK:
            return ops.QueueFull(name, waiters)
    place = _place(ledger, names, operation, index)
    ledger.add_place(place)
    if (cycle := deadlocks.cycle(ledger, place)) is not None:
        ledger.remove_place(place)
        return ops.Deadlock(cycle)
    for name in names:
        ledger.add_event("queued", name, place.owner, 0)
    return _answer(ledger, place)


def _place(
    ledger: Ledger, names: tuple[LockName, ...], operation: Acquisition, index: int
) -> Place:
    """Build the waiter record for an acquire."""
    options = operation.options or NO_OPTIONS
    return Place(
        index=index,
        names=names,
        owner=operation.owner,
        deadline_ms=ledger.clock_ms + (options.wait_ms or limits.WAIT_MS_MAX),
        ticket=index if options.blocking else 0,
        ttl_ms=operation.ttl_ms,
        request=operation.request,
        metadata=operation.metadata,
        options=options,
        enqueued_at=ledger.now.unix_ms,
        by=ledger.by,
    )


def _answer(ledger: Ledger, place: Place) -> ops.Blocked | ops.Queued:
    """Return the initial reply for a new waiter: `Blocked`, or `Queued` if it does not block."""
    if place.ticket:
        return ops.Blocked(place.ticket)
    position = max(ledger.queues.position(name, place) for name in place.names)
    return ops.Queued(position, _estimated_wait_ms(ledger, place))


def _estimated_wait_ms(ledger: Ledger, place: Place) -> int:
    """Estimate the wait from mean hold times, as the maximum over the waiter's locks."""
    waits: list[int] = []
    for name in place.names:
        lock = ledger.locks.get(name)
        assert lock is not None, "lock has a queue but is missing from the table"
        ahead = ledger.queues.position(name, place)
        waits.append(ledger.means.wait_ms(name, lock, ahead, ledger.clock_ms))
    return max(waits)


def _acquire_again(ledger: Ledger, place: Place, operation: Acquisition, index: int) -> ops.Answer:
    """Handle an acquire by an owner that is already in the queue.

    A waiting acquire takes over the existing waiter. A non-waiting acquire leaves it unchanged.
    """
    options = operation.options or NO_OPTIONS
    if names_of(operation) != place.names:
        return ops.Refused("the owner waits for this lock already, together with other locks")
    if not _waits(options):
        ledger.totals.refusals += 1
        return obstacle(ledger, place.names, place.options, place)
    if _differs(options, place.options):
        return ops.Refused("the owner waits for this lock already, in another mode")
    newer = replace(
        _place(ledger, place.names, operation, index),
        index=place.index,
        metadata=operation.metadata or place.metadata,
        options=replace(options, priority=place.options.priority),
        enqueued_at=place.enqueued_at,
    )
    ledger.replace_place(place, newer)
    answer_former(ledger, place, newer, index)
    if not place.ticket and (cycle := deadlocks.cycle(ledger, newer)) is not None:
        refuse(ledger, newer, b"deadlock", index)
        return ops.Deadlock(cycle)
    answer = _answer(ledger, newer)
    if newer.options.limit > place.options.limit:  # a slot may be free now
        promote(ledger, newer.names, index, ledger.clock_ms + 1)
    return answer


def _differs(options: ops.Options, others: ops.Options) -> bool:
    """Return whether two sets of options request different kinds of hold. With SLOT, LIMIT may differ."""
    if mode_of(options) is not mode_of(others) or options.numbered is not others.numbered:
        return True
    if options.numbered or not options.limit:
        return False
    return (options.limit, options.permits) != (others.limit, others.permits)


def answer_former(ledger: Ledger, place: Place, newer: Place, index: int) -> None:
    """Unblock the command that was blocked on `place`, because a newer command has taken over the waiter.

    Commands with the same REQUEST ID are the same attempt: either the client has reconnected, or the newer
    command is a delayed duplicate from its old connection. A client that is still blocked is told to retry.
    """
    if place.request and place.request == newer.request:
        ledger.end_ticket(place, ops.Unblocked("disconnected"))
        return
    outcome = ops.Unblocked("replaced")
    ledger.end_ticket(place, outcome)
    remember(ledger, place, outcome, index)


# --- operations on waiters ------------------------------------------------------------------------


def cancel(ledger: Ledger, operation: ops.Cancel, index: int) -> ops.Cancelled | ops.NotWaiting:
    """Apply LOCK.CANCEL: remove the owner's waiter from all of its queues."""
    place = settled_place(ledger, (operation.name,), operation.owner, index)
    if place is None:
        return ops.NotWaiting(operation.name)
    leave(ledger, place, "cancelled", index)
    return ops.Cancelled(1)


def unblock(ledger: Ledger, operation: ops.Unblock, index: int) -> ops.Cancelled:
    """Apply CLIENT UNBLOCK: end the lock wait that a connection is blocked on."""
    for number in ledger.queues.by_client.members_of(operation.client):
        place = ledger.queues.places[number]
        if not place.ticket:
            continue
        if operation.error:
            leave(ledger, place, "unblocked", index)
        else:
            time_out(ledger, place, index)
            promote(ledger, place.names, index, ledger.clock_ms + 1)
        return ops.Cancelled(1)
    return ops.Cancelled(0)
