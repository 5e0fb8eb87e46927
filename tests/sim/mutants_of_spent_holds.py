"""Mutants of lock-delays, minimum hold times and semaphore slots. See `tests.sim.mutants`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from resplock.operations import Answer, Break, Release
from resplock.state import grants, records, releases
from resplock.state.ledger import Ledger
from resplock.state.records import Hold, HoldTerms, Lock, SpentHold
from resplock.state.redis import strings
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.sim.mutants_of_the_table import put
from tests.sim.planting import LINES, Patch, mutant_in, restored
from tests.sim.world import MS

SPENT = LINES | {
    "delays": 0.5,
    "at_least": 0.4,
    "several": 0.0,
    "kinds": ("numbered", "exclusive", "numbered", "semaphore"),
}
"""Knobs for a run with semaphore slots, lock-delays and minimum hold times."""


@mutant_in(**SPENT)
def a_lost_number_is_given_away_at_once(patch: Patch) -> None:
    """I19: a lost slot is reassigned immediately, while its former owner may still use it."""
    real = releases.left_by_lost

    def left_by_lost(ledger: Ledger, lock: Lock, lost: Sequence[Hold]) -> list[SpentHold]:
        return real(ledger, lock, [hold for hold in lost if hold.number is None])

    patch.setattr(releases, "left_by_lost", left_by_lost)


@mutant_in(**SPENT)
def a_number_is_given_twice(patch: Patch) -> None:
    """I19: slot assignment ignores the slots of cooldown holds."""
    real = records.next_number

    def next_number(lock: Lock | None, limit: int) -> int | None:
        for each in lock.spent if lock is not None else ():
            if each.number is not None and each.number < limit:
                return each.number
        return real(lock, limit)

    put(patch, real, next_number)
    patch.setattr(records, "_with_number_taken", lambda extra, number: extra)


@mutant_in(**SPENT)
def a_renewal_forgets_the_number(patch: Patch) -> None:
    """I19: a repeated acquire changes the hold's slot."""
    real = grants.renewed_terms

    def renewed_terms(terms: HoldTerms | None, options: Any, *, counts: bool) -> HoldTerms | None:
        after = real(terms, options, counts=counts)
        return after and replace(after, number=None)

    patch.setattr(grants, "renewed_terms", renewed_terms)


@mutant_in(**SPENT)
def a_release_ends_the_shortest_time(patch: Patch) -> None:
    """I20: the lock is granted again before its minimum hold time has passed."""
    patch.setattr(releases, "left_by_released", lambda ledger, lock, hold: [])


@mutant_in(**SPENT)
def whoever_lost_a_lock_ends_its_shortest_time(patch: Patch) -> None:
    """I20: releasing a lost hold by its fencing token also ends its minimum hold time."""
    real = releases.release_spent

    def release_spent(ledger: Ledger, operation: Release, refusal: Answer, index: int) -> Answer:
        lock = ledger.locks.get(operation.name)
        for each in lock.spent if lock is not None else ():
            if each.version == operation.version and each.owner == operation.owner and lock:
                changed = replace(each, closed_until_ms=0, delayed_until_ms=ledger.clock_ms + 1)
                spent = [changed if one is each else one for one in lock.spent]
                ledger.put(operation.name, lock, records.with_spent(lock, spent))
        return real(ledger, operation, refusal, index)

    patch.setattr(releases, "release_spent", release_spent)


@mutant_in(**SPENT | {"strings": 0.4, "kinds": ("exclusive",)})
def another_value_opens_a_lock(patch: Patch) -> None:
    """I20: overwriting a key drops its minimum hold time, so that a DEL then frees the lock."""
    real = strings.take_away

    def take_away(
        ledger: Ledger,
        name: LockName,
        lock: Lock,
        reason: bytes,
        spent: Sequence[SpentHold] = (),
    ) -> Lock:
        return real(ledger, name, lock, reason, () if reason else spent)

    patch.setattr(strings, "take_away", take_away)


@mutant_in(**SPENT)
def a_lost_permit_closes_the_whole_semaphore(patch: Patch) -> None:
    """I4: one permit's lock-delay blocks clients that could get another permit."""
    patch.setattr(grants, "_fits_beside_spent", lambda lock, extra, options: False)


@mutant_in(**SPENT)
def a_release_without_a_version_ends_a_delay(patch: Patch) -> None:
    """I19: the delay ends although the owner may not know of the loss, and may still be working."""
    real = releases.release_spent

    def release_spent(ledger: Ledger, operation: Release, refusal: Answer, index: int) -> Answer:
        lock = ledger.locks.get(operation.name)
        for each in lock.spent if lock is not None else ():
            if each.owner == operation.owner and not operation.version:
                operation = replace(operation, version=each.version)
        return real(ledger, operation, refusal, index)

    patch.setattr(releases, "release_spent", release_spent)


@mutant_in(**SPENT)
def a_late_break_opens_a_lock(patch: Patch) -> None:
    """I20: a LOCK.BREAK for a hold that has already ended also ends its cooldown."""
    real = releases.break_lock

    def break_lock(ledger: Ledger, operation: Break, index: int) -> Answer:
        releases.settle(ledger, operation.name, index)
        lock = ledger.locks.get(operation.name)
        spent = lock.spent if lock is not None and not lock.holds else ()
        if any(each.version == operation.version for each in spent):
            operation = replace(operation, version=0)
        return real(ledger, operation, index)

    put(patch, real, break_lock)


@mutant_in(**SPENT)
def a_number_is_not_below_the_callers_limit(patch: Patch) -> None:
    """I19: a client with LIMIT 2, which expects slot 0 or 1, gets slot 2."""
    real = records.next_number

    def next_number(lock: Lock | None, limit: int) -> int | None:
        return real(lock, limit if lock is None else max(limit, lock.limit))

    put(patch, real, next_number)


@mutant_in(**SPENT | {"snapshot_entries": 20, "faults": {"kill": 1500 * MS}})
def a_snapshot_forgets_spent_holds(patch: Patch) -> None:
    """Pitfall 23: this replica grants a lock that the others keep closed."""

    def change(table: LockTable) -> None:
        for name, lock in list(table.locks):
            if lock.spent:
                table.put(name, lock, records.with_spent(lock, ()))

    restored(patch, change)
