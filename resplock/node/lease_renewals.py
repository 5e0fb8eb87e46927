"""Renews the connection lease of this node and, on the leader, those of its peers.

Pure. A node asks the leader to confirm its leadership with a round of heartbeats, as for a linearizable read.
The reply proves that the leader has heard from the node since the request, and that no later leader had been
elected by then. Heartbeats prove neither: they also arrive over a one-way link, and from a deposed leader
that is still waiting for a slow follower.

Unlike a read, a renewal needs no state. It therefore waits neither for the leader to apply its log nor for
other clients' reads, so load cannot delay it by more than a few turns (H16).

A leader before 0.10.0 does not know these messages, so its followers renew with a read.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple, final

from resplock import levels
from resplock.node.blocking.connection_lease import RENEWAL_INTERVAL_MS, ConnectionLease
from resplock.node.cluster.failure_detector import FailureDetector
from resplock.node.cluster.peers import PeerLink, PeerLinks
from resplock.node.messages import LeaseRenewed, RenewLease
from resplock.node.requests.reads import Reads
from resplock.operations import Exists, Number, Result
from resplock.raft.core import RaftCore
from resplock.types import LockName

_UNCONFIRMED_MAX: Final = 1024
"""The requests that a leader keeps. It drops the oldest, which later ones of the same node supersede."""
_RENEWAL_QUERY: Final = Exists((LockName(b"\0"),))
"""A read of the empty key, which cannot exist, and so never waits for an expiry."""


class _Request(NamedTuple):
    link: PeerLink | None
    """None for the leader's own request."""
    requested_ms: int
    term: int
    round: int
    """The round of heartbeats that confirms the request."""
    commit_index: int


@final
class LeaseRenewals:
    """The renewals that this node requests, and those that it confirms as the leader."""

    def __init__(
        self,
        core: RaftCore,
        peers: PeerLinks,
        lease: ConnectionLease,
        reads: Reads,
        failure_detector: FailureDetector,
    ) -> None:
        self._core = core
        self._peers = peers
        self._lease = lease
        self._reads = reads
        self._failure_detector = failure_detector
        self._unconfirmed: deque[_Request] = deque(maxlen=_UNCONFIRMED_MAX)
        self._requested_ms = 0
        """When this node last requested a renewal."""
        self._reads_in_flight = 0
        self._leader_index = 0

    def start_turn(self, now_ms: int) -> None:
        """Request a renewal if one is due, and reply to the confirmed requests."""
        if self._lease.holders and self._lease.is_renewal_due(now_ms, self._requested_ms):
            self._request(now_ms)
        while self._unconfirmed and self._unconfirmed[0].round <= self._core.confirmed_round:
            link, requested_ms, term, _, commit_index = self._unconfirmed.popleft()
            # A round of a later term does not show that no other node has led in between.
            if term != self._core.term:
                continue
            if link is None:
                self._lease.renew(requested_ms, commit_index)
            else:
                link.send(LeaseRenewed(requested_ms, commit_index))

    def receive(self, link: PeerLink, message: RenewLease | LeaseRenewed) -> None:
        """Handle a peer's request, or the leader's reply. Either may arrive late or twice."""
        if isinstance(message, LeaseRenewed):
            if message.requested_ms <= self._requested_ms:
                self._lease.renew(message.requested_ms, message.commit_index)
        # Any other node ignores a request. The peer sends its next one to the next leader.
        elif self._core.is_leader and message.term == self._core.term:
            self._failure_detector.on_request(link.peer, link.incarnation)
            self._confirm(link, message.requested_ms)

    def _request(self, now_ms: int) -> None:
        if self._core.is_leader:
            self._confirm(None, now_ms)
        elif (leader := self._peers.leader()) is None:
            return  # the renewal stays due, so the next leader gets it immediately
        elif leader.level >= levels.RELEASE_0_10:
            leader.send(RenewLease(self._core.term, now_ms))
        # The bound applies only once the oldest read is too old to extend the lease.
        elif self._reads_in_flight * RENEWAL_INTERVAL_MS < self._lease.duration_ms:
            self._reads_in_flight += 1
            self._reads.submit(RenewingRead(self, now_ms), _RENEWAL_QUERY)
        self._requested_ms = now_ms

    def _confirm(self, link: PeerLink | None, requested_ms: int) -> None:
        core = self._core
        # A new leader may not know the commit index yet, but every committed entry precedes its no-op.
        commit_index = max(core.commit_index, core.term_start)
        request = _Request(link, requested_ms, core.term, core.start_round(), commit_index)
        self._unconfirmed.append(request)

    # --- under an older leader -------------------------------------------------------------------

    def on_leader_index(self, index: int) -> None:
        """Record the leader's applied index from a reply, before its results are delivered."""
        self._leader_index = max(self._leader_index, index)

    def on_read_result(self, requested_ms: int, result: Result) -> None:
        """Extend the lease, unless the result of the `RenewingRead` is an error."""
        self._reads_in_flight -= 1
        if isinstance(result, Number):
            # A 0.8.0 leader's replies to reads have no index. Its heartbeats do, but queue behind entries.
            index = max(self._leader_index, self._core.leader_commit_index)
            self._lease.renew(requested_ms, index)


@final
class RenewingRead:
    """The `Client` of one read that renews the lease under an older leader."""

    sender: Final = b""

    def __init__(self, renewals: LeaseRenewals, requested_ms: int) -> None:
        self._renewals = renewals
        self._requested_ms = requested_ms

    def deliver(self, results: Sequence[Result]) -> None:
        self._renewals.on_read_result(self._requested_ms, results[0])

    def abort(self) -> None:
        """Do nothing: `deliver` does not fail."""
