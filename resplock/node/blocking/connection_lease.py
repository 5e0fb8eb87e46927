"""Closes the connections that stand for a lock, before the leader can give that lock to another client.

Pure. A client with ONCLOSE RELEASE believes that it holds its locks while its connection is open. The leader
releases them once it has not heard from the client's node for `NodeSettings.outage_ms`; see
`failure_detector`. A node therefore keeps such connections only under a slightly shorter lease.

The node renews the lease with a linearizable read, and counts from when it submitted the read. The reply
proves that the leader has heard from this node since, and that no later leader had been elected by then.
Heartbeats prove neither: they also arrive over a one-way link, and from a deposed leader that is still
waiting for a slow follower. A node without such connections submits no reads.

A *watcher* (CLIENT ALIVE with an owner) also relies on this node to apply any other loss of its lock, such as
an expiry. For watchers, a renewal therefore counts only once this node has applied as much as the leader had
when it replied. So a stuck or lagging follower closes them within one lease of the loss.

Invariant (H14): a running node closes a connection before `NodeGone` ends its holds. This assumes equal
election timeouts, and clock rates within `limits.CLOCK_DRIFT_PERCENT`. Without those, or under a 0.8.0
leader, it closes the connection at the latest when it applies that command.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, TypeAlias, final

from resplock import levels, limits
from resplock.node.batches import Client
from resplock.node.blocking.waiters import client_of
from resplock.operations import (
    Acquire,
    AcquireAll,
    ClientId,
    Exec,
    Exists,
    NodeGone,
    Number,
    Operation,
    Query,
    Result,
)
from resplock.raft.core import RaftCore
from resplock.state.table import LockTable
from resplock.types import LockName

Close: TypeAlias = Callable[[str], None]
"""Closes a connection, and logs the given reason."""

_RENEWAL_INTERVAL_MS: Final = 250
"""Renewals overlap, so that a failover or a slow disk may take up nearly all of the lease."""
_SCAN_INTERVAL_MS: Final = 1_000
_RENEWAL_QUERY: Final = Exists((LockName(b"\0"),))
"""A read of the empty key, which cannot exist, and so never waits for an expiry."""

_EXPIRED: Final = "no contact with a quorum, so its locks may be released"
_BEHIND: Final = "this node is behind the leader, so the CLIENT ALIVE owner may have lost a lock"
_DECLARED_GONE: Final = "the leader has released the ONCLOSE locks of this node's clients"
_SUPERSEDED: Final = "its ONCLOSE lock was acquired again on a connection that has closed"


class _Holder(NamedTuple):
    added_ms: int
    close: Close


@final
class ConnectionLease:
    """One node's connections that stand for a lock, and its lease to keep them open."""

    def __init__(
        self,
        core: RaftCore,
        incarnation: int,
        outage_ms: int,
        submit_query: Callable[[Client, Query], None],
    ) -> None:
        self._core = core
        self._incarnation = incarnation
        self._submit_query = submit_query
        self._outage_ms = outage_ms
        self.holders: dict[object, _Holder] = {}
        """The connections, oldest first."""
        self._watchers: dict[object, _Holder] = {}
        """The watchers among them."""
        self._added: dict[object, Close] = {}
        """The new connections. Their time starts with the next turn, which sends their acquires."""
        self._closing: list[tuple[Close, str]] = []
        self._renewed_ms = 0
        """When the latest successful renewal was submitted."""
        self._applied_ms = 0
        """Like `_renewed_ms`, for the renewals whose index this node has applied."""
        self._unapplied: deque[tuple[int, int]] = deque(maxlen=outage_ms // _RENEWAL_INTERVAL_MS)
        """The index and time of the later renewals. One that drops out is too old to extend the lease."""
        self._leader_index = 0
        self._renewals_in_flight = 0
        self._submitted_ms = 0
        """When the latest renewal was submitted."""
        self._next_scan_ms = 0
        self._may_have_holds = False
        """Whether the state may include this process's holds. Earlier entries concern its predecessors."""

    @property
    def _duration_ms(self) -> int:
        # A 0.8.0 leader does not extend its timer for a long election timeout.
        is_mixed = self._core.configuration.level < levels.RELEASE_0_9
        outage_ms = limits.NODE_GONE_MS if is_mixed else self._outage_ms
        return outage_ms * (100 - limits.CLOCK_DRIFT_PERCENT) // 100

    def add(self, key: object, close: Close) -> None:
        """Put a connection under the lease, before its acquire is submitted.

        A grant proves as much as a renewal, so the connection starts with a full lease.

        key: the connection's `ClientId` if it has ONCLOSE holds, or any unique object for a watcher.
        """
        if key not in self.holders:
            self._added[key] = close

    def remove(self, key: object) -> None:
        """Forget a connection, if it is under the lease."""
        self._added.pop(key, None)
        self.holders.pop(key, None)
        self._watchers.pop(key, None)

    def tick(self, now_ms: int, table: LockTable) -> None:
        """Renew the lease, and find the connections that the state machine wants closed."""
        if not self.holders:
            return
        oldest = next(iter(self.holders.values()))
        due_ms = max(self._submitted_ms, oldest.added_ms) + _RENEWAL_INTERVAL_MS
        if now_ms >= due_ms and not self._core.is_sole_voter:
            self._renew(now_ms)
        if now_ms >= self._next_scan_ms:
            self._next_scan_ms = now_ms + _SCAN_INTERVAL_MS
            for id in self._client_ids():
                if table.must_disconnect(id):
                    self._end(id, _SUPERSEDED)

    def _renew(self, now_ms: int) -> None:
        # The bound applies only once the oldest renewal is too old to extend the lease.
        if self._renewals_in_flight * _RENEWAL_INTERVAL_MS < self._duration_ms:
            self._renewals_in_flight += 1
            self._submitted_ms = now_ms
            self._submit_query(LeaseRenewal(self, now_ms), _RENEWAL_QUERY)

    def on_leader_index(self, index: int) -> None:
        """Record the leader's applied index from a reply, before its results are delivered."""
        self._leader_index = max(self._leader_index, index)

    def on_renewal(self, submitted_ms: int, result: Result) -> None:
        """Extend the lease, unless the renewal's result is an error."""
        self._renewals_in_flight -= 1
        if isinstance(result, Number):
            self._renewed_ms = max(self._renewed_ms, submitted_ms)
            # A 0.8.0 leader's replies to reads have no index. Its heartbeats do, but queue behind entries.
            index = max(self._leader_index, self._core.leader_commit_index)
            self._unapplied.append((index, self._renewed_ms))

    def start_turn(self, now_ms: int) -> None:
        """End the expired connections, before the turn delivers a late renewal that would revive them."""
        while self._added:
            key, close = self._added.popitem()
            self.holders[key] = _Holder(now_ms, close)
            if not isinstance(key, ClientId):
                self._watchers[key] = self.holders[key]
        if self.holders:
            self.expire(now_ms)

    def expire(self, now_ms: int) -> None:
        """End the connections whose lease has expired. `close_ended` closes them."""
        while self._unapplied and self._unapplied[0][0] <= self._core.applied_index:
            self._applied_ms = max(self._applied_ms, self._unapplied.popleft()[1])
        if self._core.is_sole_voter:  # no other node can become the leader
            self._renewed_ms = self._applied_ms = now_ms
        limit_ms = now_ms - self._duration_ms
        if self._renewed_ms <= limit_ms:
            self._end_added_by(limit_ms, self.holders, _EXPIRED)
        elif self._applied_ms <= limit_ms:
            self._end_added_by(limit_ms, self._watchers, _BEHIND)

    def _end_added_by(self, limit_ms: int, holders: dict[object, _Holder], reason: str) -> None:
        expired = []
        for key, holder in holders.items():
            if holder.added_ms > limit_ms:
                break
            expired.append(key)
        for key in expired:
            self._end(key, reason)

    def on_applied(self, operations: Sequence[Operation]) -> None:
        """End the connections with ONCLOSE holds if an applied entry declares this process gone."""
        for operation in operations:
            if not self._may_have_holds:
                self._may_have_holds = self._is_from_holder(operation)
            # `NodeGone` names the incarnation that it spares.
            elif type(operation) is NodeGone and operation.incarnation != self._incarnation:
                if operation.node == self._core.id:
                    for id in self._client_ids():
                        self._end(id, _DECLARED_GONE)

    def on_state_replaced(self) -> None:
        """Record that a snapshot may have skipped the acquires of the current connections."""
        if self.holders:
            self._may_have_holds = True

    def _is_from_holder(self, operation: Operation) -> bool:
        if isinstance(operation, Exec):
            return any(map(self._is_from_holder, operation.steps))
        return isinstance(operation, Acquire | AcquireAll) and client_of(operation) in self.holders

    def close_ended(self) -> None:
        """Close the ended connections. Call this before replying, so that they get no outdated grant."""
        while self._closing:
            close, reason = self._closing.pop()
            close(reason)

    def _end(self, key: object, reason: str) -> None:
        self._closing.append((self.holders[key].close, reason))
        self.remove(key)

    def _client_ids(self) -> list[ClientId]:
        return [key for key in self.holders if isinstance(key, ClientId)]


@final
class LeaseRenewal:
    """The `Client` of one read that renews the lease."""

    sender: Final = b""

    def __init__(self, lease: ConnectionLease, submitted_ms: int) -> None:
        self._lease = lease
        self._submitted_ms = submitted_ms

    def deliver(self, results: Sequence[Result]) -> None:
        self._lease.on_renewal(self._submitted_ms, results[0])

    def abort(self) -> None:
        """Do nothing: `deliver` does not fail."""
