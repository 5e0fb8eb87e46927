"""Read-only execution of operations, so that a failed acquire can be rejected without a log entry.

Pure. A `DryRun` is a `LockTable` that reads from another one. It runs the regular operation code, so there is
only one set of rules. The first attempted write raises `WouldChange`, and the operation then has to go
through the log.

Invariant: the underlying state, including its totals, is never modified. Every mutating method of `Store` is
therefore overridden here, and its components are replaced with read-only views.
"""

from collections.abc import Callable, Sequence
from typing import Any, cast, override

from resplock import limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireExtended,
    Answer,
    BackoffAdvice,
    ClientId,
    Eval,
    Operation,
    PublishedMessage,
    SetString,
)
from resplock.script import Dialect, Program
from resplock.state.components.backoff import MeanHoldTimes
from resplock.state.components.collections import Collection, Collections
from resplock.state.components.queues import WaitQueues
from resplock.state.components.records import CooldownHold, Hold, Lock, QueueEntry
from resplock.state.components.script_cache import ScriptCache
from resplock.state.components.totals import Totals
from resplock.state.containers.multimap import ClientMultiMap, MultiMap
from resplock.state.containers.slotmap import SlotMap
from resplock.state.locks.grants import NO_OPTIONS, is_free_for
from resplock.state.store import Slot
from resplock.state.table import LockTable
from resplock.state.undo import Savepoint
from resplock.types import LockName, TimestampMs


class WouldChange(Exception):
    """Raised to abort an operation that is about to modify the state."""


def is_likely_rejected(table: LockTable, operation: Operation) -> bool:
    """Return whether a `DryRun` is likely to reject the operation. Fast, and False for most that succeed."""
    kind = type(operation)
    if kind is Acquire or kind is AcquireExtended:
        operation = cast(Acquire, operation)
        lock = table.locks.get(operation.name)
        if lock is None or not _is_try(operation):
            return False
        if lock.extra is None:
            return lock.holds[0].owner != operation.owner
        return not is_free_for(table, operation.name, operation.options or NO_OPTIONS)
    if kind is SetString:
        operation = cast(SetString, operation)
        return operation.condition == "NX" and table.locks.get(operation.name) is not None
    if kind is AcquireAll:
        operation = cast(AcquireAll, operation)
        return _is_try(operation) and any(
            table.locks.get(name) is not None for name in operation.names
        )
    if kind is Eval:
        return _is_likely_read_only(table, cast(Eval, operation))
    return False


def _is_likely_read_only(table: LockTable, script: Eval) -> bool:
    """Return whether a script is read-only, or names a held lock whose owner is not among its arguments."""
    if script.read_only:
        return True
    for name in script.names:
        lock = table.locks.get(name)
        if lock is not None and lock.holds and lock.holds[0].owner not in script.arguments:
            return True
    return False


def is_dry_run_candidate(operation: Operation) -> bool:
    """Return whether an operation is eligible for a dry run."""
    if isinstance(operation, (Acquire, AcquireAll)):
        return _is_try(operation)
    if isinstance(operation, SetString):
        return operation.condition == "NX"
    return isinstance(operation, Eval)


def _is_try(operation: Acquire | AcquireAll) -> bool:
    """Return whether an acquire changes nothing if it is rejected: it neither queues nor has a REQUEST ID."""
    if operation.request:
        return False
    options = operation.options
    # Both forms add a waiter: WAIT, and LOCK.ENQUEUE, which queues without blocking.
    return options is None or (options.blocking and not options.wait_ms)


class ScratchLocks(SlotMap[Lock]):
    """A view of the locks whose `writable` returns a scratch slot that contains only the requested lock."""

    def __init__(self, locks: SlotMap[Lock]) -> None:
        self._inner = locks
        self._copies: list[tuple[Slot, LockName, Lock | None]] = []
        """Each scratch slot, with the name and the original record that it was created for."""

    @override
    def get(self, name: LockName) -> Lock | None:
        return self._inner.get(name)

    @override
    def writable(self, name: LockName) -> Slot:
        lock = self._inner.get(name)
        slot = {} if lock is None else {name: lock}
        self._copies.append((slot, name, lock))
        return slot

    def were_unchanged(self) -> bool:
        """Return whether all scratch slots created since the last call are unmodified.

        Fast paths write to a slot directly, which cannot raise `WouldChange`.
        """
        copies, self._copies = self._copies, []
        return all(
            slot.get(name) is lock and len(slot) == (lock is not None)
            for slot, name, lock in copies
        )


class ReadOnlyCollections(Collections):
    """A read-only view of the collections."""

    def __init__(self, collections: Collections) -> None:
        self._inner = collections

    @override
    def get(self, name: LockName) -> Collection | None:
        return self._inner.get(name)

    @override
    def writable(self, name: LockName) -> Collection:
        raise WouldChange

    @override
    def add(self, name: LockName, collection: Collection) -> None:
        raise WouldChange

    @override
    def remove(self, name: LockName) -> Collection:
        raise WouldChange


class ReadOnlyHoldTimes(MeanHoldTimes):
    """A read-only view of the mean hold times."""

    def __init__(self, hold_times: MeanHoldTimes) -> None:
        self._inner = hold_times

    @override
    def advice(
        self, name: LockName, lock: Lock, ahead: int, timestamp_ms: int, left_ms: int = 0
    ) -> BackoffAdvice:
        return self._inner.advice(name, lock, ahead, timestamp_ms, left_ms)

    @override
    def observe(self, name: LockName, held_ms: int) -> None:
        raise WouldChange


class ReadOnlyOwners(MultiMap[bytes, LockName]):
    """A read-only view of the index of locks by owner."""

    def __init__(self, owners: MultiMap[bytes, LockName]) -> None:
        self._inner = owners

    @override
    def has(self, key: bytes, member: LockName) -> bool:
        return self._inner.has(key, member)

    @override
    def count(self, key: bytes) -> int:
        return self._inner.count(key)


class ReadOnlyClients(ClientMultiMap[Any]):
    """A read-only view of an index of holds or waiters by client."""

    def __init__(self, clients: ClientMultiMap[Any]) -> None:
        self._inner = clients

    @override
    def count(self, key: ClientId) -> int:
        return self._inner.count(key)


class ReadOnlyScripts(ScriptCache):
    """A read-only view of the script cache. Lookups do not update the LRU order."""

    def __init__(self, scripts: ScriptCache) -> None:
        self._inner = scripts

    @override
    def get(self, sha: bytes) -> Program | None:
        return self._inner.peek(sha)

    @override
    def charge(self, sha: bytes, sender: bytes) -> None:
        """Do nothing: like the LRU order, the accounts change only through the log."""

    @override
    def add(
        self, sha: bytes, source: bytes, dialect: Dialect, is_single_use: bool = False
    ) -> Program:
        raise WouldChange


class ReadOnlyQueues(WaitQueues):
    """A read-only view of the wait queues."""

    def __init__(self, queues: WaitQueues) -> None:
        self._inner = queues
        self.by_client = ReadOnlyClients(queues.by_client)

    @override
    def count_ahead(self, name: LockName, priority: int) -> int:
        return self._inner.count_ahead(name, priority)

    @override
    def count(self, name: LockName) -> int:
        return self._inner.count(name)

    @override
    def front(self, name: LockName) -> QueueEntry | None:
        return self._inner.front(name)

    @override
    def find_waiter(self, names: tuple[LockName, ...], owner: bytes) -> QueueEntry | None:
        return self._inner.find_waiter(names, owner)

    @override
    def position(self, name: LockName, waiter: QueueEntry) -> int:
        return self._inner.position(name, waiter)


class DryRun(LockTable):
    """Computes the same replies as `LockTable.apply`, for operations that modify nothing."""

    def __init__(self, table: LockTable) -> None:
        # `super().__init__` would build an empty state. Set only what the handlers below read.
        self._table = table
        self._locks = self.locks = ScratchLocks(table.locks)
        self.collections = ReadOnlyCollections(table.collections)
        self.hold_times = ReadOnlyHoldTimes(table.hold_times)
        self.owners = ReadOnlyOwners(table.owners)
        self.on_close_holds = ReadOnlyClients(table.on_close_holds)
        self.scripts = ReadOnlyScripts(table.scripts)
        self.queues = ReadOnlyQueues(table.queues)
        self.entry_random_count = 0
        self.sender = b""
        self.undo = None
        self.deferred_handoffs = None
        self.watched = table.watched
        self.users = table.users
        self.interner = table.interner
        self.start_entry(TimestampMs(0))
        self._handlers: dict[type, Callable[[Any, int], Answer]] = {
            Acquire: self.acquire,
            AcquireExtended: self.acquire,
            AcquireAll: self.acquire_all,
            SetString: self.set_string,
            Eval: self.eval_script,
        }

    @override
    def break_cycles(self) -> None:
        """Make this object unusable, so that dropping it also drops its references to the state."""
        self._handlers.clear()

    def start_entry(self, timestamp_ms: TimestampMs) -> None:
        """Start a simulated entry at `timestamp_ms`. Reset the budgets, and reset `totals` to
        collect deltas.
        """
        self.feature_level = self._table.feature_level
        self.legacy = self._table.legacy
        self.journal = self._table.journal
        self.last_version = self._table.last_version
        self.restored_version = self._table.restored_version
        self.unix_offset_ms = self._table.unix_offset_ms
        self.script_clock = self._table.script_clock
        self.set_clock(timestamp_ms)
        self.script_steps_left = limits.SCRIPT_DRY_RUN_STEPS_PER_TURN
        # Large answers count only in part, and these must fit into one peer message with the logged ones.
        self.reply_bytes_left = limits.ANSWER_BYTES_PER_ENTRY // limits.LARGE_ANSWER_DIVISOR
        self.keys_left = limits.KEYS_PER_ENTRY
        self.uncharged_steps = 0
        self.totals = Totals()

    def try_apply(self, operation: Operation) -> Answer | None:
        """Return the reply that `apply` would give, or None if the operation might modify the state.

        Also return None once the entry has exhausted its budget of script steps
        (limits.SCRIPT_DRY_RUN_STEPS_PER_TURN), reply bytes or keys.
        """
        if not is_dry_run_candidate(operation) or self.script_steps_left <= 0:
            return None
        if self.reply_bytes_left <= 0 or self.keys_left <= 0:
            return None
        rejections = self.totals.refusals
        journal = self.journal
        # The revision rises when the journal notes a late attempt: a command that uses a hold after its loss.
        revision = 0 if journal is None else journal.losses.revision
        outcome = self._run_handler(operation)
        if not self._locks.were_unchanged():
            outcome = None
        if journal is not None and journal.losses.revision != revision:
            outcome = (
                None  # A late attempt must be logged, so that its record survives this leader.
            )
        if outcome is None:
            # The operation goes through the log, where `apply` counts its rejection.
            self.totals.refusals = rejections
        return outcome

    def _run_handler(self, operation: Operation) -> Answer | None:
        try:
            # There is no log index. Only writes would use it.
            return self._handlers[type(operation)](operation, 0)
        except WouldChange:
            return None

    @override
    def savepoint(self) -> Savepoint | None:
        """Return None, because a dry run has nothing to roll back."""
        return None

    @override
    def count_keys(self, db: int) -> int:
        """Defer to `apply`, which removes expired keys before it counts."""
        raise WouldChange

    # --- mutating methods of Store ----------------------------------------------------------------

    @override
    def next_version(self, index: int) -> int:
        raise WouldChange

    @override
    def put(self, name: LockName, before: Lock | None, after: Lock) -> None:
        raise WouldChange

    @override
    def put_hold(self, name: LockName, lock: Lock, old: Hold, new: Hold) -> None:
        raise WouldChange

    @override
    def add_hold(self, name: LockName, before: Lock | None, after: Lock, hold: Hold) -> None:
        raise WouldChange

    @override
    def remove_holds(
        self,
        name: LockName,
        lock: Lock,
        removed: list[Hold],
        cooldowns: Sequence[CooldownHold],
        end: str,
        reason: bytes = b"",
    ) -> Lock:
        raise WouldChange

    @override
    def add_plain(self, slot: Slot, name: LockName, lock: Lock) -> None:
        raise WouldChange

    @override
    def remove_plain(self, slot: Slot, name: LockName, lock: Lock, hold: Hold, end: str) -> None:
        raise WouldChange

    @override
    def add_waiter(self, waiter: QueueEntry) -> None:
        raise WouldChange

    @override
    def remove_waiter(self, waiter: QueueEntry, end: str | None) -> None:
        raise WouldChange

    @override
    def replace_waiter(self, old: QueueEntry, new: QueueEntry) -> None:
        raise WouldChange

    @override
    def roll_back_lock(self, name: LockName, before: Lock | None) -> None:
        raise WouldChange

    @override
    def touch_watched(self, name: LockName) -> None:
        raise WouldChange

    @override
    def notify(self, kind: str, name: LockName) -> None:
        raise WouldChange

    @override
    def publish(self, message: PublishedMessage) -> None:
        raise WouldChange
