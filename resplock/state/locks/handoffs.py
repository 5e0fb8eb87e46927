"""Ending waits, and handing a lock over to the next waiter.

Pure. Each waiter ends exactly once: it is granted, timed out, canceled, unblocked or disconnected, or the
command that takes it over is rejected. Each command that was answered `Blocked` gets exactly one `WaitEnded`:
its waiter's outcome, or `Unblocked` if the waiter continues without that command. The reply to a REQUEST ID
is cached once it is final.

A script, a transaction or a Redis command with several keys defers its handoffs until it ends. Otherwise, it
could overwrite or delete a grant on a key that it has just seen free.

The cost of a handoff is independent of the queue length, because `promote` inspects only the head.

The last argument of `promote` is an exclusive bound, so `clock_ms + 1` first times out every waiter whose
deadline is now or earlier.
"""

from collections import deque
from collections.abc import Generator, Iterable

from resplock.operations import (
    Answer,
    Granted,
    HeldAtHolderLimit,
    TimedOut,
    TimedOutAtHolderLimit,
    Unblocked,
)
from resplock.state.components.records import QueueEntry
from resplock.state.locks.grants import can_be_granted, grant, held_reply
from resplock.state.store import Store
from resplock.types import LockName


def promote(store: Store, names: Iterable[LockName], index: int, before_ms: int) -> bytes | None:
    """Grant these locks to as many waiters as fit, in queue order. Return the first new owner, or None.

    Call this whenever a hold, a lock-delay or the waiter at the head of a queue has ended.

    before_ms: waiters with an earlier deadline have timed out. They may still be queued, because timeouts are
    processed in order and limited per entry.
    """
    if store.deferred_handoffs is not None:
        store.deferred_handoffs.extend(names)
        return None
    queued = [name for name in names if store.queues.count(name)]
    if not queued:
        return None
    first: bytes | None = None
    pending = deque(queued)
    while pending:
        owner = _promote_next(store, pending, index, before_ms)
        first = owner if first is None else first
    return first


def _promote_next(
    store: Store, pending: deque[LockName], index: int, before_ms: int
) -> bytes | None:
    """Implement `promote` for the first pending lock."""
    first: bytes | None = None
    name = pending.popleft()
    while (waiter := store.queues.front(name)) is not None:
        if waiter.ends_ms < before_ms:
            expire_waiter(store, waiter, index)
            pending.extend(waiter.names)  # its other queues may have a new head too
        elif can_be_granted(store, waiter):
            hand_over(store, waiter, index)
            first = waiter.owner if first is None else first
        else:
            break
    return first


def promote_deferred(store: Store, index: int) -> Generator[None]:
    """Stop deferring handoffs, and perform those that were deferred, in pieces."""
    pending = deque(store.deferred_handoffs or ())
    store.deferred_handoffs = None
    while pending:
        _promote_next(store, pending, index, store.clock_ms + 1)
        if store.should_yield():
            yield


def hand_over(store: Store, waiter: QueueEntry, index: int) -> None:
    """End a wait by granting its locks. If a command was blocked on it, the hold starts unconfirmed."""
    store.remove_waiter(waiter, "granted")
    granted = grant(
        store,
        waiter.names,
        waiter,
        index,
        ticket=waiter.ticket,
        # If the client has disconnected, the owner must claim the hold within the rest of its grace period.
        claim_deadline_ms=waiter.grace_deadline_ms,
    )
    _complete_wait(store, waiter, granted, index)


def expire_waiter(store: Store, waiter: QueueEntry, index: int) -> None:
    """End a wait whose timeout or grace period has expired. The caller must promote the next waiter."""
    if waiter.ends_by_disconnect:
        end_wait(store, waiter, Unblocked("disconnected"), b"disconnected", index)
    else:
        time_out(store, waiter, index)


def time_out(store: Store, waiter: QueueEntry, index: int) -> None:
    """End a wait as timed out. The caller must promote the next waiter."""
    held = held_reply(store, waiter.names, waiter.options, waiter)
    waiters = held.waiters - 1  # without this waiter, which is still queued
    outcome: TimedOut
    if isinstance(held, HeldAtHolderLimit):
        outcome = TimedOutAtHolderLimit(
            held.owner, held.version, held.ttl_ms, waiters, held.advice, held.max_holders
        )
    else:
        outcome = TimedOut(held.owner, held.version, held.ttl_ms, waiters, held.advice)
    end_wait(store, waiter, outcome, b"timeout", index)


def unqueue_and_promote(store: Store, waiter: QueueEntry, reason: str, index: int) -> None:
    """End a wait as `Unblocked` with this reason, and promote the next waiter."""
    unqueue(store, waiter, reason, index)
    promote(store, waiter.names, index, store.clock_ms + 1)


def unqueue(store: Store, waiter: QueueEntry, reason: str, index: int) -> None:
    """End a wait as `Unblocked` with this reason. The caller must promote the next waiter."""
    end_wait(store, waiter, Unblocked(reason), reason.encode(), index)


def reject_waiter(store: Store, waiter: QueueEntry, reason: bytes, index: int) -> None:
    """Remove a waiter whose new command is rejected, and promote the next waiter.

    No `WaitEnded` is recorded, because the caller returns the rejection as the command's reply.
    """
    _remove_from_queues(store, waiter, reason)
    promote(store, waiter.names, index, store.clock_ms + 1)


def end_wait(store: Store, waiter: QueueEntry, outcome: Answer, reason: bytes, index: int) -> None:
    """Remove a waiter and reply with `outcome`. reason: the reason in its `cancelled` event."""
    _remove_from_queues(store, waiter, reason)
    _complete_wait(store, waiter, outcome, index)


def _remove_from_queues(store: Store, waiter: QueueEntry, reason: bytes) -> None:
    store.remove_waiter(waiter, reason.decode())
    for name in waiter.names:
        store.add_event("cancelled", name, waiter.owner, 0, reason)


def _complete_wait(store: Store, waiter: QueueEntry, outcome: Answer, index: int) -> None:
    """Reply to the command that is blocked on a waiter, and cache the reply for its REQUEST ID."""
    store.unblock_with(waiter, outcome)
    if outcome != _DISCONNECTED:
        cache_reply(store, waiter, outcome, index)


_DISCONNECTED = Unblocked("disconnected")
"""An outcome that no client receives. It is not cached, so that the same REQUEST ID can wait again."""


def cache_reply(store: Store, waiter: QueueEntry, outcome: Answer, index: int) -> None:
    """Cache the reply for the waiter's REQUEST ID, unless a reply is already cached."""
    if waiter.request and store.reply_cache.get(waiter.owner, waiter.request, waiter.names) is None:
        store.reply_cache.add(
            waiter.owner,
            waiter.request,
            waiter.names,
            outcome,
            index=index,
            timestamp_ms=store.clock_ms,
            connection=store.connection_of(waiter.sender),
            is_revocable=not store.legacy.grants_are_irrevocable and isinstance(outcome, Granted),
        )
