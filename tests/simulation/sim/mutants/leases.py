"""A mutant of the voters' lease promises to the leader. See `tests.simulation.sim.mutants`."""

from msgspec.structs import replace

from resplock.raft import replication
from resplock.raft.messages import HeartbeatReply
from resplock.raft.replica import Replica
from tests.simulation.sim.mutants.mutation import Patch, detected_by


@detected_by("unit/raft/test_lease.py", "test_lease_counts_only_voters_whose_promise_covers_it")
def lease_counts_voters_without_promise(patch: Patch) -> None:
    """Pitfall 10: voters that promised nothing elect a new leader while the old one serves lease reads."""
    real = replication.on_heartbeat_reply

    def on_heartbeat_reply(replica: Replica, message: HeartbeatReply) -> None:
        real(replica, replace(message, promise_ms=replica.config.promise_ms))

    patch.setattr(replication, "on_heartbeat_reply", on_heartbeat_reply)
