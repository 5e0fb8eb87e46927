"""Acquiring a lock: granting it immediately, joining its wait queue, and canceling a wait.

Pure. An owner has at most one waiter (`QueueEntry`) per lock. A second waiting acquire takes over that
waiter, and the previously blocked command is unblocked.

A wait that would close a cycle of blocked owners is rejected as a deadlock, and its waiter is removed. This
includes an existing non-blocking waiter: an owner that was told it is not waiting would never learn of the
grant.

`promote` grants a lock to its next waiters. Its last argument is an exclusive bound, so `clock_ms + 1` first
times out every waiter whose deadline is now or earlier. A waiter's `ticket` is the log index of the command
that is blocked on it, or 0 if none is, as after LOCK.ENQUEUE.
"""

from msgspec.structs import replace

from resplock import limits
from resplock import operations as ops
from resplock.state.components.modes import mode_of
from resplock.state.components.records import Hold, Lock, QueueEntry
from resplock.state.locks import deadlocks, releases, ties
from resplock.state.locks.grants import (
    NO_OPTIONS,
    Acquisition,
    conflicting_options_error,
    count_waiters,
    extend,
    grant,
    held_reply,
    is_free_for,
    names_of,
    needs_new_token,
    reissue,
    slot_beyond_limit_error,
)
from resplock.state.locks.handoffs import (
    cache_reply,
    expire_waiter,
    promote,
    reject_waiter,
    time_out,
    unqueue_and_promote,
)
from resplock.state.store import Store
from resplock.types import LockName

# --- acquiring ------------------------------------------------------------------------------------


def acquire_or_queue(store: Store, operation: Acquisition, index: int) -> ops.Answer:
    """Apply LOCK.ACQUIRE, LOCK.MACQUIRE or LOCK.ENQUEUE. `LockTable` has fast paths for simple cases."""
    names, options = names_of(operation), operation.options or NO_OPTIONS
    waiter = expire_and_find_waiter(store, names, operation.owner, index)
    if waiter is not None:
        return _acquire_while_queued(store, waiter, operation, index)
    held: list[tuple[LockName, Lock, Hold]] = []
    is_free = True
    for name in names:
        lock = store.locks.get(name)
        hold = _hold_of(store, name, lock, operation.owner)
        rejection = conflicting_options_error(lock, hold, options)
        if rejection is not None:
            return rejection
        if lock is not None and hold is not None:
            held.append((name, lock, hold))
        elif lock is not None and is_free:
            is_free = is_free_for(store, name, options)
    if options.on_close and options.client is not None:
        tied_count = store.on_close_holds.count(options.client) + store.queues.by_client.count(
            options.client
        )
        if tied_count + len(names) > limits.ONCLOSE_HOLDS_PER_CLIENT:
            return ops.Busy(f"the connection has {tied_count} holds or places ONCLOSE already")
    if held:
        return _extend_all(store, names, held, operation, index)
    if is_free:
        # With a ticket, the hold starts unconfirmed, and is revoked if its reply cannot be delivered.
        return grant(store, names, operation, index, ticket=index if _may_block(options) else 0)
    if not _may_queue(options):
        return _reject(store, names, operation.owner, options)
    return _enqueue(store, names, operation, index)


def expire_and_find_waiter(
    store: Store, names: tuple[LockName, ...], owner: bytes, index: int
) -> QueueEntry | None:
    """Process overdue expiries on these locks, then return the owner's waiter for any of them, or None."""
    for name in names:
        releases.expire_overdue(store, name, index)
    return _find_waiter(store, names, owner, index)


def _find_waiter(
    store: Store, names: tuple[LockName, ...], owner: bytes, index: int
) -> QueueEntry | None:
    """Return the owner's waiter for any of these locks, or None. Overdue waiters are ended first."""
    waiter = store.queues.find_waiter(names, owner)
    if waiter is None or waiter.ends_ms > store.clock_ms:
        return waiter
    expire_waiter(store, waiter, index)
    promote(store, waiter.names, index, store.clock_ms + 1)
    # The owner may have a separate waiter for another of these locks.
    return _find_waiter(store, names, owner, index)


def _hold_of(store: Store, name: LockName, lock: Lock | None, owner: bytes) -> Hold | None:
    """Return the owner's hold, or None. The owner index avoids a search if the owner has no hold."""
    if lock is None or not store.owners.has(owner, name):
        return None
    return lock.hold_of(owner)


def _may_block(options: ops.AcquireOptions) -> bool:
    """Return whether the command may block, so that its client may disconnect before the reply."""
    return options.blocking and options.wait_ms > 0


def _may_queue(options: ops.AcquireOptions) -> bool:
    """Return whether the command joins the queue of a held lock: it has WAIT, or is LOCK.ENQUEUE."""
    return options.wait_ms > 0 or not options.blocking


def _extend_all(
    store: Store,
    names: tuple[LockName, ...],
    held: list[tuple[LockName, Lock, Hold]],
    operation: Acquisition,
    index: int,
) -> ops.Answer:
    """Extend the holds of an owner that acquires locks it already holds.

    The owner must hold all of the locks, from a single grant. The reply has the shortest remaining TTL.
    """
    versions = {hold.version for _, _, hold in held}
    if len(held) < len(names) or len(versions) > 1:
        return ops.Rejected("the owner holds some of these locks already, not all by one grant")
    options = operation.options or NO_OPTIONS
    for _, lock, hold in held:
        if hold.terms is not None and ties.exceeds_limit(hold.terms.clients, lock.mode, options):
            return ties.TOO_MANY_TIES
    rejection = slot_beyond_limit_error(held[0][2], options)
    if rejection is not None and not store.legacy.allows_slot_beyond_limit:
        return rejection
    if needs_new_token(store, held[0][2], options):
        version = store.next_version(index)
        outcomes = [reissue(store, *each, operation, version) for each in held]
    else:
        outcomes = [extend(store, *each, operation, index) for each in held]
    # A TTL of 0 means no expiry.
    ttl_ms = min((outcome.ttl_ms for outcome in outcomes if outcome.ttl_ms), default=0)
    return replace(outcomes[0], ttl_ms=ttl_ms, waiters=count_waiters(store, names))


def _reject(
    store: Store, names: tuple[LockName, ...], owner: bytes, options: ops.AcquireOptions
) -> ops.Held:
    store.totals.refusals += 1
    if store.journal is not None:  # only the journal needs to know which locks are held
        for name in names:
            if not is_free_for(store, name, options):
                store.record_rejection(name, owner)
    return held_reply(store, names, options)


# --- joining a queue ------------------------------------------------------------------------------


def _enqueue(
    store: Store, names: tuple[LockName, ...], operation: Acquisition, index: int
) -> ops.Answer:
    if len(store.queues) >= limits.WAITERS_MAX:
        return ops.Busy(f"{limits.WAITERS_MAX} places are taken in all queues together")
    for name in names:
        waiters = store.queues.count(name)
        if waiters >= limits.WAITERS_PER_LOCK:
            return ops.QueueFull(name, waiters)
    waiter = _new_waiter(store, names, operation, index)
    store.add_waiter(waiter)
    if (cycle := deadlocks.find_cycle(store, waiter)) is not None:
        # The search needs the waiter in its queues. `end=None` keeps the wait out of the lock history.
        store.remove_waiter(waiter, end=None)
        return ops.Deadlock(cycle)
    for name in names:
        store.add_event("queued", name, waiter.owner, 0)
    return _queued_reply(store, waiter)


def _new_waiter(
    store: Store, names: tuple[LockName, ...], operation: Acquisition, index: int
) -> QueueEntry:
    """Build the waiter record for an acquire."""
    options = operation.options or NO_OPTIONS
    return QueueEntry(
        index=index,
        names=names,
        owner=operation.owner,
        # LOCK.ENQUEUE may have no timeout, but every waiter needs a deadline.
        deadline_ms=store.clock_ms + (options.wait_ms or limits.WAIT_MS_MAX),
        ticket=index if options.blocking else 0,
        ttl_ms=operation.ttl_ms,
        request=operation.request,
        metadata=operation.metadata,
        options=options,
        enqueued_at=store.now.unix_ms,
        sender=store.sender,
    )


def _queued_reply(store: Store, waiter: QueueEntry) -> ops.Blocked | ops.Queued:
    """Return the initial reply for a new waiter: `Blocked`, or `Queued` if it does not block."""
    if waiter.ticket:
        return ops.Blocked(waiter.ticket)
    position = max(store.queues.position(name, waiter) for name in waiter.names)
    return ops.Queued(position, _estimated_wait_ms(store, waiter))


def _estimated_wait_ms(store: Store, waiter: QueueEntry) -> int:
    """Estimate the wait from mean hold times, as the maximum over the waiter's locks."""
    waits: list[int] = []
    for name in waiter.names:
        lock = store.locks.get(name)
        assert lock is not None, "lock has a queue but is missing from the table"
        ahead = store.queues.position(name, waiter)
        waits.append(store.hold_times.expected_wait_ms(name, lock, ahead, store.clock_ms))
    return max(waits)


def _acquire_while_queued(
    store: Store, waiter: QueueEntry, operation: Acquisition, index: int
) -> ops.Answer:
    """Handle an acquire by an owner that is already in the queue.

    A waiting acquire takes over the existing waiter. A non-waiting acquire leaves it unchanged.
    """
    options = operation.options or NO_OPTIONS
    if names_of(operation) != waiter.names:
        return ops.Rejected("the owner waits for this lock already, together with other locks")
    if not _may_queue(options):
        store.totals.refusals += 1
        return held_reply(store, waiter.names, waiter.options, waiter)
    if _modes_differ(options, waiter.options):
        return ops.Rejected("the owner waits for this lock already, in another mode")
    copy_clients: tuple[ops.ClientId, ...] = (
        () if store.legacy.ties_one_connection else ties.inherited_clients(waiter, options)
    )
    if ties.exceeds_limit(copy_clients, mode_of(options), options):
        return ties.TOO_MANY_TIES
    # The original index and priority keep the waiter's position in the queue.
    newer = replace(
        _new_waiter(store, waiter.names, operation, index),
        index=waiter.index,
        metadata=operation.metadata or waiter.metadata,
        options=replace(options, priority=waiter.options.priority),
        enqueued_at=waiter.enqueued_at,
        copy_clients=copy_clients,
    )
    store.replace_waiter(waiter, newer)
    unblock_superseded(store, waiter, newer, index)
    # Only blocked waiters have edges in the wait-for graph. If this one was blocked before, none is new.
    if not waiter.ticket and (cycle := deadlocks.find_cycle(store, newer)) is not None:
        reject_waiter(store, newer, b"deadlock", index)
        return ops.Deadlock(cycle)
    answer = _queued_reply(store, newer)
    if newer.options.limit > waiter.options.limit:  # a slot may be free now
        promote(store, newer.names, index, store.clock_ms + 1)
    return answer


def _modes_differ(options: ops.AcquireOptions, others: ops.AcquireOptions) -> bool:
    """Return whether two sets of options request different kinds of hold. With SLOT, LIMIT may differ."""
    if mode_of(options) is not mode_of(others) or options.wants_slot is not others.wants_slot:
        return True
    if options.wants_slot or not options.limit:
        return False
    return (options.limit, options.permits) != (others.limit, others.permits)


def unblock_superseded(store: Store, waiter: QueueEntry, newer: QueueEntry, index: int) -> None:
    """Unblock the command that was blocked on `waiter`, because a newer command has taken over the waiter.

    Commands with the same REQUEST ID are the same attempt: either the client has reconnected, or the newer
    command is a delayed duplicate from its old connection. A client that is still blocked is told to retry.
    """
    if waiter.request and waiter.request == newer.request:
        store.unblock_with(waiter, ops.Unblocked("disconnected"))
        return
    outcome = ops.Unblocked("replaced")
    store.unblock_with(waiter, outcome)
    cache_reply(store, waiter, outcome, index)


# --- operations on waiters ------------------------------------------------------------------------


def cancel(store: Store, operation: ops.Cancel, index: int) -> ops.Cancelled | ops.NotWaiting:
    """Apply LOCK.CANCEL: remove the owner's waiter from all of its queues."""
    waiter = expire_and_find_waiter(store, (operation.name,), operation.owner, index)
    if waiter is None:
        return ops.NotWaiting(operation.name)
    unqueue_and_promote(store, waiter, "cancelled", index)
    return ops.Cancelled(1)


def unblock(store: Store, operation: ops.Unblock, index: int) -> ops.Cancelled:
    """Apply CLIENT UNBLOCK: end the lock wait that a connection is blocked on."""
    for waiter_index in store.queues.by_client.sorted_members(operation.client):
        waiter = store.queues.entries[waiter_index]
        if not waiter.ticket:
            continue
        if operation.error:
            unqueue_and_promote(store, waiter, "unblocked", index)
        else:
            time_out(store, waiter, index)
            promote(store, waiter.names, index, store.clock_ms + 1)
        return ops.Cancelled(1)
    return ops.Cancelled(0)
