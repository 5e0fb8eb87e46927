"""Mutants of string keys, scripts and transactions. See `tests.simulation.sim.mutants`."""

from collections.abc import Callable, Sequence
from itertools import count
from typing import Any

from msgspec.structs import replace

from resplock.node.node import Node
from resplock.operations import (
    AcquireOptions,
    Copy,
    DelEx,
    Done,
    Eval,
    Exec,
    ExecResult,
    Expire,
    GetDel,
    LockEvent,
    MSet,
    Number,
    Operation,
    Rename,
    ScriptFlush,
    SetString,
)
from resplock.script import Reply
from resplock.state import table
from resplock.state.components.records import Hold, Lock
from resplock.state.components.script_clock import ScriptClock
from resplock.state.dry_run import DryRun
from resplock.state.locks import grants, releases
from resplock.state.redis import scripts, transactions
from resplock.state.redis.keys import (
    key_commands,
    key_copies,
    key_deletion,
    key_expiry,
    key_values,
    strings,
)
from resplock.state.store import Store
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.simulation.sim.environment.world import MS
from tests.simulation.sim.mutants.mutation import (
    Patch,
    detected_by,
    edit_source,
    mutant_with,
    mutate_restored,
)
from tests.simulation.sim.scenarios import QUEUES, STRINGS

KILLS = {"kill": 1500 * MS}


def _replica_numbering() -> Callable[[Store], int]:
    """Return a function that numbers replicas in the order in which it first sees them."""
    numbers: dict[int, int] = {}
    serial = count()
    return lambda store: numbers.setdefault(id(store), next(serial))


# --- setting -------------------------------------------------------------------------------------


@mutant_with(**STRINGS)
def set_nx_overwrites_held_lock(patch: Patch) -> None:
    """SET NX overwrites an existing key."""
    real = LockTable.set_string

    def _set_string(self: LockTable, operation: SetString, index: int) -> Any:
        is_nx = operation.condition == "NX"
        return real(self, replace(operation, condition="") if is_nx else operation, index)

    patch.setattr(LockTable, "set_string", _set_string)


@mutant_with(**STRINGS)
def set_nx_overtakes_waiters(patch: Patch) -> None:
    """I6: SET NX ignores the queue. String commands also promote no waiters, so that the lock stays free."""

    def is_free_for(store: Store, name: LockName, options: AcquireOptions) -> bool:
        return grants.fits(store.locks.get(name), options)

    for module in (strings, key_copies):
        patch.setattr(module, "is_free_for", is_free_for)
    for module in (key_values, key_deletion):
        patch.setattr(module, "promote", lambda store, names, index, before_ms: None)


@mutant_with(**STRINGS)
def set_xx_creates_key(patch: Patch) -> None:
    """SET XX recreates a lock that has ended."""
    real = LockTable.set_string

    def _set_string(self: LockTable, operation: SetString, index: int) -> Any:
        is_xx = operation.condition == "XX"
        return real(self, replace(operation, condition="") if is_xx else operation, index)

    patch.setattr(LockTable, "set_string", _set_string)


@detected_by(
    "unit/state/redis/data_types/test_strings.py", "test_set_with_past_expiry_only_deletes"
)
def set_with_past_expiry_keeps_old_value(patch: Patch) -> None:
    """SET with an expiry in the past replies OK, but leaves the lock to its holder."""
    edit_source(patch, strings.set_string, "elif before is not None:", "elif False:")


@mutant_with(**STRINGS)
def set_grants_constant_fencing_token(patch: Patch) -> None:
    """I2: SET always grants fencing token 1."""
    real = LockTable.set_string

    def _set_string(self: LockTable, operation: SetString, index: int) -> Any:
        last, self.last_version = self.last_version, 0
        outcome = real(self, operation, 0)
        self.last_version = max(last, self.last_version)
        return outcome

    patch.setattr(LockTable, "set_string", _set_string)


@mutant_with(**STRINGS)
def overwrite_keeps_fencing_token(patch: Patch) -> None:
    """I2: an overwrite reuses the previous holder's fencing token. Tokens also ignore the log index."""
    real = key_values.revoke_all

    def _take_away(store: Store, name: LockName, lock: Lock, reason: bytes) -> Lock:
        if reason == b"replaced":
            store.last_version = lock.holds[0].version - 1
        return real(store, name, lock, reason)

    patch.setattr(key_values, "revoke_all", _take_away)
    patch.setattr(Store, "next_version", _next_version)


def _next_version(self: Store, index: int) -> int:
    self.last_version += 1
    return self.last_version


@mutant_with(**STRINGS)
def overwrite_emits_no_event(patch: Patch) -> None:
    """No event reports that the previous holder lost the lock."""
    real = key_values.revoke_all

    def _take_away(
        store: Store, name: LockName, lock: Lock, reason: bytes, *cooldowns: Any
    ) -> Lock:
        events = list(store.events)
        without = real(store, name, lock, reason, *cooldowns)
        if reason == b"replaced":
            store.events[:] = events
        return without

    patch.setattr(key_values, "revoke_all", _take_away)


@detected_by(
    "unit/state/redis/data_types/test_strings.py",
    "test_set_to_owner_of_first_waiter_does_not_grant_to_next",
)
def waiter_stays_queued_after_its_own_set(patch: Patch) -> None:
    """A waiter that takes the lock with SET stays queued, and is granted the lock again."""
    patch.setattr(key_values, "unqueue", lambda store, place, reason, index: None)


@detected_by("unit/state/redis/data_types/test_strings.py", "test_msetnx_sets_all_or_none")
def msetnx_sets_only_free_keys(patch: Patch) -> None:
    """MSETNX sets only the free keys, but reports success."""

    def _set_all(store: Store, operation: MSet, index: int) -> Any:
        free = [
            name
            for name in operation.names
            if key_values.expire_and_lookup(store, name, index)[1] is None
            and grants.is_free_for(store, name, grants.NO_OPTIONS)
        ]
        for name in free:
            key_values.put_value(store, name, operation.values[0], 0, index)
        return Number(1 if free else 0)

    patch.setitem(key_commands.HANDLERS, MSet, _set_all)


@detected_by(
    "unit/state/redis/data_types/test_strings.py",
    "test_rename_or_copy_is_new_grant_with_same_expiry",
)
def rename_keeps_fencing_token(patch: Patch) -> None:
    """I2: a renamed lock keeps its fencing token, which may be lower than the destination's earlier ones."""
    real = key_copies.copy_key

    def hand_on(
        store: Store, name: LockName, hold: Hold, to: LockName, index: int, *, if_absent: bool
    ) -> Any:
        last, store.last_version = store.last_version, hold.version - 1
        outcome = real(store, name, hold, to, 0, if_absent=if_absent)
        store.last_version = max(last, store.last_version)
        return outcome

    patch.setattr(key_copies, "copy_key", hand_on)


@detected_by(
    "unit/state/redis/data_types/test_strings.py",
    "test_rename_serves_waiter_of_source_but_not_of_destination",
)
def rename_keeps_source_key(patch: Patch) -> None:
    """RENAME acts like COPY, so the waiters for the old name stay blocked."""

    def _rename(store: Store, operation: Rename, index: int) -> Any:
        copied = key_commands.HANDLERS[Copy](
            store, Copy(operation.names, not operation.if_absent), index
        )
        return copied if operation.if_absent or copied != Number(1) else Done()

    patch.setitem(key_commands.HANDLERS, Rename, _rename)


# --- deletion and expiry -------------------------------------------------------------------------


@mutant_with(**STRINGS)
def del_promotes_no_waiter(patch: Patch) -> None:
    """I4: DEL frees the lock, but its waiters stay queued until the next release."""
    for module in (key_values, key_deletion):
        patch.setattr(module, "promote", lambda store, names, index, before_ms: None)


@mutant_with(**STRINGS)
def delifeq_ignores_value(patch: Patch) -> None:
    """I7: a delayed DELIFEQ deletes the next holder's lock."""
    real = key_deletion.delex

    def _delete_if(store: Store, operation: DelEx, index: int) -> Any:
        hold = key_values.expire_and_lookup(store, operation.name, index)[1]
        if isinstance(hold, Hold):
            operation = replace(operation, value=hold.owner)
        return real(store, operation, index)

    patch.setitem(key_commands.HANDLERS, DelEx, _delete_if)


@mutant_with(**STRINGS | {"strings": 0.9, "kinds": ("exclusive",), "operations_per_s": 80})
def getdel_keeps_key(patch: Patch) -> None:
    """H1: GETDEL returns the value, but the lock stays held."""

    def _get_delete(store: Store, operation: GetDel, index: int) -> Any:
        hold = key_values.expire_and_lookup(store, operation.name, index)[1]
        return key_values.bulk(hold) if isinstance(hold, Hold | None) else hold

    patch.setitem(table.LARGE_REPLY_HANDLERS, GetDel, _get_delete)


@mutant_with(**STRINGS)
def pexpire_counts_from_grant_time(patch: Patch) -> None:
    """H7: an extended hold expires too early."""
    real = key_expiry.expire

    def _expire(store: Store, operation: Expire, index: int) -> Any:
        hold = key_values.expire_and_lookup(store, operation.name, index)[1]
        if isinstance(hold, Hold):
            age_ms = store.clock_ms - hold.acquired_ms
            operation = replace(operation, ms=operation.ms - age_ms)
        return real(store, operation, index)

    patch.setitem(key_commands.HANDLERS, Expire, _expire)


# --- scripts -------------------------------------------------------------------------------------


@mutant_with(**STRINGS)
def script_runs_on_only_one_replica(patch: Patch) -> None:
    """I10: the other replicas report a script's success without running it."""
    number_of = _replica_numbering()
    real = scripts.eval_script

    def evaluate(store: Store, operation: Eval, index: int) -> Any:
        if number_of(store) % 3 == 0:
            return real(store, operation, index)
        return scripts.encode_reply(1)

    patch.setitem(table.LARGE_REPLY_HANDLERS, Eval, evaluate)
    patch.setattr(scripts, "eval_script", evaluate)


@detected_by("unit/state/redis/scripts/test_script_clock.py", "test_replicas_get_same_time")
def script_time_uses_local_clock(patch: Patch) -> None:
    """I12: TIME does not come from the log entry."""
    number_of = _replica_numbering()
    real = scripts.ScriptContext.call

    def call(self: scripts.ScriptContext, words: list[bytes]) -> Reply:
        told = real(self, words)
        if words[0].lower() != b"time":
            return told
        assert isinstance(told, list)
        return [b"%d" % (int(told[0]) + number_of(self.ledger)), told[1]]  # type: ignore[arg-type]

    patch.setattr(scripts.ScriptContext, "call", call)


@detected_by(
    "unit/state/redis/scripts/test_script_clock.py", "test_time_ignores_forward_clock_jump"
)
def script_time_jumps_with_wall_clock(patch: Patch) -> None:
    """I8: deadlines that a script compares with TIME pass early."""
    patch.setattr(ScriptClock, "offset_at", lambda self, clock_ms, unix_offset_ms: unix_offset_ms)


@mutant_with(**STRINGS | {"snapshot_entries": 20, "faults": KILLS})
def snapshot_loses_scripts(patch: Patch) -> None:
    """I10: EVALSHA fails with NOSCRIPT on a replica that was restored from a snapshot."""
    mutate_restored(patch, lambda table: table.scripts.clear())


@mutant_with(**STRINGS)
def script_flush_affects_only_one_replica(patch: Patch) -> None:
    """I10: SCRIPT FLUSH affects only one replica."""
    number_of = _replica_numbering()
    real = scripts.script_flush

    def flush(store: Store, operation: ScriptFlush, index: int) -> Done:
        return real(store, operation, index) if number_of(store) % 3 == 0 else Done()

    patch.setitem(scripts.HANDLERS, ScriptFlush, flush)


# --- tries that are rejected without a log entry -------------------------------------------------


@detected_by(
    "unit/node/requests/test_contended_fast_path.py",
    "test_no_fast_rejection_behind_own_forwarded_release",
)
def follower_rejects_try_from_stale_state(patch: Patch) -> None:
    """H1: a rejection is stale, because no leader confirmed that the lock is still held."""
    real = Node.submit

    def submit(self: Node, client: Any, operations: Sequence[Operation]) -> None:
        if not self.core.is_leader and client is not None and len(operations) == 1:
            trial = DryRun(self.table)
            trial.start_entry(self.table.clock_ms)
            outcome = trial.try_apply(operations[0])
            if outcome is not None:
                self.replies.append((client, [outcome]))
                return
        real(self, client, operations)

    patch.setattr(Node, "submit", submit)


# --- transactions --------------------------------------------------------------------------------


@mutant_with(**STRINGS)
def exec_skips_last_command(patch: Patch) -> None:
    """EXEC is not atomic: it replies for a command that it did not execute."""
    real = transactions.execute

    def execute(store: Store, operation: Exec, index: int, do: transactions.ApplyStep) -> Any:
        shorter = replace(operation, steps=operation.steps[:-1])
        done = real(store, shorter, index, do)
        if isinstance(done, ExecResult) and done.results is not None:
            return ExecResult((*done.results, Done()))
        return done

    patch.setattr(transactions, "execute", execute)


@mutant_with(**STRINGS)
def exec_ignores_watched_keys(patch: Patch) -> None:
    """EXEC succeeds although a watched lock was acquired and released in the meantime."""
    patch.setattr(transactions, "is_unchanged", lambda store, name, number, index: True)


@detected_by("unit/state/redis/scripts/test_transactions.py", "test_enqueue_does_not_trigger_watch")
def new_waiter_aborts_watching_exec(patch: Patch) -> None:
    """EXEC aborts because a watched lock's record was replaced, although its holds are unchanged."""
    real = Store.put

    def put(self: Store, name: LockName, before: Lock | None, after: Lock) -> None:
        real(self, name, before, after)
        self.touch_watched(name)

    patch.setattr(Store, "put", put)


@detected_by("unit/state/redis/scripts/test_transactions.py", "test_expiry_triggers_watch")
def watch_misses_expiry(patch: Patch) -> None:
    """An expiry does not count as a change of a watched key."""
    real = releases.expire_due

    def end_due(store: Store, index: int) -> None:
        watched, changes = store.watched.copy(), store.last_change_number
        real(store, index)
        store.watched, store.last_change_number = watched, changes

    patch.setattr(releases, "expire_due", end_due)


@mutant_with(**STRINGS | {"snapshot_entries": 20, "faults": KILLS})
def snapshot_loses_watched_keys(patch: Patch) -> None:
    """I10: EXEC aborts on a replica that was restored from a snapshot, and succeeds on the others."""

    def change(table: LockTable) -> None:
        table.watched.clear()
        table.watched_bytes = table.last_change_number = 0

    mutate_restored(patch, change)


@detected_by(
    "unit/state/redis/scripts/test_transactions.py", "test_watches_survive_snapshot_restore"
)
def snapshot_loses_size_of_watched_keys(patch: Patch) -> None:
    """A replica that was restored from a snapshot would evict watched keys later than the others."""
    mutate_restored(patch, lambda table: setattr(table, "watched_bytes", 0))


@mutant_with(**QUEUES)
def del_event_is_emitted_while_lock_is_shared(patch: Patch) -> None:
    """A client that waits for the `del` event retries too early, and then waits forever."""

    def _tell_deletion(self: Store, name: LockName, emits_del: bool) -> None:
        if emits_del:
            self.events.append(LockEvent("del", name, b"", 0))

    patch.setattr(Store, "_emit_del_event", _tell_deletion)


@detected_by(
    "unit/state/locks/test_expiry_backlog.py",
    "test_script_does_not_overwrite_grant_that_its_other_key_triggers",
)
def script_starts_before_overdue_expiries_of_its_keys(patch: Patch) -> None:
    """A script finds a key free, although an overdue expiry should have granted the key to a waiter."""
    patch.setattr(releases, "expire_overdue_together", lambda store, names, index: ())


@detected_by(
    "unit/state/locks/test_deferred_handoffs.py",
    "test_lock_command_in_transaction_grants_nothing_that_set_overwrites",
)
def waiter_is_granted_lock_during_transaction(patch: Patch) -> None:
    """I50: a transaction that frees a key can overwrite the waiter's grant."""
    patch.setattr(table, "_COMPOUND_OPERATIONS", frozenset())


@detected_by(
    "unit/state/locks/test_deferred_handoffs.py",
    "test_lock_command_in_transaction_grants_nothing_that_set_overwrites",
)
def lock_command_in_transaction_performs_handoffs(patch: Patch) -> None:
    """I50: a transaction with a LOCK command can overwrite the waiter's grant."""
    edit_source(
        patch,
        LockTable.apply_transaction_step,
        "self.legacy.lock_steps_hand_off_immediately",
        "True",
    )


@mutant_with(**STRINGS)
def deferred_handoffs_are_dropped(patch: Patch) -> None:
    """I4: a waiter stays queued for a lock that a script has freed."""
    patch.setattr(table, "promote_deferred", lambda store, index: (_ for _ in ()))
