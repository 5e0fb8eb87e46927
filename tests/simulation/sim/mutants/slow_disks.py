"""Mutants of the rules for slow disks. See `tests.simulation.sim.mutants`."""

from resplock.node.cluster.disk_latency import DiskLatencies
from resplock.node.cluster.disk_stall import DiskStall
from resplock.node.cluster.leader_priority import PriorityPolicy
from resplock.node.pacing import Pacing
from resplock.raft import elections, replication
from resplock.raft.core import RaftCore
from resplock.raft.replica import Replica
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, edit_source, mutant_with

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


@detected_by(
    "unit/raft/test_slow_votes.py", "test_each_failed_election_doubles_timeout_up_to_limit"
)
def elections_do_not_back_off(patch: Patch) -> None:
    """I80: servers time out, and start the next term, before a slow one has voted."""
    patch.setattr(Replica, "await_election", Replica.restart_election_timer)


@detected_by("unit/raft/test_slow_votes.py", "test_loser_of_repeated_split_votes_backs_off")
def lost_election_ends_backoff(patch: Patch) -> None:
    """I80: if a sync outlasts a voter's grace, the rivals of a split vote split every later vote too."""
    patch.setattr(elections, "keep_backoff", lambda replica: None)


@detected_by("unit/raft/test_slow_votes.py", "test_loser_of_split_vote_waits_for_slow_voter")
def rivals_do_not_wait_for_slow_voter(patch: Patch) -> None:
    """I80: after one split vote, the rivals split every vote until the backoff outlasts a sync."""
    patch.setattr(elections, "voter_grace", lambda replica: 0)


@detected_by("unit/node/cluster/test_slow_disks.py", "test_vote_duration_follows_latest_sync")
def candidate_ignores_duration_of_own_vote(patch: Patch) -> None:
    """I80: two rivals start each next term while the third server is persisting the deciding vote."""
    edit_source(patch, DiskLatencies.tick, "2 * latest_ms // tick_ms", "0")


@detected_by(
    "unit/raft/test_slow_votes.py", "test_split_early_elections_do_not_delay_regular_election"
)
def early_elections_back_off(patch: Patch) -> None:
    """I80: distant followers split every early election, and then wait eight election timeouts."""
    real = elections.campaign_early

    def campaign_early(replica: Replica) -> None:
        backoffs = replica.election_backoffs
        real(replica)
        replica.election_backoffs = backoffs

    patch.setattr(elections, "campaign_early", campaign_early)


@detected_by("unit/raft/test_slow_votes.py", "test_candidate_withdraws_unsent_pre_vote_for_rival")
def candidate_sends_queued_pre_vote(patch: Patch) -> None:
    """I124: the rival counts the pre-vote, votes for itself, and splits the vote.

    A pause makes a server read the rival's request and its own quorum in one turn.
    """
    edit_source(patch, elections.become_candidate, "replica.to_send_after_persist.clear()", "pass")


@detected_by("unit/raft/test_slow_votes.py", "test_late_vote_wins_election_after_several_timeouts")
def late_votes_are_ignored(patch: Patch) -> None:
    """I80: a candidate needs many terms, until its timeout has grown to the length of a vote."""
    patch.setattr(elections, "count_late_vote", lambda replica, from_id, granted: None)


@mutant_with(**SLOW_VOTER)
def election_backoff_is_never_reset(patch: Patch) -> None:
    """I84: each election lengthens the timeouts of all later ones."""
    edit_source(patch, Replica.commit_to, "self.election_backoffs = 0", "pass")


@detected_by(
    "unit/node/cluster/test_slow_disks.py", "test_follower_gives_grace_only_to_irreplaceable_leader"
)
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


@detected_by(
    "unit/node/cluster/test_slow_disks.py",
    "test_grace_ends_after_fast_syncs_or_idle_time_or_restart",
)
def grace_outlasts_slow_disk(patch: Patch) -> None:
    """I84: a node never announces that its disk has recovered."""
    real = DiskLatencies.announce_to
    patch.setattr(
        DiskLatencies, "announce_to", lambda self, link: self.is_slow and real(self, link)
    )


@detected_by(
    "unit/node/cluster/test_slow_disks.py",
    "test_one_stall_of_all_disks_delays_failover_only_briefly",
)
def follower_grace_is_unlimited(patch: Patch) -> None:
    """I85: after one stall, followers wait twice its duration for a silent leader."""
    edit_source(patch, DiskLatencies.grace_ms, "if delays_commands:", "if False:")


@detected_by(
    "unit/node/cluster/test_slow_disks.py", "test_transferee_gets_no_grace_if_faster_quorum_exists"
)
def transfer_waits_for_stalled_target(patch: Patch) -> None:
    """I86: the leader proposes nothing for four times the target's last stall."""
    edit_source(patch, DiskLatencies.grace_ms, " or self._core.transferee == id", "")


@mutant_with(**SLOW_LEADER)
def slow_leader_keeps_leading(patch: Patch) -> None:
    """I81: only priorities cause a handover."""
    patch.setattr(
        PriorityPolicy, "should_yield_to", lambda self, id: self.outranks(self.priority_of(id))
    )


@detected_by(
    "unit/node/cluster/test_slow_disks.py",
    "test_slow_leader_hands_over_and_stays_a_follower_despite_its_priority",
)
def slow_node_stays_eligible(patch: Patch) -> None:
    """I82: leadership keeps returning to a preferred node with a slow disk."""
    edit_source(patch, PriorityPolicy.tick, " or self._has_slow_disk", "")


@detected_by(
    "unit/node/cluster/test_slow_disks.py", "test_leadership_stays_without_much_faster_quorum"
)
def every_slow_disk_is_an_outlier(patch: Patch) -> None:
    """I83: all nodes turn clients away, although none is faster."""
    patch.setattr(DiskLatencies, "has_faster_quorum", lambda self, id, than_ms: True)


@detected_by(
    "unit/node/cluster/test_slow_disks.py", "test_leadership_stays_without_much_faster_quorum"
)
def slow_leader_yields_to_equally_slow_disk(patch: Patch) -> None:
    """I30: leadership circles among slow disks."""
    patch.setattr(DiskLatencies, "is_much_faster", lambda self, id, than_ms: True)
    edit_source(patch, PriorityPolicy.tick, " or self._has_slow_disk", "")


@mutant_with(**SLOW | {"slow_disks": "follower"})
def every_sync_blocks(patch: Patch) -> None:
    """I122: a slow disk stops the event loop again and again."""
    patch.setattr(Pacing, "should_sync_inline", lambda self, now_ms: True)


@detected_by(
    "unit/node/cluster/test_disk_stall.py", "test_hung_leader_hands_over_after_election_timeout"
)
def stalled_leader_does_not_transfer(patch: Patch) -> None:
    """I120: the followers' timeouts start only once the disk counts as stalled."""
    edit_source(patch, DiskStall.tick, "core.transfer(None)", "pass")


@detected_by("unit/raft/test_pending_sync.py", "test_stalled_leader_sends_nothing_and_is_replaced")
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


@detected_by(
    "unit/node/cluster/test_disk_stall.py",
    "test_leader_whose_transfer_failed_hands_over_in_its_next_stall",
)
def leader_transfers_only_in_its_first_stall(patch: Patch) -> None:
    """I120: every later stall costs an election timeout more."""
    edit_source(patch, DiskStall.reset, "self._has_transferred = ", "")


@detected_by(
    "unit/node/cluster/test_disk_stall.py",
    "test_leader_does_not_transfer_to_disks_that_stall_just_after_its_own",
)
def early_commit_makes_stalled_leader_dispensable(patch: Patch) -> None:
    """I120: a leader transfers to followers whose disks have stalled since they stored one more entry."""
    edit_source(patch, DiskStall._do_others_commit, "self._halfway_index", "0")


@detected_by(
    "unit/node/cluster/test_slow_disks.py",
    "test_slow_followers_wait_for_leader_that_has_yet_to_announce_slow_sync",
)
def slow_follower_deposes_leader_in_first_slow_sync(patch: Patch) -> None:
    """H16: as in 0.9.0, followers wait only for a leader that has announced a slow sync."""
    edit_source(patch, DiskLatencies.grace_ms, "id == self._core.leader_id", "False")
