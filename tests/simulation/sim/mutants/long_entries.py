"""Mutants of entries that are applied over several turns. See `tests.simulation.sim.mutants`."""

from resplock.node.node import Node
from resplock.raft.core import RaftCore
from tests.simulation.sim.environment.world import MS
from tests.simulation.sim.mutants.mutation import Patch, edit_source, mutant_with
from tests.simulation.sim.scenarios import BUSY


@mutant_with(**BUSY | {"faults": {}, "applied_per_turn": 1, "piece_pause": 1 * MS})
def read_runs_within_entry(patch: Patch) -> None:
    """I123: a confirmed read does not wait for a paused entry, and runs on its partial effects."""
    edit_source(patch, RaftCore.advance, "if ready.committed and not done:", "if False:")
    edit_source(patch, Node.advance, "and not ready.committed:", "and not applied:")
