"""The Raft state that RAFT.STATUS reports.

Pure. Times are in ticks; the runtime converts them to milliseconds.
"""

import msgspec

from resplock.raft.progress import PeerState, Progress
from resplock.raft.replica import Replica
from resplock.raft.replication import is_active
from resplock.types import Index, NodeId, Term


class PeerStatus(msgspec.Struct, frozen=True):
    """The leader's view of one peer."""

    id: NodeId
    is_voter: bool
    state: str
    """The replication state: probe, replicate or snapshot."""
    next_index: Index
    match_index: Index
    is_active: bool
    """Whether the leader has heard from the server within an election timeout."""
    last_active: int
    """Ticks since the leader last heard from the server."""
    snapshot_in_progress: bool
    replication_lag: int
    """The number of commands in the leader's log that the server is not known to have."""
    consecutive_failures: int
    """The number of unanswered heartbeats since `last_active`, excluding the latest, which may be in
    flight."""
    inflight_messages: int


class RaftStatus(msgspec.Struct, frozen=True):
    """One server's Raft state."""

    id: NodeId
    role: str
    """The role: leader, follower, candidate or learner."""
    term: Term
    leader_id: NodeId | None
    last_log_index: Index
    last_log_term: Term
    commit_index: Index
    last_applied: Index
    snapshot_index: Index
    snapshot_term: Term
    removed: bool
    """Whether the server was removed from the cluster. It cannot rejoin with the same data directory."""
    transferring_to: NodeId | None
    """The target of the leadership transfer in progress."""
    peers: tuple[PeerStatus, ...]
    """The other members, sorted by ID. Empty unless this server is the leader."""


def status_of(replica: Replica) -> RaftStatus:
    log = replica.log
    return RaftStatus(
        id=replica.id,
        role=replica.role.display_name,
        term=replica.term,
        leader_id=replica.leader_id,
        last_log_index=log.last_index,
        last_log_term=log.last_term,
        commit_index=log.commit_index,
        last_applied=log.applied_index,
        snapshot_index=Index(log.base.index),
        snapshot_term=Term(log.base.term),
        removed=replica.is_removed,
        transferring_to=replica.transferee,
        peers=tuple(_peer_status(replica, peer) for peer in replica.progress.values()),
    )


def _peer_status(replica: Replica, peer: Progress) -> PeerStatus:
    return PeerStatus(
        id=peer.id,
        is_voter=peer in replica.voting_peers,
        state=peer.state.value,
        next_index=peer.next_index,
        match_index=peer.match_index,
        is_active=is_active(replica, peer),
        last_active=replica.now - peer.last_active,
        snapshot_in_progress=peer.state is PeerState.SNAPSHOT,
        replication_lag=replica.log.last_index - peer.match_index,
        consecutive_failures=max(0, peer.unacked_heartbeats - 1),
        inflight_messages=len(peer.window),
    )
