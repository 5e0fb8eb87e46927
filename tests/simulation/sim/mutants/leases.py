"""A mutant of the voters' lease promises to the leader. See `tests.simulation.sim.mutants`."""

from msgspec.structs import replace

from resplock.raft import replication
from resplock.raft.messages import HeartbeatReply
from resplock.raft.replica import Replica
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.mutants.contended_fast_path import ISOLATED_LEADER, TRIES
from tests.simulation.sim.mutants.mutation import Patch, mutant_with

MIXED = (
    TRIES
    | ISOLATED_LEADER
    | {"lease": True, "has_other_settings": 0.6, "drift_permille": 0, "faulty": 12 * S}
)
"""Knobs for a run in which only some servers use leases, and election timeouts differ."""


@mutant_with(**MIXED)
def lease_counts_voters_without_promise(patch: Patch) -> None:
    """Pitfall 10: voters that promised nothing elect a new leader while the old one serves lease reads."""
    real = replication.on_heartbeat_reply

    def on_heartbeat_reply(replica: Replica, message: HeartbeatReply) -> None:
        real(replica, replace(message, promise_ms=replica.config.promise_ms))

    patch.setattr(replication, "on_heartbeat_reply", on_heartbeat_reply)
