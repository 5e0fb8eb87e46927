"""Mutants of how nodes handle a command that raises an internal error."""

from typing import Any

from msgspec.structs import replace

from resplock.node.applier import Applier
from resplock.node.messages import ResyncRequest
from resplock.node.recovery.poison_entries import PoisonEntrySkipper
from resplock.node.recovery.resync import ResyncScheduler
from resplock.node.recovery.state_health import StateHealth
from resplock.node.recovery.taint import SnapshotTaint
from resplock.raft import replica
from resplock.raft.skips import SkipTracker
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.mutants.mutation import (
    Patch,
    detected_by,
    edit_source,
    mutant_with,
    mutate_restored,
)

WORLD = {
    "servers": 3,
    "clients": 4,
    "operations_per_s": 8,
    "election_timeout_ms": 500,
    "snapshot_entries": 60,
    "redirects": False,
    "has_failures": True,
    "faults": {"kill": 2 * S, "partition": 4 * S},
    "faulty": 15 * S,
    "healed": 15 * S,
}
"""Knobs for a run in which some commands fail, on all servers or on some."""
SNAPSHOTS = WORLD | {
    "has_skip_snapshots": True,
    "election_timeout_ms": 200,
    "applied_per_turn": 1,
    "committed_bytes_max": 1,
    "faults": {},
    "faulty": 12 * S,
    "healed": 10 * S,
}
"""`WORLD`, plus snapshots between a command and its SKIP entry, and restarts from them."""


@detected_by(
    "unit/node/recovery/test_poison_entries.py",
    "test_node_that_can_apply_command_leads_and_resyncs_others",
)
def command_is_skipped_without_agreement(patch: Patch) -> None:
    """One server skips a command on its own, although another may have acknowledged it."""
    patch.setattr(PoisonEntrySkipper, "_unnecessary_reason", lambda self: "")
    patch.setattr(PoisonEntrySkipper, "_unsafe_reason", lambda self: "")


@mutant_with(**WORLD)
def partial_effect_of_failed_command_is_kept(patch: Patch) -> None:
    """A failed command's partial effect stays, although its client is told that it had none."""
    real = StateHealth.on_apply_error

    def failed(self: StateHealth, *arguments: Any) -> None:
        real(self, *arguments)
        self.is_intact = True

    patch.setattr(StateHealth, "on_apply_error", failed)


@detected_by(
    "unit/node/recovery/test_poison_entries.py", "test_skipped_command_stays_skipped_after_restart"
)
def restart_forgets_skipped_command(patch: Patch) -> None:
    """A server that restarts after the bug is fixed applies the skipped command."""
    real = replica.read_membership

    def read_membership(log: Any, bootstrap: Any, _: SkipTracker) -> Any:
        return real(log, bootstrap, SkipTracker())

    patch.setattr(replica, "read_membership", read_membership)


@detected_by(
    "unit/node/recovery/test_poison_entries.py",
    "test_failure_report_from_before_skip_does_not_justify_next_skip",
)
def failure_reports_outlive_skip(patch: Patch) -> None:
    """Failure reports stay valid after a skip, although their servers may now be able to apply the entry."""
    real = PoisonEntrySkipper.on_failure_report

    def report(self: PoisonEntrySkipper, link: Any, message: ResyncRequest) -> None:
        if message.failure is not None:
            message = replace(message, failure=replace(message.failure, skipped_count=1 << 30))
        real(self, link, message)

    patch.setattr(PoisonEntrySkipper, "on_failure_report", report)


@detected_by(
    "unit/node/recovery/test_poison_entries.py",
    "test_node_that_can_apply_command_leads_and_resyncs_others",
)
def stuck_leader_does_not_step_down(patch: Patch) -> None:
    """A stuck leader does not transfer leadership to a server that can apply the command."""
    patch.setattr(ResyncScheduler, "transfer_leadership", lambda self, now_ms: None)


@mutant_with(**WORLD | {"log_interval_bytes_max": 1})
def stuck_leader_withholds_entries(patch: Patch) -> None:
    """The members whose logs are full never receive the SKIP entry that would let them continue."""
    patch.setattr(ResyncScheduler, "can_resync", lambda self, index: True)


@detected_by("unit/node/recovery/test_taint.py", "test_receiver_of_a_tainted_snapshot_resyncs")
def skipped_command_survives_in_snapshot(patch: Patch) -> None:
    """A node assumes that its snapshot contains no skipped command."""
    real = Applier._taint_before

    def taint_before(self: Applier, entry: Any) -> Any:
        taint = real(self, entry)
        snapshot_index = self._recovery._snapshot_taint.index
        return None if taint is None or taint.first <= snapshot_index else taint

    patch.setattr(Applier, "_taint_before", taint_before)


@mutant_with(**SNAPSHOTS)
def rebuild_uses_tainted_snapshot(patch: Patch) -> None:
    """The rebuilt table contains the skipped command again, and the node never asks for a resync."""
    patch.setattr(SnapshotTaint, "find", lambda self, end: None)


@mutant_with(**SNAPSHOTS | {"servers": 1})
def snapshot_loses_record_of_skips(patch: Patch) -> None:
    """A correct snapshot is mistaken for a tainted one, and no other node can replace it."""
    mutate_restored(patch, lambda table: table.skipped.clear())


@detected_by(
    "unit/node/recovery/test_poison_entries.py",
    "test_skip_is_rejected_while_connected_peer_has_applied_command",
)
def operator_can_skip_command_that_peer_has_applied(patch: Patch) -> None:
    """I21: RAFT.SKIP discards an acknowledged write, while the snapshot with it is on its way."""
    edit_source(patch, PoisonEntrySkipper._unnecessary_reason, "if ahead:", "if False:")
