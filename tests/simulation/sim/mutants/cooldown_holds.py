"""Mutants of lock-delays, minimum hold times and semaphore slots. See `tests.simulation.sim.mutants`."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from resplock.operations import Answer, Break, Release
from resplock.state.components import lock_updates
from resplock.state.components.records import CooldownHold, Hold, HoldTerms, Lock
from resplock.state.locks import grants, releases
from resplock.state.redis.keys import key_values
from resplock.state.store import Store
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.simulation.sim.environment.world import MS
from tests.simulation.sim.mutants.lock_table import patch_everywhere
from tests.simulation.sim.mutants.mutation import Patch, mutant_with, mutate_restored
from tests.simulation.sim.scenarios import QUEUES

COOLDOWNS = QUEUES | {
    "delays": 0.5,
    "at_least": 0.4,
    "several": 0.0,
    "kinds": ("numbered", "exclusive", "numbered", "semaphore"),
}
"""Knobs for a run with semaphore slots, lock-delays and minimum hold times."""


@mutant_with(**COOLDOWNS)
def lost_slot_is_reassigned_immediately(patch: Patch) -> None:
    """I19: a lost slot is reassigned immediately, while its former owner may still use it."""
    real = releases.cooldowns_after_loss

    def left_by_lost(store: Store, lock: Lock, lost: Sequence[Hold]) -> list[CooldownHold]:
        return real(store, lock, [hold for hold in lost if hold.semaphore_slot is None])

    patch.setattr(releases, "cooldowns_after_loss", left_by_lost)


@mutant_with(**COOLDOWNS)
def slot_in_cooldown_is_reassigned(patch: Patch) -> None:
    """I19: slot assignment ignores the slots of cooldown holds."""
    real = lock_updates.next_free_slot

    def next_number(lock: Lock | None, limit: int) -> int | None:
        for each in lock.cooldowns if lock is not None else ():
            if each.semaphore_slot is not None and each.semaphore_slot < limit:
                return each.semaphore_slot
        return real(lock, limit)

    patch_everywhere(patch, real, next_number)
    patch.setattr(lock_updates, "_with_slot_taken", lambda extra, number: extra)


@mutant_with(**COOLDOWNS)
def repeated_acquire_changes_slot(patch: Patch) -> None:
    """I19: a repeated acquire drops the hold's slot."""
    real = grants.renewed_terms

    def renewed_terms(
        terms: HoldTerms | None, options: Any, *, counts_reentry: bool
    ) -> HoldTerms | None:
        after = real(terms, options, counts_reentry=counts_reentry)
        return after and replace(after, semaphore_slot=None)

    patch.setattr(grants, "renewed_terms", renewed_terms)


@mutant_with(**COOLDOWNS)
def release_ends_minimum_hold_time(patch: Patch) -> None:
    """I20: the lock is granted again before its minimum hold time has passed."""
    patch.setattr(releases, "cooldowns_after_release", lambda store, lock, hold: [])


@mutant_with(**COOLDOWNS)
def release_of_lost_hold_ends_minimum_hold_time(patch: Patch) -> None:
    """I20: releasing a lost hold by its fencing token also ends its minimum hold time."""
    real = releases.release_without_hold

    def release_spent(store: Store, operation: Release, rejection: Answer, index: int) -> Answer:
        lock = store.locks.get(operation.name)
        for each in lock.cooldowns if lock is not None else ():
            if each.version == operation.version and each.owner == operation.owner and lock:
                changed = replace(each, min_hold_until_ms=0, delayed_until_ms=store.clock_ms + 1)
                cooldowns = [changed if one is each else one for one in lock.cooldowns]
                store.put(operation.name, lock, lock_updates.with_cooldowns(lock, cooldowns))
        return real(store, operation, rejection, index)

    patch.setattr(releases, "release_without_hold", release_spent)


@mutant_with(**COOLDOWNS | {"strings": 0.4, "kinds": ("exclusive",)})
def overwrite_drops_minimum_hold_time(patch: Patch) -> None:
    """I20: overwriting a key drops its minimum hold time, so that a DEL then frees the lock."""
    real = key_values.revoke_all

    def take_away(
        store: Store,
        name: LockName,
        lock: Lock,
        reason: bytes,
        cooldowns: Sequence[CooldownHold] = (),
    ) -> Lock:
        return real(store, name, lock, reason, () if reason else cooldowns)

    patch.setattr(key_values, "revoke_all", take_away)


@mutant_with(**COOLDOWNS)
def lost_permit_blocks_whole_semaphore(patch: Patch) -> None:
    """I4: one permit's lock-delay blocks clients that could get another permit."""
    patch.setattr(grants, "_is_compatible_with_cooldowns", lambda lock, extra, options: False)


@mutant_with(**COOLDOWNS)
def release_without_version_ends_lock_delay(patch: Patch) -> None:
    """I19: the delay ends although the owner may not know of the loss, and may still be working."""
    real = releases.release_without_hold

    def release_spent(store: Store, operation: Release, rejection: Answer, index: int) -> Answer:
        lock = store.locks.get(operation.name)
        for each in lock.cooldowns if lock is not None else ():
            if each.owner == operation.owner and not operation.version:
                operation = replace(operation, version=each.version)
        return real(store, operation, rejection, index)

    patch.setattr(releases, "release_without_hold", release_spent)


@mutant_with(**COOLDOWNS)
def late_break_ends_cooldown(patch: Patch) -> None:
    """I20: a LOCK.BREAK for a hold that has already ended also ends its cooldown."""
    real = releases.break_lock

    def break_lock(store: Store, operation: Break, index: int) -> Answer:
        releases.expire_overdue(store, operation.name, index)
        lock = store.locks.get(operation.name)
        cooldowns = lock.cooldowns if lock is not None and not lock.holds else ()
        if any(each.version == operation.version for each in cooldowns):
            operation = replace(operation, version=0)
        return real(store, operation, index)

    patch_everywhere(patch, real, break_lock)


@mutant_with(**COOLDOWNS)
def slot_exceeds_limit_of_caller(patch: Patch) -> None:
    """I19: a client with LIMIT 2, which expects slot 0 or 1, gets slot 2."""
    real = lock_updates.next_free_slot

    def next_number(lock: Lock | None, limit: int) -> int | None:
        return real(lock, limit if lock is None else max(limit, lock.limit))

    patch_everywhere(patch, real, next_number)


@mutant_with(**COOLDOWNS | {"snapshot_entries": 20, "faults": {"kill": 1500 * MS}})
def snapshot_loses_cooldown_holds(patch: Patch) -> None:
    """Pitfall 23: this replica grants a lock that the others keep closed."""

    def change(table: LockTable) -> None:
        for name, lock in list(table.locks):
            if lock.cooldowns:
                table.put(name, lock, lock_updates.with_cooldowns(lock, ()))

    mutate_restored(patch, change)
