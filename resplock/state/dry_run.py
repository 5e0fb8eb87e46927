"""Read-only execution of operations, so that a failed acquire can be rejected without a log entry.

Pure. A `DryRun` is a `LockTable` that reads from another one. It runs the regular operation code, so there is
only one set of rules. The first attempted write raises `WouldChange`, and the operation then has to go
through the log.

Invariant: the underlying state, including its totals, is never modified. Every mutating method of `Ledger` is
therefore overridden here, and its components are replaced with read-only views.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, cast

from resplock import limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireHold,
    Advice,
    Answer,
    ClientId,
    Evaluate,
    Operation,
    Published,
    SetString,
)
from resplock.script import Dialect, Program
from resplock.state.backoff import HoldMeans
from resplock.state.collections import Collection, Collections
from resplock.state.groups import ClientGroups, Groups
from resplock.state.ledger import Slot
from resplock.state.queues import Queues
from resplock.state.records import Hold, Lock, Place, SpentHold, Totals
from resplock.state.redis import scripts
from resplock.state.script_cache import ScriptCache
from resplock.state.slotmap import SlotMap
from resplock.state.table import LockTable
from resplock.state.undo import Savepoint
from resplock.types import LockName, StampMs

TRIES: Final = frozenset({Acquire, AcquireHold, SetString, AcquireAll, Evaluate})
"""The operation types that may have no effect because a lock is held."""


class WouldChange(Exception):
    """Raised to abort an operation that is about to modify the state."""


def looks_refused(table: LockTable, operation: Operation) -> bool:
    """Return whether a `DryRun` is likely to reject the operation. Fast, and False for most that succeed."""
    kind = type(operation)
    if kind is Acquire or kind is AcquireHold:
        operation = cast(Acquire, operation)
        lock = table.locks.get(operation.name)
        if lock is None:
            return False
        return lock.extra is not None or lock.holds[0].owner != operation.owner
    if kind is SetString:
        operation = cast(SetString, operation)
        return operation.condition == "NX" and table.locks.get(operation.name) is not None
    if kind is AcquireAll:
        operation = cast(AcquireAll, operation)
        return any(table.locks.get(name) is not None for name in operation.names)
    if kind is Evaluate:
        return _looks_idle(table, cast(Evaluate, operation))
    return False


def _looks_idle(table: LockTable, script: Evaluate) -> bool:
    """Return whether a script is read-only, or names a held lock whose owner is not among its arguments."""
    if script.read_only:
        return True
    for name in script.names:
        lock = table.locks.get(name)
        if lock is not None and lock.holds and lock.holds[0].owner not in script.arguments:
            return True
    return False


def is_try(operation: Operation) -> bool:
    """Return whether an operation is eligible for a dry run: it neither queues nor has a REQUEST ID."""
    if isinstance(operation, Acquire | AcquireAll):
        options = operation.options
        if options is not None and (options.wait_ms or not options.blocking):
            return False
        return not operation.request
    if isinstance(operation, SetString):
        return operation.condition == "NX"
    return isinstance(operation, Evaluate)


class CopiedLocks(SlotMap[Lock]):
    """A view of the locks whose `writable` returns a scratch slot that contains only the requested lock."""

    def __init__(self, locks: SlotMap[Lock]) -> None:
        self._all = locks
        self._copies: list[tuple[Slot, LockName, Lock | None]] = []

    def get(self, name: LockName) -> Lock | None:
        return self._all.get(name)

    def writable(self, name: LockName) -> Slot:
        lock = self._all.get(name)
        slot = {} if lock is None else {name: lock}
        self._copies.append((slot, name, lock))
        return slot

    def were_unchanged(self) -> bool:
        """Return whether all scratch slots created since the last call are unmodified."""
        copies, self._copies = self._copies, []
        return all(
            slot.get(name) is lock and len(slot) == (lock is not None)
            for slot, name, lock in copies
        )


class ReadOnlyCollections(Collections):
    """A read-only view of the collections."""

    def __init__(self, collections: Collections) -> None:
        self._known = collections

    def get(self, name: LockName) -> Collection | None:
        return self._known.get(name)

    def writable(self, name: LockName) -> Collection:
        raise WouldChange

    def add(self, name: LockName, collection: Collection) -> None:
        raise WouldChange

    def remove(self, name: LockName) -> Collection:
        raise WouldChange


class ReadOnlyMeans(HoldMeans):
    """A read-only view of the mean hold times."""

    def __init__(self, means: HoldMeans) -> None:
        self._all = means

    def advice(
        self, name: LockName, lock: Lock, ahead: int, stamp_ms: int, left_ms: int = 0
    ) -> Advice:
        return self._all.advice(name, lock, ahead, stamp_ms, left_ms)

    def observe(self, name: LockName, held_ms: int) -> None:
        raise WouldChange


class ReadOnlyOwners(Groups[bytes, LockName]):
    """A read-only view of the index of locks by owner."""

    def __init__(self, owners: Groups[bytes, LockName]) -> None:
        self._all = owners

    def has(self, key: bytes, member: LockName) -> bool:
        return self._all.has(key, member)


class ReadOnlyClients(ClientGroups[Any]):
    """A read-only view of an index of holds or waiters by client."""

    def __init__(self, clients: ClientGroups[Any]) -> None:
        self._all = clients

    def count(self, key: ClientId) -> int:
        return self._all.count(key)


class ReadOnlyScripts(ScriptCache):
    """A read-only view of the script cache. Lookups do not update the LRU order."""

    def __init__(self, known: ScriptCache) -> None:
        self._all = known

    def use(self, sha: bytes) -> Program | None:
        return self._all.look(sha)

    def learn(self, sha: bytes, source: bytes, dialect: Dialect) -> Program:
        raise WouldChange


class ReadOnlyQueues(Queues):
    """A read-only view of the wait queues."""

    def __init__(self, queues: Queues) -> None:
        self._all = queues
        self.by_client = ReadOnlyClients(queues.by_client)

    def ahead_of(self, name: LockName, priority: int) -> int:
        return self._all.ahead_of(name, priority)

    def count(self, name: LockName) -> int:
        return self._all.count(name)

    def front(self, name: LockName) -> Place | None:
        return self._all.front(name)

    def place_of(self, names: Sequence[LockName], owner: bytes) -> Place | None:
        return self._all.place_of(names, owner)

    def position(self, name: LockName, place: Place) -> int:
        return self._all.position(name, place)


class DryRun(LockTable):
    """Computes the same replies as `LockTable.apply`, for operations that modify nothing."""

    def __init__(self, table: LockTable) -> None:
        self._table = table
        self._locks = self.locks = CopiedLocks(table.locks)
        self.collections = ReadOnlyCollections(table.collections)
        self.means = ReadOnlyMeans(table.means)
        self.owners = ReadOnlyOwners(table.owners)
        self.tied = ReadOnlyClients(table.tied)
        self.scripts = ReadOnlyScripts(table.scripts)
        self.queues = ReadOnlyQueues(table.queues)
        self.drawn = 0
        self.by = b""
        self.undo = None
        self.watched = table.watched
        self.users = table.users
        self.shared = table.shared
        self.begin(StampMs(0))
        self._answers: dict[type, Callable[[Any, int], Answer]] = {
            Acquire: self.acquire,
            AcquireHold: self.acquire,
            AcquireAll: self.acquire_all,
            SetString: self.set_string,
            Evaluate: partial(self.answer_long, scripts.evaluate),
        }

    def begin(self, stamp_ms: StampMs) -> None:
        """Start a simulated entry at `stamp_ms`. Reset the budgets, and reset `totals` to collect deltas."""
        self.feature_level = self._table.feature_level
        self.last_version = self._table.last_version
        self.unix_offset_ms = self._table.unix_offset_ms
        self.script_clock = self._table.script_clock
        self.set_clock(stamp_ms)
        self.script_steps_left = limits.SCRIPT_STEPS_TRIED
        self.answer_bytes_left = limits.ANSWER_BYTES_PER_ENTRY
        self.keys_left = limits.KEYS_PER_ENTRY
        self.change_steps = 0
        self.totals = Totals()

    def answer(self, operation: Operation) -> Answer | None:
        """Return the reply that `apply` would give, or None if the operation might modify the state.

        Also return None once the entry has exhausted its budget of script steps (limits.SCRIPT_STEPS_TRIED),
        reply bytes or keys.
        """
        if not is_try(operation) or self.script_steps_left <= 0:
            return None
        if self.answer_bytes_left <= 0 or self.keys_left <= 0:
            return None
        refusals = self.totals.refusals
        outcome = self._outcome(operation)
        if not self._locks.were_unchanged():
            outcome = None
        if outcome is None:
            self.totals.refusals = refusals
        return outcome

    def _outcome(self, operation: Operation) -> Answer | None:
        try:
            return self._answers[type(operation)](operation, 0)
        except WouldChange:
            return None

    def savepoint(self) -> Savepoint | None:
        """Return None, because a dry run has nothing to roll back."""
        return None

    def count_keys(self, db: int) -> int:
        """Defer to `apply`, which removes expired keys before it counts."""
        raise WouldChange

    # --- mutating methods of Ledger ---------------------------------------------------------------

    def next_version(self, index: int) -> int:
        raise WouldChange

    def put(self, name: LockName, before: Lock | None, after: Lock) -> None:
        raise WouldChange

    def put_hold(self, name: LockName, lock: Lock, old: Hold, new: Hold) -> None:
        raise WouldChange

    def add_hold(self, name: LockName, before: Lock | None, after: Lock, hold: Hold) -> None:
        raise WouldChange

    def take_holds(
        self, name: LockName, lock: Lock, gone: list[Hold], spent: Sequence[SpentHold] = ()
    ) -> Lock:
        raise WouldChange

    def add_plain(self, slot: Slot, name: LockName, lock: Lock) -> None:
        raise WouldChange

    def drop_plain(self, slot: Slot, name: LockName, lock: Lock) -> None:
        raise WouldChange

    def add_place(self, place: Place) -> None:
        raise WouldChange

    def remove_place(self, place: Place) -> None:
        raise WouldChange

    def replace_place(self, old: Place, new: Place) -> None:
        raise WouldChange

    def put_back(self, name: LockName, before: Lock | None) -> None:
        raise WouldChange

    def changed(self, name: LockName) -> None:
        raise WouldChange

    def publish(self, message: Published) -> None:
        raise WouldChange
