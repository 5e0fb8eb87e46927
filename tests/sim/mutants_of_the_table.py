"""Planted bugs of the lock table: see `tests.sim.mutants`.

The naive model notices them: it says after every entry what should have come of it.
"""

from __future__ import annotations

import sys
from typing import Any

import pytest
from msgspec.structs import replace

from resplock import limits
from resplock.operations import Blocked, Granted
from resplock.state import (
    acquire,
    deadlocks,
    disconnects,
    grants,
    handover,
    queues,
    releases,
    snapshots,
    table,
)
from resplock.state.ledger import Ledger
from resplock.state.records import Hold
from tests.sim.planting import LINES, Patch, mutant_in
from tests.sim.world import MS

DISTURBED = LINES | {
    "disturbs": 0.8,
    "requests": 0.8,
    "snapshot_entries": 20,
    "faults": {"kill": 1500 * MS},
}
"""A world in which clients go, come back, and ask again."""
SEVERAL = LINES | {"several": 0.5, "delays": 0.5, "disturbs": 0.5}


def put(patch: Patch, original: Any, changed: Any) -> None:
    """Put a function in the place of another wherever it was imported."""
    for name, module in sorted(sys.modules.items()):
        if name.startswith("resplock.state"):
            for attribute, value in list(vars(module).items()):
                if value is original:
                    patch.setattr(module, attribute, changed)


def without_promotion(patch: Patch, module: Any, function: str) -> None:
    """The function serves nobody."""
    original = getattr(module, function)
    promote = handover.promote

    def changed(*arguments: Any) -> Any:
        with pytest.MonkeyPatch.context() as inner:
            put(inner, promote, lambda ledger, names, index, before_ms: None)
            return original(*arguments)

    put(patch, original, changed)


# --- holds ----------------------------------------------------------------------------------------


@mutant_in(**LINES)
def holds_expire_a_millisecond_early(patch: Patch) -> None:
    """I8: a hold ends before its time is over."""
    original = Ledger.deadline_of

    def deadline_of(self, name):
        return original(self, name) - 1

    patch.setattr(Ledger, "deadline_of", deadline_of)
    expire = releases.end_overdue
    put(patch, expire, lambda ledger, name, ms, index: expire(ledger, name, ms + 1, index))


@mutant_in(**LINES)
def a_hold_that_is_unclaimed_counts_as_expired(patch: Patch) -> None:
    """It is told that a grant has expired that nobody came back for."""
    patch.setattr(Hold, "ends_ms", property(lambda self: self.deadline_ms))


@mutant_in(**LINES)
def version_is_the_index_alone(patch: Patch) -> None:
    """I2: two grants that one entry makes have the same version."""
    patch.setattr(Ledger, "next_version", lambda self, index: index)


@mutant_in(**LINES)
def every_ask_of_the_holder_counts(patch: Patch) -> None:
    """An exclusive hold is acquired twice, and one release does not end it."""
    original = grants.renewed_terms

    def renewed_terms(terms, options, *, counts):
        return original(terms, replace(options, reentrant=True), counts=counts)

    patch.setattr(grants, "renewed_terms", renewed_terms)


@mutant_in(**DISTURBED)
def asking_again_does_not_move_the_tie(patch: Patch) -> None:
    """ONCLOSE of the later command is ignored."""
    original = grants.renewed_terms

    def renewed_terms(terms, options, *, counts):
        return original(terms, replace(options, on_close=False), counts=counts)

    patch.setattr(grants, "renewed_terms", renewed_terms)


@mutant_in(**LINES)
def a_different_limit_is_accepted(patch: Patch) -> None:
    """I1: two clients take one semaphore for two of different sizes."""
    original = grants.contradiction

    def contradiction(lock, hold, options):
        if lock is not None and options.limit and lock.limit:
            options = replace(options, limit=lock.limit)
        return original(lock, hold, options)

    put(patch, original, contradiction)


@mutant_in(**LINES)
def another_mode_is_accepted_of_the_owner(patch: Patch) -> None:
    """I1: a reader asks to write, and is told that it may."""
    put(patch, grants.contradiction, lambda lock, hold, options: None)


@mutant_in(**DISTURBED)
def terms_are_lost_in_snapshots(patch: Patch) -> None:
    """Pitfall 23: a hold that came with it has no ONCLOSE and no DELAY."""
    original = snapshots.sharing

    def sharing(lock, shared):
        kept = original(lock, shared)
        return replace(kept, holds=tuple(replace(hold, terms=None) for hold in kept.holds))

    patch.setattr(snapshots, "sharing", sharing)


# --- the order of grants --------------------------------------------------------------------------


@mutant_in(**LINES)
def a_try_passes_those_who_wait(patch: Patch) -> None:
    """I6: a lock that is free for a moment goes to a try."""

    def is_free_for(ledger, name, options):
        lock = ledger.locks.get(name)
        if lock is None:
            return True
        return not lock.delayed_until_ms and grants.fits(lock, options)

    put(patch, grants.is_free_for, is_free_for)


@mutant_in(**LINES)
def a_newcomer_passes_its_equals(patch: Patch) -> None:
    """I6: equal priority counts as a higher one."""
    original = grants.is_free_for

    def is_free_for(ledger, name, options):
        return original(ledger, name, replace(options, priority=options.priority + 1))

    put(patch, original, is_free_for)


@mutant_in(**DISTURBED)
def a_second_ask_goes_to_the_end(patch: Patch) -> None:
    """I6: who asks again has waited for nothing."""

    def replaced(self, old, new):
        self.remove(old)
        self.add(replace(new, index=max(new.ticket, new.index)))

    patch.setattr(queues.Queues, "replace", replaced)


@mutant_in(**LINES)
def a_release_serves_nobody(patch: Patch) -> None:
    """I4: the lock is free, and its queue waits on."""
    without_promotion(patch, releases, "release")


@mutant_in(**LINES)
def an_expiry_serves_nobody(patch: Patch) -> None:
    """I4: the same when a hold ends by time."""
    without_promotion(patch, releases, "end_next")


@mutant_in(**LINES)
def a_break_serves_nobody(patch: Patch) -> None:
    """I4: the same when an operator ends a hold."""
    without_promotion(patch, releases, "break_lock")


@mutant_in(**SEVERAL, is_former=True)
def waiters_are_served_during_a_delay(patch: Patch) -> None:
    """DELAY keeps out tries, and nobody who waits. From 0.4.0 on it is a hold of its own."""

    def is_up(ledger, place):
        return all(
            grants.fits(ledger.locks.get(name), place.options)
            and ledger.queues.front(name) is place
            for name in place.names
        )

    put(patch, grants.can_be_granted, is_up)


# --- ends of waits --------------------------------------------------------------------------------


@mutant_in(**LINES)
def waits_never_run_out(patch: Patch) -> None:
    """I5: WAIT means for ever."""
    patch.setattr(queues.Queues, "ends_ms", lambda self, index: 0)


@mutant_in(**DISTURBED)
def a_second_ask_keeps_the_old_deadline(patch: Patch) -> None:
    """The WAIT of the later command is ignored."""
    original = queues.Queues.replace

    def replaced(self, old, new):
        original(self, old, replace(new, deadline_ms=old.deadline_ms))

    patch.setattr(queues.Queues, "replace", replaced)


@mutant_in(**LINES)
def a_granted_place_has_no_end(patch: Patch) -> None:
    """I5: a client is never told of its grant."""
    original = Ledger.end_ticket

    def end_ticket(self, place, outcome):
        if not isinstance(outcome, Granted):
            original(self, place, outcome)

    patch.setattr(Ledger, "end_ticket", end_ticket)


@mutant_in(**DISTURBED)
def a_blocked_answer_is_remembered_as_final(patch: Patch) -> None:
    """I9: a repeated REQUEST is told that it waits, which it does no more."""
    patch.setattr(table, "NOT_FINAL", tuple(set(table.NOT_FINAL) - {Blocked}))


@mutant_in(**DISTURBED)
def unblocking_with_an_error_looks_like_a_timeout(patch: Patch) -> None:
    """CLIENT UNBLOCK ERROR: the client is told that its time was up."""
    original = acquire.unblock

    def unblock(ledger, operation, index):
        return original(ledger, replace(operation, error=False), index)

    patch.setattr(acquire, "unblock", unblock)


# --- clients that have gone -----------------------------------------------------------------------


@mutant_in(**LINES)
def a_disconnected_waiter_stays(patch: Patch) -> None:
    """I5: a place without a client is granted the lock."""
    patch.setattr(disconnects, "lose_client", lambda ledger, place, index: None)


@mutant_in(**LINES)
def a_disconnected_waiter_with_a_request_loses_its_place(patch: Patch) -> None:
    """Who comes back with its REQUEST begins at the end of the queue."""

    def part(ledger, place, index):
        handover.leave(ledger, place, "disconnected", index)

    patch.setattr(disconnects, "lose_client", part)


@mutant_in(**DISTURBED)
def the_grace_counts_from_the_grant(patch: Patch) -> None:
    """The longer somebody who has gone waits, the longer it then keeps the lock from the others."""
    original = handover.hand_over

    def hand_over(ledger, place, index):
        if place.grace_ms:
            later = replace(place, grace_ms=ledger.clock_ms + limits.WAITER_GRACE_MS)
            ledger.queues.replace(place, later)
            place = later
        original(ledger, place, index)

    patch.setattr(handover, "hand_over", hand_over)


@mutant_in(**DISTURBED)
def a_node_that_is_back_loses_its_new_clients(patch: Patch) -> None:
    """The end of a former process ends what the present one holds."""
    original = disconnects.node_gone

    def node_gone(ledger, operation, index):
        original(ledger, replace(operation, incarnation=0), index)

    patch.setattr(disconnects, "node_gone", node_gone)


# --- several locks at once, and deadlocks ---------------------------------------------------------


@mutant_in(**SEVERAL)
def several_locks_get_several_versions(patch: Patch) -> None:
    """MACQUIRE answers with one version, which only the last lock has."""
    original = grants.grant

    def grant(ledger, names, operation, index, **others):
        outcomes = [original(ledger, [name], operation, index, **others) for name in names]
        return outcomes[0]

    put(patch, original, grant)


@mutant_in(**SEVERAL)
def a_place_in_several_queues_blocks_only_one(patch: Patch) -> None:
    """I6: newcomers pass who waits for several locks."""
    original = queues.Queues.front

    def front(self, name):
        place = original(self, name)
        if place is None or place.names[0] == name:
            return place
        return next((each for each in self.waiters(name) if each.names[0] == name), place)

    patch.setattr(queues.Queues, "front", front)


@mutant_in(**SEVERAL)
def waiting_for_a_semaphore_counts_as_a_deadlock(patch: Patch) -> None:
    """A wait is refused that would end."""
    original = deadlocks.waits_for

    def waits_for(ledger, owner):
        yield from original(ledger, owner)
        for index in ledger.queues.by_owner.members_of(owner):
            for name in ledger.queues.places[index].names:
                for hold in ledger.locks.get(name).holds:
                    yield name, hold.owner

    patch.setattr(deadlocks, "waits_for", waits_for)


# --- events ---------------------------------------------------------------------------------------


@mutant_in(**LINES)
def who_is_served_is_not_told_of(patch: Patch) -> None:
    """Subscribers miss grants that end a wait."""
    original = Ledger.add_event

    def tell(self, kind, name, owner, version, reason=b""):
        if kind != "acquired" or not self.ended:
            original(self, kind, name, owner, version, reason)

    patch.setattr(Ledger, "add_event", tell)


@mutant_in(**LINES)
def events_give_the_wrong_reason(patch: Patch) -> None:
    """Subscribers are told that every hold has expired."""
    original = Ledger.add_event

    def tell(self, kind, name, owner, version, reason=b""):
        original(self, kind, name, owner, version, reason and b"timeout")

    patch.setattr(Ledger, "add_event", tell)
