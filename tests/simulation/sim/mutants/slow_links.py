"""Mutants of the rules for slow and long links. See `tests.simulation.sim.mutants`."""

from resplock.node.log_retention import LogRetention
from resplock.raft import elections, replication
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, edit_source, mutant_with

SLOW_LINK = {
    "servers": 3,
    "clients": 4,
    "operations_per_s": 40,
    "election_timeout_ms": 500,
    "lease": False,
    "append_bytes_max": 4 << 20,
    "inflight_messages_max": 16,
    "snapshot_entries": 10,
    "tail_bytes_max": 1,
    "faults": {},
    "faulty": 4 * S,
    "link_headroom": 2,
}
"""Knobs for frequent compactions, in a run that goes straight to the phase with slow links."""


@mutant_with(**SLOW_LINK)
def log_is_compacted_during_long_append(patch: Patch) -> None:
    """I96: a follower counts as gone while an append is in transit, so it needs another snapshot."""
    edit_source(patch, LogRetention._needed_after, "progress.id not in self._peers.links and ", "")


@mutant_with(**SLOW_LINK)
def log_is_retained_only_during_snapshot_transfer(patch: Patch) -> None:
    """I96: the entries after a snapshot are compacted before its recipient has them."""
    is_gone = "progress.id not in self._peers.links and not is_active(self._core, progress)"
    edit_source(patch, LogRetention._needed_after, is_gone, "True")


@mutant_with(**SLOW_LINK)
def crossing_pre_votes_both_succeed(patch: Patch) -> None:
    """I97: distant followers grant each other's pre-vote, and split the vote."""
    patch.setattr(elections, "should_yield_to", lambda replica, request: False)


@detected_by(
    "unit/raft/test_replication.py", "test_heartbeat_replies_repeat_probe_without_its_entries"
)
def heartbeat_reply_resends_probe_entries(patch: Patch) -> None:
    """I98: each heartbeat reply adds a copy of a probe that is still in transit."""
    resend = "progress.probe_sent = False\n            if progress.is_verifying_match:"
    edit_source(patch, replication._recover_lost_messages, "if progress.probe_sent:", resend)
