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

from __future__ import annotations

import enum

from resplock.raft import elections, replication
from resplock.raft.messages import TimeoutNow
from resplock.raft.progress import PeerState, Progress
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.types import NodeId


class TransferRefusal(enum.Enum):
    """Why a leadership transfer was rejected. A rejected transfer changes nothing."""

    NOT_LEADER = "this node is not the leader"
    UNDER_WAY = "a leadership transfer to another node is already in progress"
    NOT_A_VOTER = "only a voter can become the leader"
    NOT_THERE = "that node is unreachable"
    NOT_CAUGHT_UP = "that node needs a snapshot first"
    NOBODY_THERE = "no other voter is reachable"


def transfer(replica: Replica, id: NodeId | None) -> TransferRefusal | None:
    """Start a transfer to `id`, or to the most up-to-date voter if None. Return None if it has started.

    The transfer ends when this server steps down or `RaftCore.is_transferring` turns false.
    """
    if replica.role is not Role.LEADER:
        return TransferRefusal.NOT_LEADER
    if id == replica.id or (replica.transferee is not None and id in (None, replica.transferee)):
        return None
    if replica.transferee is not None:
        return TransferRefusal.UNDER_WAY
    progress = _named(replica, id) if id is not None else replication.successor(replica)
    if progress is None:
        return TransferRefusal.NOBODY_THERE if id is None else TransferRefusal.NOT_A_VOTER
    if not replication.is_reachable(replica, progress):
        return TransferRefusal.NOT_THERE
    if progress.state is PeerState.SNAPSHOT:
        return TransferRefusal.NOT_CAUGHT_UP
    begin(replica, progress)
    return None


def _named(replica: Replica, id: NodeId) -> Progress | None:
    progress = replica.progress.get(id)
    return progress if progress in replica.voting_peers else None


def begin(replica: Replica, progress: Progress) -> None:
    replica.transferee = progress.id
    replica.transfer_began = replica.now
    if replica.lease is not None:
        replica.lease.end()
    replication.hand_over(replica)


def on_timeout_now(replica: Replica, message: TimeoutNow) -> None:
    """Start an election at the request of the current leader, which is transferring leadership."""
    if replica.leader_id == message.from_id and elections.may_campaign(replica):
        elections.become_candidate(replica, transfer=True)
