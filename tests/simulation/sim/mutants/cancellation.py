"""Mutants of LOCK.CANCEL with REQUEST."""

from typing import Any

from msgspec.structs import replace

from resplock.operations import Cancelled
from resplock.state.components.reply_cache import ReplyCache
from resplock.state.legacy import old_locks
from resplock.state.locks import cancellation, grants, releases
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with, mutate_restored
from tests.simulation.sim.scenarios import QUEUES

CANCELS = QUEUES | {"cancels": 0.5, "requests": 0.8}
REACQUIRES = CANCELS | {"clients": 2, "keys": 2, "cancels": 0.9, "waits": 0.1, "on_close": 0.0}
"""Knobs for a run in which an owner often acquires its lock again before a cancellation arrives."""


@mutant_with(**CANCELS)
def cancel_ignores_request_that_has_not_arrived(patch: Patch) -> None:
    """I28: a delayed request is granted after its cancellation."""
    patch.setattr(cancellation, "_reject_in_advance", lambda *_: Cancelled(0))


@mutant_with(**CANCELS)
def cancel_keeps_cached_grant(patch: Patch) -> None:
    """I28: a retry of a canceled request is not rejected."""
    patch.setattr(ReplyCache, "update", lambda self, cached: None)


@detected_by(
    "unit/state/locks/test_cancellation.py",
    "test_cancel_keeps_hold_that_another_acquire_of_owner_relies_on",
)
def cancel_ends_hold_that_owner_acquired_again(patch: Patch) -> None:
    """I29: canceling the first acquire takes the lock away from a later acquire of the same owner."""
    patch.setattr(grants, "_record_reacquisition", lambda *_: None)
    patch.setattr(old_locks, "protect_from_cancellation", lambda store, hold: None)


@mutant_with(**REACQUIRES | {"kinds": ("exclusive",)})
def hold_outlives_cancellation_of_all_its_acquires(patch: Patch) -> None:
    """I51: a second acquire makes the first one final, even if the second is canceled too."""
    patch.setattr(
        grants,
        "_record_reacquisition",
        lambda store, name, hold, request, index: old_locks.protect_from_cancellation(store, hold),
    )


@detected_by(
    "unit/state/locks/test_cancellation.py",
    "test_minimum_hold_time_applies_if_cancel_follows_release",
)
def cancel_after_release_skips_minimum_hold_time(patch: Patch) -> None:
    """I20: a job runs again, because a late cancellation ends the hold under which it has run."""
    patch.setattr(releases, "cooldowns_after_cancellation", lambda store, lock, hold: [])


@detected_by(
    "unit/state/locks/test_cancellation.py",
    "test_cancel_keeps_hold_that_another_acquire_of_owner_relies_on",
)
def cancel_ends_earlier_hold_of_owner(patch: Patch) -> None:
    """I29: canceling an acquire that only extended a hold ends that hold."""
    real = ReplyCache.add

    def add(self: ReplyCache, *arguments: Any, is_revocable: bool = False, **times: int) -> None:
        real(self, *arguments, is_revocable=True, **times)

    patch.setattr(ReplyCache, "add", add)


@detected_by(
    "unit/state/locks/test_cancellation.py", "test_grant_can_be_undone_after_snapshot_restore"
)
def snapshot_makes_grants_irrevocable(patch: Patch) -> None:
    """I10: a restored replica keeps a hold that the others undo."""

    def forget(table: Any) -> None:
        for cached in table.reply_cache.oldest_first():
            table.reply_cache.update(replace(cached, is_revocable=False))

    mutate_restored(patch, forget)
