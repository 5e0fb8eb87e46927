"""Ending waits, and handing a lock over to the next waiter.

Pure. Each waiter ends exactly once: it is granted, timed out, canceled, unblocked or disconnected, or the
command that takes it over is rejected. Each command that was answered `Blocked` gets exactly one `Ended`: its
waiter's outcome, or `Unblocked` if the waiter continues without that command. The reply to a REQUEST ID is
cached once it is final.

The cost of a handover is independent of the queue length, because `promote` inspects only the head.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from resplock.operations import (
    Answer,
    HeldAtHolderLimit,
    TimedOut,
    TimedOutAtHolderLimit,
    Unblocked,
)
from resplock.state.grants import can_be_granted, grant, obstacle
from resplock.state.ledger import Ledger
from resplock.state.records import Place
from resplock.types import LockName


def promote(ledger: Ledger, names: Iterable[LockName], index: int, before_ms: int) -> bytes | None:
    """Grant these locks to as many waiters as fit, in queue order. Return the first new owner, or None.

    Call this whenever a hold, a lock-delay or the waiter at the head of a queue has ended.

    before_ms: waiters with an earlier deadline have timed out. They may still be queued, because timeouts are
    processed in order and limited per entry.
    """
    first: bytes | None = None
    pending = deque(names)
    while pending:
        name = pending.popleft()
        while (place := ledger.queues.front(name)) is not None:
            if place.ends_ms < before_ms:
                end_by_time(ledger, place, index)
                pending.extend(place.names)
            elif can_be_granted(ledger, place):
                hand_over(ledger, place, index)
                first = place.owner if first is None else first
            else:
                break
    return first


def hand_over(ledger: Ledger, place: Place, index: int) -> None:
    """End a wait by granting its locks. If a command was blocked on it, the hold starts unconfirmed."""
    ledger.remove_place(place)
    granted = grant(ledger, place.names, place, index, ticket=place.ticket, claim_ms=place.grace_ms)
    _finish(ledger, place, granted, index)


def end_by_time(ledger: Ledger, place: Place, index: int) -> None:
    """End a wait whose timeout or grace period has expired. The caller must promote the next waiter."""
    if place.has_lost_its_client:
        end_place(ledger, place, Unblocked("disconnected"), b"disconnected", index)
    else:
        time_out(ledger, place, index)


def time_out(ledger: Ledger, place: Place, index: int) -> None:
    """End a wait as timed out. The caller must promote the next waiter."""
    held = obstacle(ledger, place.names, place.options, place)
    waiters = held.waiters - 1
    outcome: TimedOut
    if isinstance(held, HeldAtHolderLimit):
        outcome = TimedOutAtHolderLimit(
            held.owner, held.version, held.ttl_ms, waiters, held.advice, held.max_holders
        )
    else:
        outcome = TimedOut(held.owner, held.version, held.ttl_ms, waiters, held.advice)
    end_place(ledger, place, outcome, b"timeout", index)


def leave(ledger: Ledger, place: Place, reason: str, index: int) -> None:
    """End a wait as `Unblocked` with this reason, and promote the next waiter."""
    unqueue(ledger, place, reason, index)
    promote(ledger, place.names, index, ledger.clock_ms + 1)


def unqueue(ledger: Ledger, place: Place, reason: str, index: int) -> None:
    """End a wait as `Unblocked` with this reason. The caller must promote the next waiter."""
    end_place(ledger, place, Unblocked(reason), reason.encode(), index)


def refuse(ledger: Ledger, place: Place, reason: bytes, index: int) -> None:
    """Remove a waiter whose new command is rejected, and promote the next waiter.

    No `Ended` is recorded, because the caller returns the rejection as the command's reply.
    """
    _withdraw(ledger, place, reason)
    promote(ledger, place.names, index, ledger.clock_ms + 1)


def end_place(ledger: Ledger, place: Place, outcome: Answer, reason: bytes, index: int) -> None:
    _withdraw(ledger, place, reason)
    _finish(ledger, place, outcome, index)


def _withdraw(ledger: Ledger, place: Place, reason: bytes) -> None:
    ledger.remove_place(place)
    for name in place.names:
        ledger.add_event("cancelled", name, place.owner, 0, reason)


def _finish(ledger: Ledger, place: Place, outcome: Answer, index: int) -> None:
    """Reply to the command that is blocked on a waiter, and cache the reply for its REQUEST ID."""
    ledger.end_ticket(place, outcome)
    if outcome != _GIVEN_UP:
        remember(ledger, place, outcome, index)


_GIVEN_UP = Unblocked("disconnected")
"""An outcome that no client receives. It is not cached, so that the same REQUEST ID can wait again."""


def remember(ledger: Ledger, place: Place, outcome: Answer, index: int) -> None:
    """Cache the reply for the waiter's REQUEST ID, unless a reply is already cached."""
    if place.request and ledger.requests.get(place.owner, place.request) is None:
        ledger.requests.remember(
            place.owner,
            place.request,
            place.names,
            outcome,
            index=index,
            stamp_ms=ledger.clock_ms,
        )
