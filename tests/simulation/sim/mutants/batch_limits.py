"""Mutants of how batches are split. See `tests.simulation.sim.mutants`."""

from resplock.node.forwarder import Forwarder
from resplock.node.leader import Leader
from tests.simulation.sim.mutants.mutation import Patch, detected_by, edit_source, mutant_with
from tests.simulation.sim.scenarios import BUSY, PAUSES
from tests.simulation.sim.small_limits import PIPELINE_DEPTH, batch_limits

SMALL_BATCHES = BUSY | {
    "redirects": False,
    "faults": PAUSES,
    "small_limits": batch_limits(PIPELINE_DEPTH, PIPELINE_DEPTH + 1, 1_000),
}


@mutant_with(**SMALL_BATCHES)
def full_entry_has_no_room_for_origins(patch: Patch) -> None:
    """I70: the leader fills an entry with commands, and then adds the list of forwarded batches."""
    edit_source(patch, Leader.propose, " - (commands - len(logged))", "")


@detected_by(
    "unit/node/test_batch_limits.py", "test_entry_of_forwarded_commands_has_room_for_origins"
)
def forwarded_message_fills_whole_entry(patch: Patch) -> None:
    """I70: a follower forwards as many commands as an entry holds."""
    edit_source(patch, Forwarder._send_batch, "FORWARDED_COMMANDS_MAX", "BATCH_COMMANDS_MAX")
