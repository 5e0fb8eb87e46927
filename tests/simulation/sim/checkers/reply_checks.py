"""Checks that compare replies with what happens to the holds: I23, I24, I29 and I50.

They use only commands, replies and events. They depend on neither the state machine's records nor the
reference model, so they also catch a bug that the two share.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise

from resplock.operations import (
    Acquire,
    AcquireAll,
    Blocked,
    Bulk,
    Cancel,
    ClientId,
    DelEx,
    Disconnect,
    Exec,
    ExecResult,
    GetLock,
    GetString,
    GetTtl,
    Granted,
    Held,
    LockInfo,
    LoggedQuery,
    NodeGone,
    Number,
    Release,
    Released,
    Renew,
    RevokeUndelivered,
)
from resplock.state import queries
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.environment.world import Violation
from tests.simulation.sim.workloads.acquire_options import names_of, options_of

_ENDS = frozenset({"expired", "released", "broken", "deleted"})


class ExpiryReplyChecker:
    """I23: a hold does not expire before the deadline that LOCK.GET, PTTL or a rejection reported."""

    def __init__(self, names: frozenset[LockName]) -> None:
        self._names = names
        self._reported: dict[tuple[LockName, int], float] = {}
        """The latest deadline reported for each live hold since its last change, by lock and fencing
        token."""

    def check_entry(self, entry: AppliedEntry, table: LockTable) -> None:
        """Check the holds that this entry ended, and record what is reported about the others."""
        events = [each for each in entry.events if each.name in self._names]
        changed = {(each.name, each.version) for each in events if each.kind == "renewed"}
        for operation in entry.operations:
            if isinstance(
                operation, RevokeUndelivered
            ):  # a node reports that the owner has disconnected
                changed.update((name, operation.version) for name in operation.names)
        canceling = {
            each.owner for each in entry.operations if isinstance(each, Cancel) and each.request
        }
        for hold in changed:
            self._reported.pop(hold, None)
        for event in events:
            hold = event.name, event.version
            if event.kind == "acquired":
                changed.add(hold)
            elif event.kind in _ENDS:
                reported_ms = self._reported.pop(hold, 0)
                is_timed = event.kind == "expired" or (
                    event.reason == b"unclaimed" and event.owner not in canceling
                )
                if is_timed and entry.stamp_ms < reported_ms:
                    raise Violation(
                        f"I23: {event} at {entry.stamp_ms}, but its end was reported as {reported_ms}"
                    )
        for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
            # A repeated REQUEST gets the original reply, which says nothing about the present.
            if (
                isinstance(outcome, Held)
                and isinstance(operation, Acquire)
                and not operation.request
            ):
                hold = operation.name, outcome.version
                if hold in self._reported and hold not in changed:
                    self._record(*hold, entry.stamp_ms, outcome.ttl_ms)
        for name in {name for name, _ in changed}:
            self._query(table, name, entry.stamp_ms)

    def _query(self, table: LockTable, name: LockName, now_ms: int) -> None:
        info = queries.evaluate(table, GetLock(name), now_ms)
        if not isinstance(info, LockInfo) or not info.version:
            return
        for each in (info, *info.holders):
            self._record(name, each.version, now_ms, each.ttl_ms)
        if len(info.holders) <= 1:
            pttl = queries.evaluate(table, GetTtl(name, 1), now_ms)
            assert isinstance(pttl, Number)
            if pttl.value:
                self._record(name, info.version, now_ms, max(pttl.value, 0))

    def _record(self, name: LockName, version: int, now_ms: int, ttl_ms: int) -> None:
        """Record a reported deadline, less 1 ms: an overdue hold reports 1 ms, because 0 means no expiry."""
        end_ms = now_ms + ttl_ms - 1 if ttl_ms else math.inf
        self._reported[name, version] = max(end_ms, self._reported.get((name, version), 0))


class TieChecker:
    """I23: a disconnect releases a hold only after all connections that were granted it have closed."""

    def __init__(self) -> None:
        self._granted: dict[tuple[LockName, int], set[ClientId]] = {}
        """The open connections that were granted each hold with ONCLOSE RELEASE, by lock and token."""
        self._untied: set[tuple[LockName, int]] = set()
        """Holds that were renewed before any such grant. A repeated request does not tie them."""
        self._waiting: set[tuple[int, ClientId]] = set()
        """The tickets and connections of the commands that are blocked with ONCLOSE RELEASE."""

    def check_entry(self, entry: AppliedEntry) -> None:
        renewed = {(each.name, each.version) for each in entry.events if each.kind == "renewed"}
        self._untied |= renewed - self._granted.keys()
        for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
            options = options_of(operation)
            if options.on_close and isinstance(outcome, Granted):
                self._add(names_of(operation), outcome.version, options.client)
            elif options.on_close and isinstance(outcome, Blocked):
                self._waiting.add((outcome.ticket, options.client))
        for ended in entry.ended:
            if (ended.ticket, ended.client) in self._waiting:
                self._waiting.remove((ended.ticket, ended.client))
                if isinstance(ended.outcome, Granted):
                    self._add(ended.names, ended.outcome.version, ended.client)
        for operation in entry.operations:
            if isinstance(operation, Disconnect | NodeGone):
                self._close(operation)
        for event in entry.events:
            if event.kind in _ENDS:
                still_open = self._granted.pop((event.name, event.version), None)
                if still_open and event.reason == b"disconnected":
                    raise Violation(f"I23: {event}, but {sorted(still_open)} are still connected")

    def _add(self, names: Sequence[LockName], version: int, client: ClientId) -> None:
        for name in names:
            if (name, version) not in self._untied:
                self._granted.setdefault((name, version), set()).add(client)

    def _close(self, operation: Disconnect | NodeGone) -> None:
        def is_closed(client: ClientId) -> bool:
            if isinstance(operation, Disconnect):
                return client in operation.clients
            return client.node == operation.node and client.incarnation != operation.incarnation

        for clients in self._granted.values():
            clients -= set(filter(is_closed, clients))
        self._waiting = {each for each in self._waiting if not is_closed(each[1])}


class ReleaseReplyChecker:
    """I24: a release succeeds only if it ends a hold, or repeats the release of the owner's latest hold."""

    def __init__(self, names: frozenset[LockName]) -> None:
        self._names = names
        self._released: defaultdict[tuple[LockName, bytes], set[int]] = defaultdict(set)
        """The fencing tokens that each owner has released since its latest grant, by lock and owner."""

    def check_entry(self, entry: AppliedEntry) -> None:
        """Check the releases of this entry. The order of commands and events within it is not known."""
        released = [each for each in entry.events if each.kind == "released" and not each.reason]
        for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
            if not isinstance(outcome, Released) or outcome.holds:
                continue
            assert isinstance(operation, Release)
            if (
                operation.request
            ):  # a copy gets the original reply, which the reference model checks
                continue
            holder = operation.name, operation.owner
            versions = self._released[holder] | {
                each.version for each in released if (each.name, each.owner) == holder
            }
            is_true = operation.version in versions if operation.version else bool(versions)
            if operation.name in self._names and not is_true:
                raise Violation(f"I24: entry {entry.first}: {operation} succeeds without a hold")
        for event in entry.events:
            if event.kind == "acquired":
                self._released.pop((event.name, event.owner), None)
            elif event.kind == "released" and not event.reason:
                self._released[event.name, event.owner].add(event.version)


class CancellationChecker:
    """I29: a hold ends as unclaimed only if no acquire that was not canceled still relies on it."""

    def __init__(self) -> None:
        self._acquires: dict[tuple[LockName, int], set[bytes | int]] = {}
        """The acquires that were granted each live hold: their REQUEST IDs, or else their log indexes."""
        self._canceled: set[tuple[bytes, bytes]] = set()

    def check_entry(self, entry: AppliedEntry) -> None:
        for ended in entry.ended:
            if isinstance(ended.outcome, Granted):
                self._add(ended.names, ended.outcome.version, ended.request or ended.ticket)
        canceled: set[tuple[bytes, bytes]] = set()
        results = zip(entry.operations, entry.outcomes, strict=True)
        for index, (operation, outcome) in enumerate(results, entry.first):
            if isinstance(operation, Acquire | AcquireAll) and isinstance(outcome, Granted):
                self._add(names_of(operation), outcome.version, operation.request or index)
            elif isinstance(operation, Cancel) and operation.request:
                canceled.add((operation.owner, operation.request))
            elif isinstance(outcome, Released) and outcome.holds:
                self._forget(operation.name)  # it is unknown which acquire was released
        self._canceled |= canceled
        for event in entry.events:
            if event.kind not in _ENDS:
                continue
            acquires = self._acquires.pop((event.name, event.version), set())
            is_undone = any((event.owner, each) in canceled for each in acquires)
            left = [each for each in acquires if (event.owner, each) not in self._canceled]
            if event.reason == b"unclaimed" and is_undone and left:
                raise Violation(f"I29: a cancellation causes {event}, but {left} rely on the hold")

    def _add(self, names: Sequence[LockName], version: int, acquire: bytes | int) -> None:
        for name in names:
            self._acquires.setdefault((name, version), set()).add(acquire)

    def _forget(self, name: LockName) -> None:
        self._acquires = {hold: ids for hold, ids in self._acquires.items() if hold[0] != name}


def check_transaction_isolation(entry: AppliedEntry) -> None:
    """I50: no waiter is granted a key between a transaction's release of that key and its next read."""
    for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
        if not isinstance(operation, Exec) or not isinstance(outcome, ExecResult):
            continue
        steps = zip(operation.steps, outcome.results or (), strict=False)  # none if it was aborted
        steps = (each for each in steps if not isinstance(each[0], Renew))
        for (write, deleted), (read, value) in pairwise(steps):
            is_release = isinstance(write, DelEx) and deleted == Number(1)
            if is_release and read == LoggedQuery(GetString(write.name)) and value != Bulk(None):
                raise Violation(f"I50: entry {entry.first}: {operation} sees a handoff: {value}")
