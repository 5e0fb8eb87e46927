"""Linearizable reads on the leader, with one ReadIndex round for all queries of a turn.

Pure. A query is evaluated on the applied state once a quorum has confirmed the leader after the query was
submitted (Raft thesis, section 6.4). A hold is overdue if it has expired by the clock but not yet in the log.
A query that would see an overdue hold is deferred until an entry has ended that hold. So once one client has
seen a hold expire, it has expired for all clients.

Invariant: each client gets its results in the order of its queries.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import final

from resplock import limits
from resplock.errors import CommandError
from resplock.node.batches import Client, Replies
from resplock.node.requests.query_window import QueryWindow
from resplock.node.submissions import source_of
from resplock.operations import Query, Result, keys_read_by
from resplock.raft.core import RaftCore
from resplock.raft.ready import ReadState
from resplock.state import queries
from resplock.state.table import LockTable
from resplock.types import LockName, TimestampMs

type PendingQuery = tuple[Client, Query]


@final
class Reads:
    """The outstanding queries of one node."""

    __slots__ = ("_deferred", "_is_throttled", "_rounds", "_serial", "_window", "errors", "queued")

    def __init__(self) -> None:
        self.queued: list[PendingQuery] = []
        """The queries that wait for the next ReadIndex round, or to be forwarded to the leader."""
        self._rounds: dict[int, list[PendingQuery]] = {}
        """The queries of each started ReadIndex round, by read ID."""
        self._window = QueryWindow()
        self._is_throttled = False
        """Whether the last `start` filled the window."""
        self._serial = 0
        """The last read ID. IDs start at 1, so that 0 can mean none."""
        self._deferred: dict[object, deque[tuple[Client, Query, TimestampMs]]] = {}
        """The confirmed queries that wait for an overdue hold to end, or behind such a query of the same
        client, by `source_of`. Each has the replicated time at which it was confirmed.
        """
        self.errors: list[Exception] = []
        """Internal errors that the runtime has not logged yet."""

    @property
    def has_pending(self) -> bool:
        """Whether any query is outstanding."""
        return bool(self.queued or self._rounds or self._deferred)

    @property
    def has_deferred(self) -> bool:
        """Whether any query is waiting for an entry to end an overdue hold."""
        return bool(self._deferred)

    @property
    def can_resume(self) -> bool:
        """Whether queries have waited for the window, which has room again."""
        return self._is_throttled and self._window.has_room and bool(self.queued)

    def submit(self, client: Client, query: Query) -> None:
        """Queue a query for the next turn."""
        self.queued.append((client, query))

    def withdraw(self, is_withdrawn: Callable[[Client], bool]) -> list[Client]:
        """Drop the queries of the clients that match `is_withdrawn`, which must depend only on their source.

        Return one client per dropped query, oldest first.
        """
        withdrawn: list[Client] = []
        for source, waiting in list(self._deferred.items()):
            if is_withdrawn(waiting[0][0]):
                withdrawn += [client for client, _, _ in self._deferred.pop(source)]
        for pending in (*self._rounds.values(), self.queued):
            withdrawn += [client for client, _ in pending if is_withdrawn(client)]
            pending[:] = [each for each in pending if not is_withdrawn(each[0])]
        return withdrawn

    def start(self, core: RaftCore, table: LockTable) -> None:
        """Start one ReadIndex round for the queued queries that fit into the window."""
        assert not core.is_degraded, "an unusable state must not serve queries"
        # A new or overloaded leader declines. The queries then stay queued for a later turn.
        if self._window.has_room and core.read_index(self._serial + 1):
            self._serial += 1
            count = self._window.fill(self._serial, self.queued, table)
            self._rounds[self._serial], self.queued = self.queued[:count], self.queued[count:]
        self._is_throttled = not self._window.has_room

    def _take_round(self, read_id: int) -> list[PendingQuery]:
        self._window.remove(read_id)
        return self._rounds.pop(read_id, [])

    def confirm_leadership(self, core: RaftCore) -> int:
        """Start a ReadIndex round without queries, to confirm this node's leadership. Return the read ID, or
        0 if no round can start now.
        """
        if not core.read_index(self._serial + 1):
            return 0
        self._serial += 1
        return self._serial

    def finish(
        self, read: ReadState, table: LockTable, stamp_ms: TimestampMs, replies: Replies
    ) -> list[LockName] | None:
        """Evaluate the queries of a confirmed round, and defer those that would see an overdue hold.

        Return the overdue locks to expire with `ExpireOverdue`, or None if no query saw any. The list has no
        duplicates and at most `limits.OVERDUE_LOCKS_PER_ENTRY` names. Every entry ends some overdue holds, so
        queries about the remaining locks complete slightly later.
        """
        names: dict[LockName, None] = {}
        any_overdue = False
        # A round has no queries if it came from `confirm_leadership`, or if they were requeued.
        for client, query in self._take_round(read.read_id):
            is_overdue = _is_overdue(table, query, stamp_ms)
            if is_overdue:
                any_overdue = True
                _add_overdue(names, table, query, stamp_ms)
            source = source_of(client)
            if is_overdue or source in self._deferred:
                self._deferred.setdefault(source, deque()).append((client, query, stamp_ms))
            else:
                replies.append((client, [self.evaluate(table, query, stamp_ms)]))
        return list(names) if any_overdue else None

    def finish_deferred(self, table: LockTable, stamp_ms: TimestampMs, replies: Replies) -> None:
        """Evaluate the deferred queries whose overdue holds have ended."""
        for source, waiting in list(self._deferred.items()):
            while waiting:
                client, query, confirmed_ms = waiting[0]
                if _is_overdue(table, query, confirmed_ms):
                    break
                waiting.popleft()
                replies.append((client, [self.evaluate(table, query, stamp_ms)]))
            if not waiting:
                del self._deferred[source]

    def evaluate(self, table: LockTable, query: Query, stamp_ms: TimestampMs) -> Result:
        """Evaluate a query. An internal error fails only this query, because a query modifies nothing.

        That includes a failed assertion. Followers retry a query on each new leader, so an exit would stop
        every node in turn.
        """
        try:
            return evaluate(table, query, stamp_ms)
        except Exception as error:  # noqa: BLE001 - the runtime logs it
            self.errors.append(error)
            what = f"{type(error).__name__}: {error}"
            return CommandError(f"internal error (this is a bug, please report it): {what}")

    def requeue(self, read_ids: Iterable[int]) -> None:
        """Requeue the queries of lost rounds, ahead of newer ones."""
        requeued = [pending for read_id in read_ids for pending in self._take_round(read_id)]
        self.queued[:0] = requeued

    def requeue_all(self) -> None:
        """Requeue all started queries in their original order, because this node cannot complete them."""
        deferred = [
            (client, query) for waiting in self._deferred.values() for client, query, _ in waiting
        ]
        self._deferred.clear()
        self.requeue(list(self._rounds))
        self.queued[:0] = deferred


def evaluate(table: LockTable, query: Query, stamp_ms: TimestampMs) -> Result:
    """Evaluate a query on the applied state. Return a `CommandError` instead of raising it."""
    try:
        return queries.evaluate(table, query, stamp_ms)
    except CommandError as error:
        return error


def _is_overdue(table: LockTable, query: Query, stamp_ms: TimestampMs) -> bool:
    """Return whether the query would see a hold that has expired by the clock but not yet in the log."""
    names = keys_read_by(query)
    # A query that names no key, such as DBSIZE, may see any hold.
    if not names:
        return table.is_expiry_due(stamp_ms)
    return any(table.is_overdue(name, stamp_ms) for name in names)


def _add_overdue(
    names: dict[LockName, None], table: LockTable, query: Query, stamp_ms: TimestampMs
) -> None:
    """Add the query's overdue locks to `names`, up to `limits.OVERDUE_LOCKS_PER_ENTRY` in total."""
    for name in keys_read_by(query):
        if len(names) >= limits.OVERDUE_LOCKS_PER_ENTRY:
            return
        if name not in names and table.is_overdue(name, stamp_ms):
            names[name] = None
