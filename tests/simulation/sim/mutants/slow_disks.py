"""Mutants of the rules for slow disks. See `tests.simulation.sim.mutants`."""

from resplock.node.cluster.disk_latency import DiskLatencies
from resplock.node.cluster.disk_stall import DiskStall
from resplock.node.cluster.leader_priority import PriorityPolicy
from resplock.node.pacing import Pacing
from resplock.raft import elections, replication
from resplock.raft.core import RaftCore
from resplock.raft.replica import Replica
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, edit_source, mutant_with

SLOW = {
    "servers": 3,
    "clients": 4,
    "operations_per_s": 10,
    "election_timeout_ms": 500,
    "append_bytes_max": 4 << 20,
    "inflight_messages_max": 256,
    "uncommitted_bytes_max": 64 << 20,
    "overlaps": False,
    "loss": 0.0,
    "faults": {},
    "faulty": 1 * S,
    "slow_sync": 600 * MS,
}
"""Knobs for a light load that goes straight to the phase with slow disks."""
SLOW_LEADER = SLOW | {"slow_disks": "leader", "slow_sync": 300 * MS}
"""The leader is too slow to serve well, but too fast for its followers to time out."""
SLOW_VOTER = SLOW | {"slow_disks": "follower", "slow_disk_crash": True, "slow_sync": 2 * S}
"""The leader dies, so the quorum needs a slow disk."""
SLOW_RIVALS = SLOW_VOTER | {"servers": 4, "slow_disks": "followers"}
"""Three slow servers survive, and two candidates among them split the vote."""
SPLIT_VOTES = (
    SLOW_RIVALS | {"servers": 5, "announces_losses": True} | {"clients": 1, "operations_per_s": 2}
)
"""Early elections start together, and the quorum needs every survivor."""


@mutant_with(**SLOW_RIVALS)
def elections_do_not_back_off(patch: Patch) -> None:
    """I80: servers time out, and start the next term, before a slow one has voted."""
    patch.setattr(Replica, "await_election", Replica.restart_election_timer)


@mutant_with(
    **SLOW_RIVALS
    | {"servers": 5, "slow_sync": 6 * S, "announces_losses": True}
    | {"clients": 1, "operations_per_s": 1}
)
def lost_election_ends_backoff(patch: Patch) -> None:
    """I80: if a sync outlasts a voter's grace, the rivals of a split vote split every later vote too."""
    patch.setattr(elections, "keep_backoff", lambda replica: None)


@mutant_with(**SPLIT_VOTES | {"election_timeout_ms": 200})
def rivals_do_not_wait_for_slow_voter(patch: Patch) -> None:
    """I80: after one split vote, the rivals split every vote until the backoff outlasts a sync."""
    patch.setattr(elections, "voter_grace", lambda replica: 0)


@mutant_with(**SLOW | {"slow_disks": "all", "slow_sync": 2 * S, "slow_disk_step_down": True})
def candidate_ignores_duration_of_own_vote(patch: Patch) -> None:
    """I80: two rivals start each next term while the third server is persisting the deciding vote."""
    edit_source(patch, DiskLatencies.tick, "2 * latest_ms // tick_ms", "0")


@mutant_with(**SLOW_VOTER | {"slow_sync": 1 * MS, "delay": 60 * MS, "jitter": 50})
def early_elections_back_off(patch: Patch) -> None:
    """I80: distant followers split every early election, and then wait eight election timeouts."""
    real = elections.campaign_early

    def campaign_early(replica: Replica) -> None:
        backoffs = replica.election_backoffs
        real(replica)
        replica.election_backoffs = backoffs

    patch.setattr(elections, "campaign_early", campaign_early)


@mutant_with(
    servers=5, faults={"pause": 200 * MS}, delay=60 * MS, jitter=50, election_timeout_ms=200
)
def candidate_sends_queued_pre_vote(patch: Patch) -> None:
    """I124: the rival counts the pre-vote, votes for itself, and splits the vote.

    A pause makes a server read the rival's request and its own quorum in one turn.
    """
    edit_source(patch, elections.become_candidate, "replica.to_send_after_persist.clear()", "pass")


@mutant_with(**SLOW_VOTER | {"election_timeout_ms": 200})
def late_votes_are_ignored(patch: Patch) -> None:
    """I80: a candidate needs many terms, until its timeout has grown to the length of a vote."""
    patch.setattr(elections, "count_late_vote", lambda replica, from_id, granted: None)


@mutant_with(**SLOW_VOTER)
def election_backoff_is_never_reset(patch: Patch) -> None:
    """I84: each election lengthens the timeouts of all later ones."""
    edit_source(patch, Replica.commit_to, "self.election_backoffs = 0", "pass")


@mutant_with(**SPLIT_VOTES | {"slow_sync": 4 * S})
def slow_peer_gets_no_grace(patch: Patch) -> None:
    """I80: servers give up on the slow peer that they need while it is in a sync."""
    patch.setattr(DiskLatencies, "grace_ms", lambda self, id: 0)


@mutant_with(
    **SLOW
    | {"slow_disks": "all", "slow_sync": 2 * S, "slow_disk_crash": False}
    | {"slow_disk_transfer": True, "leader_priorities": (1, 1, 1)}
)
def transfer_does_not_wait_for_slow_target(patch: Patch) -> None:
    """I82: the leader appends entries again while its successor persists its vote, so the successor loses."""
    real = replication.continue_transfer

    def continue_transfer(replica: Replica) -> None:
        grace, replica.grace_ticks = replica.grace_ticks, {}
        real(replica)
        replica.grace_ticks = grace

    patch.setattr(replication, "continue_transfer", continue_transfer)


@mutant_with(**SLOW | {"slow_disks": "follower"})
def grace_outlasts_slow_disk(patch: Patch) -> None:
    """I84: a node never announces that its disk has recovered."""
    real = DiskLatencies.announce_to
    patch.setattr(
        DiskLatencies, "announce_to", lambda self, link: self.is_slow and real(self, link)
    )


@mutant_with(**SLOW | {"slow_disks": "all"})
def follower_grace_is_unlimited(patch: Patch) -> None:
    """I85: after one stall, followers wait twice its duration for a silent leader."""
    edit_source(patch, DiskLatencies.grace_ms, "if delays_commands:", "if False:")


@mutant_with(**SLOW | {"slow_disks": "follower"})
def transfer_waits_for_stalled_target(patch: Patch) -> None:
    """I86: the leader proposes nothing for four times the target's last stall."""
    edit_source(patch, DiskLatencies.grace_ms, " or self._core.transferee == id", "")


@mutant_with(**SLOW_LEADER)
def slow_leader_keeps_leading(patch: Patch) -> None:
    """I81: only priorities cause a handover."""
    patch.setattr(
        PriorityPolicy, "should_yield_to", lambda self, id: self.outranks(self.priority_of(id))
    )


@mutant_with(**SLOW_LEADER | {"leader_priorities": (2, 1, 1), "faulty": 4 * S})
def slow_node_stays_eligible(patch: Patch) -> None:
    """I82: leadership keeps returning to a preferred node with a slow disk."""
    edit_source(patch, PriorityPolicy.tick, " or self._has_slow_disk", "")


@mutant_with(**SLOW | {"slow_disks": "all"})
def every_slow_disk_is_an_outlier(patch: Patch) -> None:
    """I83: all nodes turn clients away, although none is faster."""
    patch.setattr(DiskLatencies, "has_faster_quorum", lambda self, id, than_ms: True)


@mutant_with(**SLOW | {"slow_disks": "all", "slow_sync": 300 * MS})
def slow_leader_yields_to_equally_slow_disk(patch: Patch) -> None:
    """I30: leadership circles among slow disks."""
    patch.setattr(DiskLatencies, "is_much_faster", lambda self, id, than_ms: True)
    edit_source(patch, PriorityPolicy.tick, " or self._has_slow_disk", "")


@mutant_with(**SLOW | {"slow_disks": "follower"})
def every_sync_blocks(patch: Patch) -> None:
    """I122: a slow disk stops the event loop again and again."""
    patch.setattr(Pacing, "should_sync_inline", lambda self, now_ms: True)


@mutant_with(**SLOW_LEADER | {"delay": 200, "jitter": 100, "sync": 200, "sync_jitter": 500})
def stalled_leader_does_not_transfer(patch: Patch) -> None:
    """I120: the followers' timeouts start only once the disk counts as stalled."""
    edit_source(patch, DiskStall.tick, "core.transfer(None)", "pass")


@mutant_with(**SLOW_LEADER)
def stalled_leader_keeps_sending_heartbeats(patch: Patch) -> None:
    """I120: a leader that commits nothing keeps its only connected follower from voting."""
    patch.setattr(Replica, "is_silent", False)


@mutant_with(**SLOW | {"slow_disks": "all"})
def stalled_leader_transfers_to_stalled_follower(patch: Patch) -> None:
    """I120: a stall of all disks is followed by an election."""
    edit_source(patch, DiskStall.tick, "self._do_others_commit()", "True")


@mutant_with(**SLOW | {"slow_disks": "all"})
def election_timer_runs_during_sync(patch: Patch) -> None:
    """I120: followers with stalled disks time out on a leader whose disk is stalled too."""
    edit_source(patch, elections.tick, "if replica.is_syncing:", "if False:")
    edit_source(patch, RaftCore.tick, "if self.is_silent:", "if self.is_silent and self.is_leader:")
