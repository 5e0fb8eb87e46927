"""Mutants of wait queues and lock types. See `tests.simulation.sim.mutants`."""

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from resplock.node.batches import Batch
from resplock.node.blocking.disconnects import Disconnects
from resplock.node.blocking.waiters import Waiters
from resplock.node.cluster.failure_detector import FailureDetector
from resplock.node.leader import Leader
from resplock.operations import AcquireOptions, Disconnect, Operation, RevokeUndelivered, Unblocked
from resplock.state.components import queues
from resplock.state.components.queues import WaitQueue, WaitQueues
from resplock.state.components.records import CooldownHold, Hold, Lock, QueueEntry
from resplock.state.containers.timers import Timers
from resplock.state.locks import acquire, disconnects, grants, handoffs, releases
from resplock.state.store import Store
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.simulation.sim.environment.world import MS
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with, mutate_restored
from tests.simulation.sim.scenarios import QUEUES

KILLS = {"kill": 1500 * MS}

# --- snapshots -----------------------------------------------------------------------------------


@mutant_with(**QUEUES | {"snapshot_entries": 20, "faults": KILLS})
def snapshot_loses_waiter(patch: Patch) -> None:
    """Pitfall 23: a waiter is missing on this replica."""

    def change(table: LockTable) -> None:
        for waiter in list(table.queues.entries.values())[:1]:
            table.remove_waiter(waiter, end=None)

    mutate_restored(patch, change)


@mutant_with(**QUEUES | {"snapshot_entries": 20, "faults": KILLS})
def snapshot_loses_wait_timers(patch: Patch) -> None:
    """Pitfall 23: waits that were restored from a snapshot never time out."""

    def change(table: LockTable) -> None:
        table.queues.timers = Timers(table.queues.ends_ms)

    mutate_restored(patch, change)


@mutant_with(**QUEUES | {"snapshot_entries": 20, "faults": KILLS})
def snapshot_loses_onclose_index(patch: Patch) -> None:
    """ONCLOSE holds that were restored from a snapshot outlive their connections."""

    def change(table: LockTable) -> None:
        table.on_close_holds = type(table.on_close_holds)()

    mutate_restored(patch, change)


# --- the order of grants -------------------------------------------------------------------------


@mutant_with(**QUEUES)
def waiters_are_granted_in_lifo_order(patch: Patch) -> None:
    """I6: waiters are served in LIFO order."""
    patch.setattr(WaitQueue, "front", lambda self: list(self.indexes())[-1])


@mutant_with(**QUEUES)
def queue_ignores_priority(patch: Patch) -> None:
    """I6: waiters are served in FIFO order, regardless of priority."""
    patch.setattr(queues, "sort_key", lambda priority, index: index)


@mutant_with(**QUEUES)
def readers_overtake_waiting_writer(patch: Patch) -> None:
    """I6: readers overtake a waiting writer, which starves."""
    real = grants.is_free_for

    def is_free_for(store: Store, name: LockName, options: AcquireOptions) -> bool:
        lock = store.locks.get(name)
        if options.shared and lock is not None and not lock.delayed_until_ms:
            return grants.fits(lock, options)
        return real(store, name, options)

    patch.setattr(acquire, "is_free_for", is_free_for)


@detected_by("unit/state/test_incremental_apply.py", "test_piece_serves_few_waiters")
def canceled_waiter_promotes_no_successor(patch: Patch) -> None:
    """I4: the next waiter is not promoted when the first one leaves the queue."""
    patch.setattr(
        handoffs,
        "unqueue_and_promote",
        lambda store, waiter, reason, index: handoffs.end_wait(
            store, waiter, Unblocked(reason), reason.encode(), index
        ),
    )
    patch.setattr(acquire, "unqueue_and_promote", handoffs.unqueue_and_promote)
    patch.setattr(disconnects, "unqueue_and_promote", handoffs.unqueue_and_promote)


@mutant_with(**QUEUES | {"kinds": ("shared",), "keys": 2})
def release_promotes_only_one_reader(patch: Patch) -> None:
    """I4: only the first of several readers at the head of the queue is granted the lock."""
    real = handoffs.promote

    def promote(store: Store, names: Any, index: int, before_ms: int) -> bytes | None:
        done: list[QueueEntry] = []

        def is_up(store: Store, waiter: QueueEntry) -> bool:
            if done or not grants.can_be_granted(store, waiter):
                return False
            done.append(waiter)
            return True

        with patch.context() as inner:
            inner.setattr(handoffs, "can_be_granted", is_up)
            return real(store, names, index, before_ms)

    for module in (handoffs, releases, acquire, disconnects):
        patch.setattr(module, "promote", promote)


# --- compatibility of holds ----------------------------------------------------------------------


@mutant_with(**QUEUES)
def reader_is_granted_beside_writer(patch: Patch) -> None:
    """I1: a shared hold is granted alongside an exclusive one."""
    real = grants.fits

    def fits(lock: Lock | None, options: AcquireOptions) -> bool:
        return real(lock, options) or options.shared

    patch.setattr(grants, "fits", fits)


@mutant_with(**QUEUES)
def semaphore_counts_holds_instead_of_permits(patch: Patch) -> None:
    """I1: a semaphore counts its holds instead of their permits."""
    real = grants.fits

    def fits(lock: Lock | None, options: AcquireOptions) -> bool:
        if lock is None or not lock.holds or not options.limit or lock.limit != options.limit:
            return real(lock, options)
        return len(lock.holds) < lock.limit

    patch.setattr(grants, "fits", fits)


@mutant_with(**QUEUES | {"several": 0.5})
def waiting_macquire_gets_only_first_lock(patch: Patch) -> None:
    """A waiting MACQUIRE is granted only its first lock, but reports all of them."""
    real = handoffs.grant

    def grant(store: Store, names: Sequence[LockName], *arguments: Any, **options: Any) -> Any:
        return real(store, names[:1], *arguments, **options)

    patch.setattr(handoffs, "grant", grant)


@mutant_with(**QUEUES | {"several": 0.5})
def waiting_macquire_checks_only_first_lock(patch: Patch) -> None:
    """I1: a waiting MACQUIRE checks only one of its locks."""
    real = grants.can_be_granted

    def is_up(store: Store, waiter: QueueEntry) -> bool:
        lock = store.locks.get(waiter.names[0])
        is_first = store.queues.front(waiter.names[0]) is waiter
        if len(waiter.names) == 1 or not is_first or lock is None:
            return real(store, waiter)
        return not lock.holds and not lock.delayed_until_ms

    patch.setattr(handoffs, "can_be_granted", is_up)


@mutant_with(**QUEUES | {"delays": 0.8, "kinds": ("exclusive",)})
def expiry_ignores_lock_delay(patch: Patch) -> None:
    """DELAY applies only after a BREAK, not after an expiry."""
    real = releases.cooldowns_after_loss

    def left_by_lost(store: Store, lock: Lock, lost: Sequence[Hold]) -> list[CooldownHold]:
        others = [hold for hold in lost if hold.ends_ms == 0 or hold.ends_ms > store.clock_ms]
        return real(store, lock, others)

    patch.setattr(releases, "cooldowns_after_loss", left_by_lost)


@mutant_with(**QUEUES | {"kinds": ("reentrant",)})
def reentrant_hold_ends_at_first_release(patch: Patch) -> None:
    """A reentrant hold does not count its acquisitions."""
    real = releases.release

    def release(store: Store, name: LockName, lock: Lock, hold: Hold, index: int) -> Any:
        if hold.terms is not None and hold.terms.reentry_count > 1:
            once = replace(hold, terms=replace(hold.terms, reentry_count=1))
            store.put_hold(name, lock, hold, once)
            lock, hold = store.locks.writable(name)[name], once
        return real(store, name, lock, hold, index)

    patch.setattr(releases, "release", release)


@detected_by("unit/state/locks/test_waiting.py", "test_single_permit_semaphore_can_deadlock")
def deadlock_is_not_detected(patch: Patch) -> None:
    """Deadlock detection is disabled."""
    patch.setattr(acquire.deadlocks, "find_cycle", lambda store, waiter: None)


@mutant_with(
    **QUEUES
    | {"waits": 0.6, "enqueues": 1.0, "disturbs": 0.7, "requests": 0.9, "kinds": ("exclusive",)}
    | {"wait_ms": (2_000, 5_000), "delays": 0.0, "several": 0.0}
)
def wait_rejected_as_deadlock_stays_queued(patch: Patch) -> None:
    """I5: a retry that is rejected as a deadlock stays queued, and is later granted the lock silently."""

    def refuse(store: Store, waiter: QueueEntry, reason: bytes, index: int) -> None:
        store.queues.replace(waiter, replace(waiter, ticket=0))

    patch.setattr(acquire, "reject_waiter", refuse)


# --- ends of waits -------------------------------------------------------------------------------


@mutant_with(**QUEUES)
def wait_timeout_is_reported_twice(patch: Patch) -> None:
    """I5: a wait's timeout is reported twice."""
    real = Store.unblock_with

    def end_ticket(self: Store, waiter: QueueEntry, outcome: Any) -> None:
        real(self, waiter, outcome)
        if outcome.__class__.__name__ == "TimedOut":
            real(self, waiter, outcome)

    patch.setattr(Store, "unblock_with", end_ticket)


@mutant_with(**QUEUES)
def wait_reply_is_delivered_twice(patch: Patch) -> None:
    """A client gets the outcome of its wait twice."""
    real = Waiters.end

    def end(self: Waiters, wait: Any, ended: Any) -> Any:
        if wait.client is not None:
            self.replies.append((wait.client, [ended.outcome]))
        return real(self, wait, ended)

    patch.setattr(Waiters, "end", end)


@mutant_with(**QUEUES)
def blocked_result_is_sent_to_client(patch: Patch) -> None:
    """A client gets the internal Blocked result as its reply."""

    def answers(
        self: Waiters, run: Batch, results: Sequence[Any], *, is_applied: bool
    ) -> Iterator[tuple[Any, Sequence[Any]]]:
        return run.replies(results)

    patch.setattr(Waiters, "route_results", answers)


@mutant_with(**QUEUES | {"disturbs": 0.7})
def superseded_waiter_is_not_unblocked(patch: Patch) -> None:
    """I5: when an owner retries on a new connection, its old connection stays blocked forever."""
    patch.setattr(acquire, "unblock_superseded", lambda store, waiter, newer, index: None)


@mutant_with(**QUEUES)
def waits_time_out_by_local_clock(patch: Patch) -> None:
    """I8, I12: waits time out by the replica's local clock instead of the replicated clock."""
    real = QueueEntry.__dict__["ends_ms"].fget
    skews: dict[int, int] = {}

    def _ends_ms(self: WaitQueues, index: int) -> int:
        skew = skews.setdefault(id(self), len(skews) % 3 * 40)
        waiter = self.entries.get(index)
        return real(waiter) - skew if waiter is not None else 0

    patch.setattr(WaitQueues, "ends_ms", _ends_ms)

    def _watch(self: WaitQueues, waiter: QueueEntry) -> None:
        self.timers.add(waiter.index, self.ends_ms(waiter.index))
        if (client := waiter.client) is not None:
            self.by_client.add(client, waiter.index)

    patch.setattr(WaitQueues, "track", _watch)


# --- reconnects and disconnects ------------------------------------------------------------------


@detected_by(
    "unit/state/locks/test_waiting.py", "test_retry_after_deferred_timeout_returns_same_timeout"
)
def wait_result_is_not_cached(patch: Patch) -> None:
    """I9: a retry with the same REQUEST after a failover is executed again."""
    patch.setattr(handoffs, "cache_reply", lambda store, waiter, outcome, index: None)


@mutant_with(**QUEUES | {"disturbs": 0.7, "requests": 0.9})
def retried_wait_stays_bound_to_old_connection(patch: Patch) -> None:
    """A waiter that retried elsewhere loses its queue position when its old connection closes."""
    real = WaitQueues.replace

    def replace_place(self: WaitQueues, old: QueueEntry, new: QueueEntry) -> None:
        if old.ticket and new.ticket:
            new = replace(new, options=replace(new.options, client=old.options.client))
        real(self, old, new)

    patch.setattr(WaitQueues, "replace", replace_place)


@mutant_with(**QUEUES | {"on_close": 0.8, "vanishes": 0.2})
def onclose_hold_outlives_connection(patch: Patch) -> None:
    """ONCLOSE RELEASE: a disconnect ends the client's waits, but not its holds."""
    patch.setattr(releases, "release_on_close", lambda store, name, owner, index: None)


@detected_by("unit/node/blocking/test_waiters.py", "test_grant_to_disconnected_client_is_revoked")
def grant_to_disconnected_client_is_kept(patch: Patch) -> None:
    """H9: a grant to a client that has disconnected is never released."""
    patch.setattr(Disconnects, "add_undelivered", lambda self, operation: None)


@detected_by(
    "unit/state/locks/test_unclaimed_grants.py", "test_unclaimed_grant_ends_exactly_when_reported"
)
def unclaimed_grant_is_never_released(patch: Patch) -> None:
    """H9: a grant to a disconnected client's REQUEST is never released, even if it stays unclaimed."""
    real = handoffs.grant

    def grant(*arguments: Any, claim_deadline_ms: int = 0, **options: Any) -> Any:
        return real(*arguments, claim_deadline_ms=0, **options)

    patch.setattr(handoffs, "grant", grant)


@detected_by(
    "unit/node/blocking/test_waiting.py", "test_disconnect_is_logged_once_leader_is_elected"
)
def disconnect_is_lost_on_leader_change(patch: Patch) -> None:
    """H9: a disconnect is proposed only once, and is lost with the leader."""

    def deliver(self: Disconnects, results: Sequence[Any]) -> None:
        self.submitted = []

    patch.setattr(Disconnects, "deliver", deliver)


@detected_by("unit/node/blocking/test_waiting.py", "test_disconnected_node_loses_its_onclose_holds")
def dead_node_keeps_holds_of_its_clients(patch: Patch) -> None:
    """H9: a node's death is never recorded in the log."""
    patch.setattr(FailureDetector, "find_failed", lambda self, attached, linked, now_ms: [])


@detected_by("unit/node/blocking/test_waiting.py", "test_grant_racing_with_disconnect_is_revoked")
def disconnect_overtakes_last_command(patch: Patch) -> None:
    """A client's last command is applied after its Disconnect, so its hold leaks."""
    real = Leader.propose

    def propose(self: Leader, run: Batch, timestamp_ms: Any) -> None:
        shares = sorted(run.by_client(), key=lambda share: not _tells_of_disconnects(share[1]))
        ordered = Batch()
        ordered.may_block = run.may_block
        for client, operations in shares:
            ordered.add(client, operations)
        real(self, ordered, timestamp_ms)

    patch.setattr(Leader, "propose", propose)


def _tells_of_disconnects(operations: Sequence[Operation]) -> bool:
    return any(isinstance(each, Disconnect | RevokeUndelivered) for each in operations)


@mutant_with(**QUEUES)
def promoted_waiter_is_attributed_to_releaser(patch: Patch) -> None:
    """I22: a promoted waiter's hold is attributed to the client that freed the lock."""
    real = handoffs.grant

    def grant(
        store: Store, names: Sequence[LockName], waiter: QueueEntry, *more: Any, **named: Any
    ) -> Any:
        return real(store, names, replace(waiter, sender=store.sender), *more, **named)

    patch.setattr(handoffs, "grant", grant)
