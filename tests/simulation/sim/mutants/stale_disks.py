"""Mutants of stale-disk detection, for machines that restart from disk images."""

from resplock.raft import proposals, stale_disk
from resplock.raft.core import RaftCore
from resplock.raft.replica import Replica
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with

IMAGES = {
    "servers": 3,
    "clients": 4,
    "election_timeout_ms": 200,
    "faults": {"images": 300 * MS},
    "faulty": 10 * S,
}
"""Knobs for a run in which several or all machines restart from disk images of different ages."""


@mutant_with(**IMAGES)
def stale_servers_elect_newest_log(patch: Patch) -> None:
    """Pitfall 26: a stale server takes part in elections once all voters have reported their logs."""

    def may_elect(replica: Replica) -> bool:
        others = {voter.uuid for voter in replica.membership.configuration.voters}
        return not replica.has_stale_log or others - {replica.config.uuid} <= set(replica.reports)

    patch.setattr(stale_disk, "may_elect", may_elect)


@mutant_with(**IMAGES)
def stale_disk_image_is_not_detected(patch: Patch) -> None:
    """I2: no server compares its log with its ack watermark, so a leader reissues fencing tokens."""
    patch.setattr(stale_disk, "mark_stale", lambda replica: None)


@detected_by(
    "unit/raft/test_pending_sync.py",
    "test_stale_follower_is_durably_caught_up_although_later_commits_outrun_its_disk",
)
def restart_clears_stale_mark(patch: Patch) -> None:
    """Pitfall 26: a stale server that restarts before it has caught up may vote."""
    patch.setattr(RaftCore, "mark_stale", lambda core: None)


@mutant_with(**IMAGES | {"faults": {"lost-vote": 300 * MS}})
def reported_term_does_not_forfeit_vote(patch: Patch) -> None:
    """Pitfall 26: a server whose image lacks only its latest vote votes again in that term."""
    patch.setattr(stale_disk, "forfeit_reported_term", lambda replica, term: None)


@mutant_with(
    servers=3,
    election_timeout_ms=200,
    append_bytes_max=1,
    inflight_messages_max=1,
    snapshot_entries=100_000,
    faults={"wipe": 3 * S},
)
def wiped_server_is_promoted_far_behind(patch: Patch) -> None:
    """Pitfall 16: a learner is promoted once it has the entry that added it, however old that is."""
    patch.setattr(proposals, "is_near_commit", lambda replica, match_index: True)
