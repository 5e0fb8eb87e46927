"""Runs a try on the lock table without changing it, to answer refused tries without a log entry.

Pure. A `DryRun` is a lock table that reads from another one. The operations run on it as they are, so that
there is one set of rules; as soon as one is about to change something it is stopped with `WouldChange`, and
has to go through the log.

Invariant: the table that a `DryRun` reads is never changed, its totals included. So every method of `Ledger`
that changes the table is overridden here, and the parts of the table are replaced by views that only read.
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
"""The operations that may change nothing because a lock is held."""


class WouldChange(Exception):
    """Stops an operation that is about to change the table."""


def looks_refused(table: LockTable, operation: Operation) -> bool:
    """Return whether a `DryRun` is likely to refuse this. Quick, and False for most tries that succeed."""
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
    """Return whether a script is read-only, or has the key of a lock whose owner is not an argument."""
    if script.read_only:
        return True
    for name in script.names:
        lock = table.locks.get(name)
        if lock is not None and lock.holds and lock.holds[0].owner not in script.arguments:
            return True
    return False


def is_try(operation: Operation) -> bool:
    """Return whether an operation may change nothing: it neither queues nor has a REQUEST id."""
    if isinstance(operation, Acquire | AcquireAll):
        options = operation.options
        if options is not None and (options.wait_ms or not options.blocking):
            return False
        return not operation.request
    if isinstance(operation, SetString):
        return operation.condition == "NX"
    return isinstance(operation, Evaluate)


class CopiedLocks(SlotMap[Lock]):
    """The locks of a table. A slot that is asked for to be written is a copy with the one lock."""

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
        """Return whether no copy that was made since the last call has been changed."""
        copies, self._copies = self._copies, []
        return all(
            slot.get(name) is lock and len(slot) == (lock is not None)
            for slot, name, lock in copies
        )


class ReadOnlyCollections(Collections):
    """The elements of the keys of a table."""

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
    """The mean hold times of a table."""

    def __init__(self, means: HoldMeans) -> None:
        self._all = means

    def advice(
        self, name: LockName, lock: Lock, ahead: int, stamp_ms: int, left_ms: int = 0
    ) -> Advice:
        return self._all.advice(name, lock, ahead, stamp_ms, left_ms)

    def observe(self, name: LockName, held_ms: int) -> None:
        raise WouldChange


class ReadOnlyOwners(Groups[bytes, LockName]):
    """The locks of each owner of a table."""

    def __init__(self, owners: Groups[bytes, LockName]) -> None:
        self._all = owners

    def has(self, key: bytes, member: LockName) -> bool:
        return self._all.has(key, member)


class ReadOnlyClients(ClientGroups[Any]):
    """The holds or places of each client of a table."""

    def __init__(self, clients: ClientGroups[Any]) -> None:
        self._all = clients

    def count(self, key: ClientId) -> int:
        return self._all.count(key)


class ReadOnlyScripts(ScriptCache):
    """The known scripts of a table. Running one in a `DryRun` does not count as a use."""

    def __init__(self, known: ScriptCache) -> None:
        self._all = known

    def use(self, sha: bytes) -> Program | None:
        return self._all.look(sha)

    def learn(self, sha: bytes, source: bytes, dialect: Dialect) -> Program:
        raise WouldChange


class ReadOnlyQueues(Queues):
    """The queues of a table."""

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
    """Answers operations as `LockTable.apply` would, as long as they change nothing."""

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
        """Begin an entry at this moment, with its budgets. `totals` counts from 0 what it would add."""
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
        """Return what `apply` would answer, or None if the operation might change anything.

        Also None once the scripts of this entry have taken limits.SCRIPT_STEPS_TRIED steps, or its answers
        or keys are used up.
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
        """Return None: there will be nothing to undo."""
        return None

    def count_keys(self, db: int) -> int:
        """Defer to `apply`, which removes expired keys before it counts."""
        raise WouldChange

    # --- the changes of a Ledger -----------------------------------------------------------------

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
