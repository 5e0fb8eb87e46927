"""The undo log, which rolls back a script or transaction that exceeds a limit.

Pure and deterministic: all replicas roll back the same changes and end in the same state.

An `UndoLog` is opened for each transaction, for each script that needs the interpreter, and at the memory
limit (`oom`). While it is open, the previous value of every modified record is saved. Other commands bypass
it and have no overhead. Updates to mean hold times and cached REQUEST replies are hard to reverse and rarely
read in the meantime, so they are buffered and applied at the end. A closed log is empty, and is reused.

Invariant: after `roll_back`, the state is identical to the state at the savepoint, including the order of
elements. The only exception is that newly cached scripts stay cached.
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, final, override

from resplock.compiled import mypyc_attr
from resplock.operations import Answer
from resplock.state.components.backoff import MeanHoldTimes
from resplock.state.components.collections import CollectionUndoLog
from resplock.state.components.records import CachedReply, Lock, QueueEntry, TotalsRecord
from resplock.state.components.reply_cache import ReplyCache
from resplock.state.components.script_clock import ScriptClock
from resplock.state.containers.slotmap import SlotMap
from resplock.types import LockName

if TYPE_CHECKING:
    from resplock.state.components.libraries import Libraries
    from resplock.state.store import Store


class UndoLoggedLocks(SlotMap[Lock]):
    """A wrapper around the locks that saves a lock's record in `before` ahead of each write."""

    def __init__(self, locks: SlotMap[Lock]) -> None:
        self.inner = locks
        # Inherited reads use the wrapped map's storage. Its views are served by `inner.writable`.
        self._slots, self._allocated = locks._slots, locks._allocated
        self._views = []
        self.before: list[tuple[LockName, Lock | None]] = []

    @override
    def get(self, name: LockName) -> Lock | None:
        return self.inner.get(name)  # which remembers the name's slot for `writable`

    @override
    def writable(self, name: LockName) -> dict[LockName, Lock]:
        slot = self.inner.writable(name)
        self.before.append((name, slot.get(name)))
        return slot


class BufferedHoldTimes(MeanHoldTimes):
    """A wrapper around the mean hold times that buffers new samples in `observed`."""

    def __init__(self, hold_times: MeanHoldTimes) -> None:
        self.inner = hold_times
        self._totals = hold_times._totals
        self.by_lock = hold_times.by_lock
        self.observed: list[tuple[LockName, int]] = []

    @override
    def observe(self, name: LockName, held_ms: int) -> None:
        self.observed.append((name, held_ms))

    def flush(self) -> None:
        """Move the buffered samples to the underlying means, in order."""
        if self.observed:
            for name, held_ms in self.observed:
                self.inner.observe(name, held_ms)
            self.observed.clear()


type _RequestKey = tuple[bytes, bytes, LockName]
"""An owner, a REQUEST ID and a key of its scope."""


class BufferedReplyCache(ReplyCache):
    """A wrapper around the REQUEST reply cache that keeps new replies in `buffered`."""

    def __init__(self, reply_cache: ReplyCache) -> None:
        self.inner = reply_cache
        self.buffered: dict[_RequestKey, CachedReply] = {}
        """By the first key of each reply's scope."""
        self._first_keys: dict[_RequestKey, _RequestKey] = {}
        """Maps each key of a scope to its first. A rollback leaves stale entries."""
        self.overwritten: list[CachedReply] = []
        """The replies that `update` has replaced, in order."""

    @override
    def get(self, owner: bytes, request: bytes, names: tuple[LockName, ...]) -> CachedReply | None:
        oldest: CachedReply | None = None
        for name in self.inner.scope(names):
            key = self._first_keys.get((owner, request, name))
            cached = None if key is None else self.buffered.get(key)
            if cached is None or name not in self.inner.scope(cached.names):
                continue
            if oldest is None or cached.sequence < oldest.sequence:
                oldest = cached
        return self.inner.get(owner, request, names) or oldest

    @override
    def add(
        self,
        owner: bytes,
        request: bytes,
        names: tuple[LockName, ...],
        outcome: Answer,
        *,
        index: int,
        timestamp_ms: int,
        is_revocable: bool = False,
        connection: int = 0,
    ) -> None:
        scope = self.inner.scope(names)
        for name in scope:
            self._first_keys[owner, request, name] = owner, request, scope[0]
        # Until `flush`, `deadline_ms` holds the timestamp.
        self.buffered[owner, request, scope[0]] = CachedReply(
            owner,
            request,
            index,
            timestamp_ms,
            names[0],
            outcome,
            names[1:],
            self.next_sequence(index),
            is_revocable,
            connection,
        )

    @override
    def next_sequence(self, index: int) -> int:
        return self.inner.next_sequence(index) + len(self.buffered)

    @override
    def update(self, cached: CachedReply) -> None:
        before = self.get(cached.owner, cached.request, cached.names)
        assert before is not None, "REQUEST ID has no cached reply"
        self.overwritten.append(before)
        self.overwrite(cached)

    def overwrite(self, cached: CachedReply) -> None:
        """Update a reply, wherever it is stored, without recording the change."""
        key = cached.owner, cached.request, self.inner.scope(cached.names)[0]
        if key in self.buffered:
            self.buffered[key] = cached
        else:
            self.inner.update(cached)

    @override
    def has_owner(self, owner: bytes) -> bool:
        return self.inner.has_owner(owner) or any(
            cached.owner == owner for cached in self.buffered.values()
        )

    @override
    def of_owner(self, owner: bytes) -> list[CachedReply]:
        buffered = [cached for cached in self.buffered.values() if cached.owner == owner]
        return self.inner.of_owner(owner) + buffered

    @override
    def growth_bytes(self, replies: Iterable[CachedReply]) -> int:
        return self.inner.growth_bytes(replies)

    @property
    def buffered_bytes(self) -> int:
        """How much the buffered replies will add to the data; see `memory`."""
        return self.inner.growth_bytes(self.buffered.values())

    def flush(self) -> None:
        """Move the buffered replies to the underlying cache, in order."""
        if not self._first_keys and not self.overwritten:
            return
        for each in self.buffered.values():
            self.inner.add(
                each.owner,
                each.request,
                each.names,
                each.outcome,
                is_revocable=each.is_revocable,
                connection=each.connection,
                index=each.index,
                timestamp_ms=each.deadline_ms,  # `add` has stored the timestamp in this field
            )
        self.buffered.clear()
        self._first_keys.clear()
        self.overwritten.clear()


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class Savepoint:
    """A rollback target: the state's scalar values, and the length of each undo list at that time."""

    __slots__ = (
        "cached_replies",
        "change_numbers",
        "elements",
        "ended_waits",
        "events",
        "has_flushed_scripts",
        "hold_time_samples",
        "is_outermost",
        "items",
        "journal_records",
        "keys",
        "last_change_number",
        "last_version",
        "libraries",
        "locks",
        "overwritten_replies",
        "ready_keys",
        "script_clock",
        "totals",
        "used_bytes",
        "waiters",
    )

    def __init__(self, store: Store, undo: UndoLog, *, is_outermost: bool) -> None:
        self.is_outermost = is_outermost
        self.used_bytes: int = store.memory.used_bytes
        self.totals = store.totals.values()
        self.last_version = store.last_version
        self.last_change_number = store.last_change_number
        self.script_clock: ScriptClock | None = store.script_clock
        self.libraries: Libraries = store.libraries
        self.events = len(store.events)
        self.journal_records = len(undo.journal_records)
        self.ended_waits = len(store.ended_waits)
        self.ready_keys = len(store.blocked_pops.ready_keys)
        self.locks = len(undo.locks.before)
        self.hold_time_samples = len(undo.hold_times.observed)
        self.cached_replies = len(undo.reply_cache.buffered)
        self.overwritten_replies = len(undo.reply_cache.overwritten)
        self.change_numbers = len(undo.change_numbers)
        self.waiters = len(undo.waiters)
        self.keys = len(undo.collections.keys)
        self.elements = len(undo.collections.elements)
        self.items = len(undo.collections.items)
        self.has_flushed_scripts = undo.flushed_scripts is not None


@final
class UndoLog:
    """The undo log. At most one is open at a time; a script inside a transaction shares the open log."""

    __slots__ = (
        "change_numbers",
        "collections",
        "flushed_scripts",
        "has_large_value",
        "hold_times",
        "in_transaction",
        "journal_records",
        "locks",
        "reply_cache",
        "waiters",
    )

    def __init__(self, store: Store) -> None:
        self.locks = UndoLoggedLocks(store.locks)
        self.hold_times = BufferedHoldTimes(store.hold_times)
        self.reply_cache = BufferedReplyCache(store.reply_cache)
        self.collections = CollectionUndoLog()
        self.in_transaction = False
        """Whether a transaction is running, in which case scripts share its step budget."""
        self.has_large_value = False
        """Whether a script has passed a large value to a command; see `large_writes`."""
        self.waiters: list[tuple[QueueEntry | None, QueueEntry | None]] = []
        """Changes to waiters, as (before, after) pairs."""
        self.change_numbers: list[tuple[LockName, int]] = []
        """Changed watched keys, each with its previous change number."""
        self.flushed_scripts: tuple[list[bytes], list[tuple[bytes, bytes]]] | None = None
        """The scripts that were cached before the first SCRIPT FLUSH; None if there was no flush."""
        self.journal_records: list[Callable[[], None]] = []
        """The journal's deferred calls, which run once the changes can no longer be rolled back."""

    def wraps(self, store: Store) -> bool:
        """Return whether this closed log was created for the store's current components."""
        return (
            self.locks.inner is store.locks
            and self.hold_times.inner is store.hold_times
            and self.reply_cache.inner is store.reply_cache
        )

    def clear(self) -> None:
        """Discard the undo records, because the changes are final. The buffers must have been flushed."""
        self.locks.before.clear()
        self.collections.clear()
        self.in_transaction = self.has_large_value = False
        self.waiters.clear()
        self.change_numbers.clear()
        self.flushed_scripts = None
        self.journal_records.clear()


def create_savepoint(store: Store) -> Savepoint:
    """Start recording changes, and return a savepoint for `roll_back` and `release_savepoint`.

    Savepoints can nest.
    """
    undo, is_outermost = store.undo, store.undo is None
    if undo is None:
        undo = store.spare_undo
        if undo is None or not undo.wraps(store):
            undo = store.spare_undo = UndoLog(store)
        store.undo = undo
        store.locks, store.hold_times, store.reply_cache = (
            undo.locks,
            undo.hold_times,
            undo.reply_cache,
        )
        store.collections.undo_log = undo.collections
    return Savepoint(store, undo, is_outermost=is_outermost)


def release_savepoint(store: Store, savepoint: Savepoint) -> None:
    """Release a savepoint and keep its changes. An enclosing savepoint can still roll them back."""
    undo = store.undo
    if undo is None or not savepoint.is_outermost:  # the outermost savepoint closes the log
        return
    store.undo = None
    store.locks, store.hold_times, store.reply_cache = (
        undo.locks.inner,
        undo.hold_times.inner,
        undo.reply_cache.inner,
    )
    store.collections.undo_log = None
    undo.hold_times.flush()
    undo.reply_cache.flush()
    if undo.journal_records and store.journal is not None:
        store.journal.commit(undo.journal_records)
    undo.clear()


def roll_back(store: Store, savepoint: Savepoint) -> None:
    """Undo all changes since a savepoint. The caller must still call `release_savepoint`."""
    undo = store.undo
    assert undo is not None, "changes are not being recorded"
    saved = undo.locks.before
    # Iterate in reverse, so that each lock's oldest saved record wins.
    before = dict(reversed(saved[savepoint.locks :]))
    for name, lock in before.items():
        store.roll_back_lock(name, lock)
    # This also drops the records that `roll_back_lock` has just saved.
    del saved[savepoint.locks :]
    store.collections.undo(savepoint.keys, savepoint.elements, savepoint.items)
    store.queues.undo(undo.waiters[savepoint.waiters :])
    del undo.waiters[savepoint.waiters :]
    for name, number in reversed(undo.change_numbers[savepoint.change_numbers :]):
        store.watched[name] = number
    del undo.change_numbers[savepoint.change_numbers :]
    del undo.hold_times.observed[savepoint.hold_time_samples :]
    while len(undo.reply_cache.overwritten) > savepoint.overwritten_replies:
        undo.reply_cache.overwrite(undo.reply_cache.overwritten.pop())
    for key in list(undo.reply_cache.buffered)[savepoint.cached_replies :]:
        del undo.reply_cache.buffered[key]
    # SCRIPT FLUSH ran after this savepoint.
    if undo.flushed_scripts is not None and not savepoint.has_flushed_scripts:
        store.scripts.undo_clear(*undo.flushed_scripts)
        undo.flushed_scripts = None
    store.libraries = savepoint.libraries
    store.totals.restore(TotalsRecord(*savepoint.totals))
    store.last_version, store.last_change_number = (
        savepoint.last_version,
        savepoint.last_change_number,
    )
    store.script_clock = savepoint.script_clock
    del store.events[savepoint.events :]
    del undo.journal_records[savepoint.journal_records :]
    del store.ended_waits[savepoint.ended_waits :]
    del store.blocked_pops.ready_keys[savepoint.ready_keys :]
