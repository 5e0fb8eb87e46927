"""Mutants of the lock table. See `tests.simulation.sim.mutants`.

The reference model detects them, because it predicts the result of every entry.
"""

import sys
from typing import Any

import pytest
from msgspec.structs import replace

from resplock import limits
from resplock.operations import Blocked, Granted
from resplock.state.components import queues
from resplock.state.components.records import Hold
from resplock.state.locks import (
    acquire,
    deadlocks,
    disconnects,
    grants,
    handoffs,
    releases,
    requests,
    ties,
)
from resplock.state.snapshots import codec
from resplock.state.store import Store
from tests.simulation.sim.environment.world import MS
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with
from tests.simulation.sim.scenarios import QUEUES

INTERRUPTED_WAITS = QUEUES | {
    "disturbs": 0.8,
    "requests": 0.8,
    "snapshot_entries": 20,
    "faults": {"kill": 1500 * MS},
}
"""Knobs for a run in which clients disconnect, reconnect and retry."""
MULTI_LOCK = QUEUES | {"several": 0.5, "delays": 0.5, "disturbs": 0.5}


def patch_everywhere(patch: Patch, original: Any, changed: Any) -> None:
    """Replace a function in every module that has imported it."""
    for name, module in sorted(sys.modules.items()):
        if name.startswith("resplock.state"):
            for attribute, value in list(vars(module).items()):
                if value is original:
                    patch.setattr(module, attribute, changed)


def without_promotion(patch: Patch, module: Any, function: str) -> None:
    """Patch a function so that it promotes no waiters."""
    original = getattr(module, function)
    promote = handoffs.promote

    def changed(*arguments: Any) -> Any:
        with pytest.MonkeyPatch.context() as inner:
            patch_everywhere(inner, promote, lambda store, names, index, before_ms: None)
            return original(*arguments)

    patch_everywhere(patch, original, changed)


# --- holds ----------------------------------------------------------------------------------------


@mutant_with(**QUEUES)
def holds_expire_one_millisecond_early(patch: Patch) -> None:
    """I8: a hold expires before its deadline."""
    original = Store.deadline_of

    def deadline_of(self, name):
        return original(self, name) - 1

    patch.setattr(Store, "deadline_of", deadline_of)
    expire = releases.expire_until
    patch_everywhere(
        patch, expire, lambda store, name, ms, index: expire(store, name, ms + 1, index)
    )


@detected_by(
    "unit/state/locks/test_unclaimed_grants.py",
    "test_commands_compare_and_keep_the_reported_expiry",
)
def unclaimed_grant_is_reported_as_expired(patch: Patch) -> None:
    """An unclaimed grant is reported as expired instead of released."""
    patch.setattr(Hold, "ends_ms", property(lambda self: self.deadline_ms))


@mutant_with(**QUEUES)
def grants_in_one_entry_share_fencing_token(patch: Patch) -> None:
    """I2: two grants in one entry get the same fencing token."""
    patch.setattr(Store, "next_version", lambda self, index: index)


@mutant_with(**QUEUES)
def exclusive_hold_counts_repeated_acquires(patch: Patch) -> None:
    """Repeated acquires of an exclusive hold are counted, so one release does not end it."""
    original = grants.renewed_terms

    def renewed_terms(terms, options, *, counts_reentry):
        return original(terms, replace(options, reentrant=True), counts_reentry=counts_reentry)

    patch.setattr(grants, "renewed_terms", renewed_terms)


@mutant_with(**INTERRUPTED_WAITS)
def repeated_acquire_ignores_onclose(patch: Patch) -> None:
    """The ONCLOSE option of a repeated acquire is ignored."""
    original = grants.renewed_terms

    def renewed_terms(terms, options, *, counts_reentry):
        return original(terms, replace(options, on_close=False), counts_reentry=counts_reentry)

    patch.setattr(grants, "renewed_terms", renewed_terms)
    patch.setattr(ties, "moved", lambda terms, client: terms)


@mutant_with(**QUEUES | {"kinds": ("semaphore",), "keys": 2})
def semaphore_accepts_conflicting_limit(patch: Patch) -> None:
    """I1: two clients use one semaphore with different limits."""
    original = grants.conflicting_options_error

    def contradiction(lock, hold, options):
        if lock is not None and options.limit and lock.limit:
            options = replace(options, limit=lock.limit)
        return original(lock, hold, options)

    patch_everywhere(patch, original, contradiction)


@mutant_with(**QUEUES)
def reader_is_granted_exclusive_access(patch: Patch) -> None:
    """I1: conflicting options are not rejected, so a reader that requests exclusive access is granted it."""
    patch_everywhere(patch, grants.conflicting_options_error, lambda lock, hold, options: None)


@mutant_with(**INTERRUPTED_WAITS)
def snapshot_loses_hold_terms(patch: Patch) -> None:
    """Pitfall 23: a hold that was restored from a snapshot loses its terms, such as ONCLOSE and DELAY."""
    original = codec.intern_lock

    def sharing(lock, shared):
        kept = original(lock, shared)
        return replace(kept, holds=tuple(replace(hold, terms=None) for hold in kept.holds))

    patch.setattr(codec, "intern_lock", sharing)


# --- the order of grants --------------------------------------------------------------------------


@mutant_with(**QUEUES)
def try_overtakes_waiters(patch: Patch) -> None:
    """I6: a try overtakes the queue of a lock that is briefly free."""

    def is_free_for(store, name, options):
        lock = store.locks.get(name)
        if lock is None:
            return True
        return not lock.delayed_until_ms and grants.fits(lock, options)

    patch_everywhere(patch, grants.is_free_for, is_free_for)


@mutant_with(**QUEUES)
def new_request_overtakes_equal_priority_waiters(patch: Patch) -> None:
    """I6: a new request overtakes waiters of equal priority."""
    original = grants.is_free_for

    def is_free_for(store, name, options):
        return original(store, name, replace(options, priority=options.priority + 1))

    patch_everywhere(patch, original, is_free_for)


@mutant_with(**INTERRUPTED_WAITS)
def retried_wait_loses_queue_position(patch: Patch) -> None:
    """I6: a waiter that retries loses its queue position."""

    def replaced(self, old, new):
        self.remove(old)
        self.add(replace(new, index=max(new.ticket, new.index)))

    patch.setattr(queues.WaitQueues, "replace", replaced)


@mutant_with(**QUEUES)
def release_promotes_no_waiter(patch: Patch) -> None:
    """I4: a release frees the lock, but promotes no waiter."""
    without_promotion(patch, releases, "release")


@mutant_with(**QUEUES)
def expiry_promotes_no_waiter(patch: Patch) -> None:
    """I4: an expiry frees the lock, but promotes no waiter."""
    without_promotion(patch, releases, "expire_next")


@mutant_with(**QUEUES)
def break_promotes_no_waiter(patch: Patch) -> None:
    """I4: LOCK.BREAK frees the lock, but promotes no waiter."""
    without_promotion(patch, releases, "break_lock")


# --- ends of waits --------------------------------------------------------------------------------


@mutant_with(**QUEUES)
def waits_never_time_out(patch: Patch) -> None:
    """I5: waits never time out."""
    patch.setattr(queues.WaitQueues, "ends_ms", lambda self, index: 0)


@mutant_with(**INTERRUPTED_WAITS)
def retried_wait_keeps_old_deadline(patch: Patch) -> None:
    """The WAIT option of a retry is ignored."""
    original = queues.WaitQueues.replace

    def replaced(self, old, new):
        original(self, old, replace(new, deadline_ms=old.deadline_ms))

    patch.setattr(queues.WaitQueues, "replace", replaced)


@mutant_with(**QUEUES)
def granted_waiter_is_not_notified(patch: Patch) -> None:
    """I5: a waiter is never notified of its grant."""
    original = Store.unblock_with

    def end_ticket(self, waiter, outcome):
        if not isinstance(outcome, Granted):
            original(self, waiter, outcome)

    patch.setattr(Store, "unblock_with", end_ticket)


@mutant_with(**INTERRUPTED_WAITS)
def blocked_result_is_cached_as_final(patch: Patch) -> None:
    """I9: a repeated REQUEST is reported as blocked after its wait has ended."""
    patch.setattr(requests, "NOT_FINAL", tuple(set(requests.NOT_FINAL) - {Blocked}))


@mutant_with(**INTERRUPTED_WAITS)
def unblock_error_is_reported_as_timeout(patch: Patch) -> None:
    """CLIENT UNBLOCK ERROR is reported to the client as a timeout."""
    original = acquire.unblock

    def unblock(store, operation, index):
        return original(store, replace(operation, error=False), index)

    patch.setattr(acquire, "unblock", unblock)


# --- disconnected clients -------------------------------------------------------------------------


@mutant_with(**QUEUES)
def disconnected_waiter_stays_queued(patch: Patch) -> None:
    """I5: a disconnected waiter is granted the lock."""
    patch.setattr(disconnects, "detach_waiter", lambda store, waiter, index: None)


@mutant_with(**QUEUES)
def disconnected_waiter_with_request_loses_position(patch: Patch) -> None:
    """A waiter that reconnects with its REQUEST goes to the end of the queue."""

    def part(store, waiter, index):
        handoffs.unqueue_and_promote(store, waiter, "disconnected", index)

    patch.setattr(disconnects, "detach_waiter", part)


@detected_by("unit/state/locks/test_waiting.py", "test_grace_period_starts_at_disconnect")
def grace_period_restarts_at_grant(patch: Patch) -> None:
    """A disconnected waiter's grace period restarts at its grant, which keeps the lock from others."""
    original = handoffs.hand_over

    def hand_over(store, waiter, index):
        if waiter.grace_deadline_ms:
            later = replace(waiter, grace_deadline_ms=store.clock_ms + limits.WAITER_GRACE_MS)
            store.queues.replace(waiter, later)
            waiter = later
        original(store, waiter, index)

    patch.setattr(handoffs, "hand_over", hand_over)


@detected_by(
    "unit/state/locks/test_waiting.py", "test_node_gone_keeps_holds_of_current_incarnation"
)
def node_gone_ends_holds_of_new_incarnation(patch: Patch) -> None:
    """The death of a node's previous incarnation ends the holds of its current one."""
    original = disconnects.mark_gone_node

    def mark_gone_node(store, operation):
        original(store, replace(operation, incarnation=0))

    patch.setattr(disconnects, "mark_gone_node", mark_gone_node)


# --- multi-lock acquires and deadlocks ------------------------------------------------------------


@mutant_with(**MULTI_LOCK)
def macquire_gives_each_lock_different_token(patch: Patch) -> None:
    """MACQUIRE replies with a fencing token that only its first lock has."""
    original = grants.grant

    def grant(store, names, operation, index, **others):
        outcomes = [original(store, [name], operation, index, **others) for name in names]
        return outcomes[0]

    patch_everywhere(patch, original, grant)


@mutant_with(**MULTI_LOCK)
def multi_lock_waiter_blocks_only_first_queue(patch: Patch) -> None:
    """I6: new requests overtake a waiter for several locks."""
    original = queues.WaitQueues.front

    def front(self, name):
        waiter = original(self, name)
        if waiter is None or waiter.names[0] == name:
            return waiter
        return next((each for each in self.waiters(name) if each.names[0] == name), waiter)

    patch.setattr(queues.WaitQueues, "front", front)


@detected_by(
    "unit/state/locks/test_waiting.py", "test_semaphore_is_excluded_from_deadlock_detection"
)
def semaphore_wait_is_rejected_as_deadlock(patch: Patch) -> None:
    """A wait that would end is rejected as a deadlock."""
    original = deadlocks.outgoing_edges

    def waits_for(store, owner, may_write):
        yield from original(store, owner, may_write)
        for index in store.queues.by_owner.sorted_members(owner):
            for name in store.queues.entries[index].names:
                for hold in store.locks.get(name).holds:
                    yield name, hold.owner

    patch.setattr(deadlocks, "outgoing_edges", waits_for)


# --- events ---------------------------------------------------------------------------------------


@mutant_with(**QUEUES)
def grant_to_waiter_emits_no_event(patch: Patch) -> None:
    """Subscribers miss the grants to waiters."""
    original = Store.add_event

    def tell(self, kind, name, owner, version, reason=b""):
        if kind != "acquired" or not self.ended_waits:
            original(self, kind, name, owner, version, reason)

    patch.setattr(Store, "add_event", tell)


@mutant_with(**QUEUES)
def events_report_wrong_reason(patch: Patch) -> None:
    """Every event that has a reason reports "timeout"."""
    original = Store.add_event

    def tell(self, kind, name, owner, version, reason=b""):
        original(self, kind, name, owner, version, reason and b"timeout")

    patch.setattr(Store, "add_event", tell)
