"""Handing over: how places end, and the grant to the next waiter.

Pure. Each place has exactly one end: granted, timed out, cancelled, unblocked, disconnected, or refused to
the command that took it over. Each command that was answered `Blocked` has exactly one `Ended`: that of its
place, or `Unblocked` if the place goes on without it. The answer to a REQUEST is remembered once it is final.

A handover costs the same however long the queue is, because `promote` looks only at its front.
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
    """Grant these locks to the waiters in front, as far as there is room.

    Return the first new owner, or None. Called whenever a hold, a delay or the place in front has ended.

    before_ms: places that end before this moment have timed out. They may still be there, because timed ends
    are carried out in order and limited per entry.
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
    """End a wait with a grant. Only a place with a ticket has a client: see `HoldTerms`."""
    ledger.remove_place(place)
    granted = grant(ledger, place.names, place, index, ticket=place.ticket, claim_ms=place.grace_ms)
    _finish(ledger, place, granted, index)


def end_by_time(ledger: Ledger, place: Place, index: int) -> None:
    """End a place that has timed out, or whose client did not come back.

    The next waiter is not served yet.
    """
    if place.has_lost_its_client:
        end_place(ledger, place, Unblocked("disconnected"), b"disconnected", index)
    else:
        time_out(ledger, place, index)


def time_out(ledger: Ledger, place: Place, index: int) -> None:
    """End a place as timed out. The next waiter is not served yet."""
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
    """Give up a place for this reason, and serve the next waiter."""
    unqueue(ledger, place, reason, index)
    promote(ledger, place.names, index, ledger.clock_ms + 1)


def unqueue(ledger: Ledger, place: Place, reason: str, index: int) -> None:
    """Give up a place for this reason. The next waiter is not served yet."""
    end_place(ledger, place, Unblocked(reason), reason.encode(), index)


def refuse(ledger: Ledger, place: Place, reason: bytes, index: int) -> None:
    """Remove a place whose new command is refused: that is its answer. The next waiter is served."""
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
    """Answer the command that is blocked for a place, and remember the answer."""
    ledger.end_ticket(place, outcome)
    if outcome != _GIVEN_UP:
        remember(ledger, place, outcome, index)


_GIVEN_UP = Unblocked("disconnected")
"""An end that no client was told of. It is not remembered, so that the same REQUEST can wait again."""


def remember(ledger: Ledger, place: Place, outcome: Answer, index: int) -> None:
    """Remember the answer to the place's REQUEST, unless it has one."""
    if place.request and ledger.requests.get(place.owner, place.request) is None:
        ledger.requests.remember(
            place.owner,
            place.request,
            place.names,
            outcome,
            index=index,
            stamp_ms=ledger.clock_ms,
        )
