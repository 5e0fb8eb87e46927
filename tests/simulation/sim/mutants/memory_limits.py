"""Mutants of the memory estimate, of its enforcement, and of the logging of the voters' limits."""

from types import SimpleNamespace
from typing import Any

from resplock import limits
from resplock import operations as ops
from resplock.node.memory_limits import MemoryLimitTracker
from resplock.state import large_writes, oom, removals, undo
from resplock.state.components import token_keys
from resplock.state.components.collections import Collections
from resplock.state.components.memory import MemoryMeter, waiter_bytes
from resplock.state.components.memory_limits import NO_LIMITS
from resplock.state.components.queues import WaitQueues
from resplock.state.components.records import QueueEntry
from resplock.state.table import LockTable
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import (
    Patch,
    detected_by,
    edit_source,
    force_legacy_rule,
    mutant_with,
    mutate_restored,
)
from tests.simulation.sim.scenarios import QUEUES

MEMORY = QUEUES | {
    "clients": 6,
    "operations_per_s": 15,
    "election_timeout_ms": 200,
    "libraries": 3,
    "snapshot_entries": 60,
    "snapshot_chunk_bytes": 256 << 10,
    "snapshot_window_bytes": 1 << 20,
    "append_bytes_max": 4 << 20,
    "uncommitted_bytes_max": 64 << 20,
    "memory_limits": (150_000, 100_000, -200_000),
    "flood_burst": 0,
    "fenced_locks": 0.0,
    "large_values": 0.0,
    "growing_keys": 0.0,
    "faults": {"kill": 1500 * MS, "maxmemory": 2 * S},
    "faulty": 10 * S,
}
_FLOOD = MEMORY | {"flood_burst": 30, "faults": {"kill": 4 * S}}
_FENCED = MEMORY | {"fenced_locks": 0.4}
_ONE_NODE = {"servers": 1, "clients": 2, "memory_limits": (60_000,), "faults": {}}
_LARGE = MEMORY | {"large_values": 0.5, "faults": {"kill": 4 * S}}
GROWING = MEMORY | _ONE_NODE | {"growing_keys": 0.9, "memory_limits": (100_000,), "libraries": 1}
_REENTRANT = _FLOOD | _ONE_NODE | {"reentrant_locks": 0.3}


@mutant_with(**MEMORY)
def rollback_does_not_refund_elements(patch: Patch) -> None:
    """I43: the estimate still includes the elements of a command that was rolled back."""
    real = Collections.undo

    def undo_without_refund(self: Collections, keys: int, elements: int, items: int) -> None:
        with patch.context() as inner:
            inner.setattr(Collections, "recharge", lambda *_: None)
            real(self, keys, elements, items)

    patch.setattr(Collections, "undo", undo_without_refund)


@mutant_with(**MEMORY)
def removed_waiter_is_still_charged(patch: Patch) -> None:
    """I40: the estimate only grows as waiters come and go."""
    real = WaitQueues.remove

    def remove(self: WaitQueues, waiter: QueueEntry) -> None:
        real(self, waiter)
        self._memory.used_bytes += waiter_bytes(waiter)

    patch.setattr(WaitQueues, "remove", remove)


@mutant_with(**MEMORY)
def snapshot_loses_memory_limits(patch: Patch) -> None:
    """I40: a restored replica has no limit, and accepts what the others reject."""

    def change(table: LockTable) -> None:
        table.memory.restore(NO_LIMITS)

    mutate_restored(patch, change)


@mutant_with(**MEMORY)
def acquire_ignores_memory_limit(patch: Patch) -> None:
    """I41: LOCK.ACQUIRE adds holds and waiters at the limit."""
    patch.setattr(oom, "MAY_GROW", oom.MAY_GROW - {ops.Acquire})


@mutant_with(**MEMORY)
def memory_reserve_has_no_ceiling(patch: Patch) -> None:
    """I41: as in Redis, a script that has changed existing data may add any amount."""
    real = oom._allowed_for_program
    patch.setattr(oom, "_allowed_for_program", lambda *arguments: real(*arguments) << 10)


@mutant_with(**MEMORY)
def large_growth_uses_release_reserve(patch: Patch) -> None:
    """I41: a script that looks like an unlock may add over 2 KiB to the memory reserved for unlocks."""
    patch.setattr(limits, "RELEASE_GROWTH_BYTES_MAX", 1 << 30)


@detected_by(
    "unit/state/memory/test_memory_limit.py", "test_script_share_of_reserve_depends_on_its_writes"
)
def lasting_growth_uses_whole_reserve(patch: Patch) -> None:
    """I41: small additions that never expire use up the part of the reserve that is left for unlocks."""
    patch.setattr(oom, "_added_digits", lambda *_: limits.RELEASE_GROWTH_BYTES_MAX)


@detected_by(
    "unit/state/memory/test_memory_limit.py",
    "test_one_large_command_cannot_jump_from_below_the_limit_into_the_reserve",
)
def large_script_overshoots_memory_limit(patch: Patch) -> None:
    """I41: a script or transaction that starts below the limit uses up the reserve for releases."""
    patch.setattr(MemoryMeter, "has_overshot", lambda *_: False)


@mutant_with(**MEMORY)
def releases_cannot_use_memory_reserve(patch: Patch) -> None:
    """I42: the release of a reentrant Redisson lock, which adds a latch, gets -OOM."""
    patch.setattr(removals, "_is_decrement", lambda *_: False)
    patch.setattr(removals, "elements_before", lambda _: {})


@mutant_with(**MEMORY)
def memory_alarm_never_clears(patch: Patch) -> None:
    """I42: once the data has reached the limit, commands get -OOM even after space is freed."""
    alarms: list[MemoryMeter] = []

    def is_full(self: MemoryMeter) -> bool:
        if self.used_bytes >= self.threshold_bytes and self not in alarms:
            alarms.append(self)
        return self in alarms

    patch.setattr(MemoryMeter, "is_full", property(is_full))


@mutant_with(**MEMORY)
def oom_command_is_not_rolled_back(patch: Patch) -> None:
    """I43: the client gets -OOM, but the command takes effect."""
    without_rollback: dict[str, Any] = vars(undo) | {"roll_back": lambda *_: None}
    patch.setattr(oom, "undo", SimpleNamespace(**without_rollback))


@mutant_with(**MEMORY)
def disconnected_voter_loses_memory_limit(patch: Patch) -> None:
    """I44: the data can outgrow the smallest voter while it is down."""
    real = MemoryLimitTracker._current_limits
    patch.setattr(
        MemoryLimitTracker, "_current_limits", lambda self: ops.SetMemoryLimits(real(self).voters)
    )


@mutant_with(**MEMORY | {"memory_limits": (-4_000_000, -2_000_000), "faults": {"flap": 200 * MS}})
def reconnect_forgets_announced_memory_limit(patch: Patch) -> None:
    """I44: a peer that did not notice the break does not announce again, so its limit is never logged."""
    edit_source(patch, MemoryLimitTracker.on_link_up, "if has_restarted:", "if True:")


@mutant_with(**MEMORY | {"request_remembered_ms": 600_000})
def cached_replies_keep_cluster_full(patch: Patch) -> None:
    """I45: a cluster without data rejects writes until its cached replies expire."""
    patch.setattr(MemoryMeter, "reply_lead_ms", 0)


@mutant_with(**MEMORY)
def finished_requests_count_as_data(patch: Patch) -> None:
    """I56: released locks fill the cluster, because their cached replies have no budget."""
    edit_source(patch, MemoryMeter._update_reply_budget, "limits.REPLY_BUDGET_PERCENT", "0")


@detected_by(
    "unit/state/memory/test_reply_budget.py", "test_budget_follows_limit_also_in_restored_snapshot"
)
def reply_budget_ignores_memory_limit(patch: Patch) -> None:
    """I56: a small node caches as much as a large one, and runs out of memory."""
    edit_source(patch, MemoryMeter._update_reply_budget, "self.threshold_bytes", "_UNLIMITED")


@mutant_with(**MEMORY)
def large_replies_are_not_data(patch: Patch) -> None:
    """I56: a few large replies fill the budget, and with it every snapshot."""
    for method in (MemoryMeter.count_reply, MemoryMeter.recount_replies):
        edit_source(patch, method, "self._budgeted_size_max", "size")


@mutant_with(**_FENCED)
def token_key_of_held_lock_is_reclaimed(patch: Patch) -> None:
    """I57: a holder cannot read its token."""
    patch.setattr(token_keys, "_held_lock", lambda *_: None)


@mutant_with(**_FENCED)
def imported_token_counter_is_reclaimed(patch: Patch) -> None:
    """I57: the next token is lower than those that Redis has issued."""
    edit_source(patch, token_keys.TokenKeys.oldest_reclaimable, "> last_version", "< 0")


@mutant_with(**_FENCED)
def token_keys_are_kept_at_memory_limit(patch: Patch) -> None:
    """I57: the token keys of free locks cause -OOM."""
    patch.setattr(token_keys.TokenKeys, "oldest_reclaimable", lambda *_: None)


@detected_by(
    "unit/state/redis/scripts/test_fencing_tokens.py",
    "test_token_increases_while_cluster_overtakes_copied_counter",
)
def imported_token_counter_repeats_token(patch: Patch) -> None:
    """I62: two holders get the same token when the cluster's tokens catch up with the counter."""
    force_legacy_rule(patch, "repeats_copied_token", is_set=True)


@mutant_with(**_REENTRANT)
def transaction_continues_after_oom(patch: Patch) -> None:
    """I43: a LOCK command gets -OOM, but the rest of its transaction takes effect."""
    force_legacy_rule(patch, "transaction_continues_after_oom", is_set=True)


@mutant_with(**_REENTRANT)
def inner_release_cannot_use_memory_reserve(patch: Patch) -> None:
    """I42: the holder of a reentrant lock cannot release it, because the reply would have to be cached."""
    force_legacy_rule(patch, "inner_release_lacks_reserve", is_set=True)


@mutant_with(**_LARGE)
def large_writes_fill_memory(patch: Patch) -> None:
    """I72: cached pages use up the memory, and the next lock gets -OOM."""
    force_legacy_rule(patch, "large_writes_fill_memory", is_set=True)


@mutant_with(**_LARGE)
def lock_with_long_value_counts_as_data(patch: Patch) -> None:
    """I72: SET NX and lock scripts get -OOM earlier than in 0.11.0."""
    patch.setattr(large_writes, "is_blind", lambda _: True)


@detected_by(
    "unit/state/memory/test_large_writes.py", "test_largest_value_cannot_use_release_reserve"
)
def large_value_with_condition_counts_as_lock(patch: Patch) -> None:
    """I72: one SET NX can use up the memory that is reserved for locks and releases."""
    patch.setattr(ops, "has_large_value", lambda _: False)


@mutant_with(**GROWING)
def growing_keys_fill_memory(patch: Patch) -> None:
    """I72: small pushes to one list use up the memory, and another team's lock gets -OOM."""
    force_legacy_rule(patch, "growing_keys_fill_memory", is_set=True)


@mutant_with(**GROWING)
def script_has_key_size_of_plain_write(patch: Patch) -> None:
    """I72: a waiter for a crowded fair lock gets -OOM earlier than in 0.12.0."""
    edit_source(patch, large_writes._may_be_lock_or_job, "return kind in _PROGRAMS", "return False")


@mutant_with(**GROWING)
def consumer_has_share_of_producer(patch: Patch) -> None:
    """I72: a Celery worker cannot record the task that it has popped, and loses it."""
    patch.setattr(limits, "CONSUMER_WRITES_PERCENT", limits.LARGE_WRITES_PERCENT)


@mutant_with(**GROWING)
def consumer_fills_memory(patch: Patch) -> None:
    """I72: unacknowledged tasks use up the memory, and another team's lock gets -OOM."""
    patch.setattr(limits, "CONSUMER_WRITES_PERCENT", 110)
