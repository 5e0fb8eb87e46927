"""Leadership transfer to another voter (thesis 3.10).

Pure. A leader also transfers before a graceful shutdown, which saves the cluster an election timeout.

- The leader stops accepting proposals, but keeps replicating.
- Once the transferee has the whole log, the leader sends it TimeoutNow, and it campaigns without a pre-vote.
  Its vote requests are flagged as a transfer, so voters grant them despite being in contact with the leader.
  For an up-to-date transferee, this takes one round trip, plus one for the votes.
- The transferee's higher term makes the old leader step down. If that does not happen within an election
  timeout, the old leader accepts proposals again.

A delayed TimeoutNow can trigger an election after that, which is safe. However, voters ignore their lease
promise in such an election, so the lease is disabled for the rest of the term.
"""

import enum

from resplock.raft import elections, replication
from resplock.raft.messages import TimeoutNow
from resplock.raft.progress import PeerState, Progress
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.types import NodeId


class TransferRejection(enum.Enum):
    """Why a leadership transfer was rejected. A rejected transfer changes nothing."""

    NOT_LEADER = "this node is not the leader"
    IN_PROGRESS = "a leadership transfer to another node is already in progress"
    NOT_A_VOTER = "only a voter can become the leader"
    UNREACHABLE = "that node is unreachable"
    NOT_CAUGHT_UP = "that node needs a snapshot first"
    NO_REACHABLE_VOTER = "no other voter is reachable"


def transfer(replica: Replica, id: NodeId | None) -> TransferRejection | None:
    """Start a transfer to `id`, or to the most up-to-date voter if None. Return None if it has started.

    The transfer ends when this server steps down or `RaftCore.is_transferring` turns false.
    """
    if replica.role is not Role.LEADER:
        return TransferRejection.NOT_LEADER
    # There is nothing to start: the target already leads, or a matching transfer is in progress.
    if id == replica.id or (replica.transferee is not None and id in (None, replica.transferee)):
        return None
    if replica.transferee is not None:
        return TransferRejection.IN_PROGRESS
    progress = (
        _voter_progress(replica, id) if id is not None else replication.best_transferee(replica)
    )
    if progress is None:
        return TransferRejection.NO_REACHABLE_VOTER if id is None else TransferRejection.NOT_A_VOTER
    if not replication.is_reachable(replica, progress):
        return TransferRejection.UNREACHABLE
    if progress.state is PeerState.SNAPSHOT:
        return TransferRejection.NOT_CAUGHT_UP
    start(replica, progress)
    return None


def _voter_progress(replica: Replica, id: NodeId) -> Progress | None:
    progress = replica.progress.get(id)
    return progress if progress in replica.voting_peers else None


def start(replica: Replica, progress: Progress) -> None:
    replica.transferee = progress.id
    replica.transfer_started_at = replica.now
    # Voters waive their lease promises for the transferee, so the lease no longer excludes another leader.
    if replica.lease is not None:
        replica.lease.revoke()
    replication.send_timeout_now(replica)


def on_timeout_now(replica: Replica, message: TimeoutNow) -> None:
    """Start an election at the request of the current leader, which is transferring leadership."""
    if replica.leader_id == message.from_id and elections.may_campaign(replica):
        elections.become_candidate(replica, transfer=True)
