"""I70: batches are split so that each part is within the limits of the run.

The decoders cannot check this, because their schemas have the real limits.
"""

from collections.abc import Sequence

from resplock import limits
from resplock.node.batches import TOO_LARGE
from resplock.node.messages import ForwardCommands, ForwardQueries, NodeMessage
from resplock.operations import Result
from resplock.types import NodeId
from tests.simulation.sim.environment.world import Violation


def check_results(results: Sequence[Result]) -> None:
    """Check that no command is rejected for its size. Each simulated pipeline fits into an entry."""
    if results and results[0] is TOO_LARGE:
        raise Violation(f"I70: a batch exceeds an entry of {limits.BATCH_COMMANDS_MAX} commands")


def check_messages(messages: list[tuple[NodeId, NodeMessage]]) -> None:
    """Check the number of requests in each forwarded message."""
    for _, message in messages:
        match message:
            case ForwardCommands(operations=sent) if len(sent) > limits.FORWARDED_COMMANDS_MAX:
                raise Violation(f"I70: a forwarded message has {len(sent)} commands")
            case ForwardQueries(queries=sent) if len(sent) > limits.READS_FORWARDED_MAX:
                raise Violation(f"I70: a forwarded message has {len(sent)} queries")
