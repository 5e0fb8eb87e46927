"""Mutants of how followers resolve forwarded commands without a reply. See `tests.simulation.sim.mutants`."""

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from resplock.node import leader
from resplock.node.batches import Batch, BatchState
from resplock.node.forwarder import Forwarder
from resplock.node.requests import pipeline
from resplock.node.requests.backlog import Backlog
from resplock.node.requests.forwarded_outcomes import origins_of, resolve
from resplock.node.requests.pipeline import Pipeline
from resplock.operations import RecordOrigins
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, edit_source, mutant_with
from tests.simulation.sim.scenarios import ACL_USERS, DENSE_PIPELINES

BROKEN_LINKS = ACL_USERS | {
    "delay": 15 * MS,
    "jitter": 10 * MS,
    "election_timeout_ms": 500,
    "faults": {"sever": 400 * MS},
}
"""Knobs for a run in which links break with commands in flight, and clients pipeline commands."""


@detected_by(
    "unit/node/requests/test_forwarded_outcomes.py",
    "test_command_logged_by_crashed_leader_is_resolved_from_log",
)
def follower_resubmits_commands_already_in_log(patch: Patch) -> None:
    """H10: a follower resubmits its commands without checking the log for them."""
    patch.setattr(Pipeline, "on_origin_applied", lambda self, origin, outcomes: None)


@detected_by(
    "unit/node/requests/test_forwarded_outcomes.py",
    "test_lost_fast_rejection_is_not_retried_after_later_command",
)
def batch_origins_count_rejected_commands(patch: Patch) -> None:
    """A follower mistakes the results of another client's commands for its own."""

    def named(batch: Batch) -> RecordOrigins | None:
        whole = origins_of(batch)
        if whole is None or not batch.rejections:
            return whole
        moved = [replace(each, start=each.start + 1) for each in whole.origins]
        return RecordOrigins(tuple(moved))

    patch.setattr(leader, "origins_of", named)


@mutant_with(
    **BROKEN_LINKS
    | DENSE_PIPELINES
    | {
        "user_change_interval": 1 * S,
        "jitter": 40 * MS,
        "faults": {"flap": 200 * MS},
        "faulty": 12 * S,
    }
)
def lost_command_is_resubmitted_after_later_one(patch: Patch) -> None:
    """H10: a client's commands take effect out of order."""

    def resolved(batches: Sequence[Batch], _: Iterable[Batch]) -> Any:
        return resolve(batches, ())

    patch.setattr(pipeline, "resolve", resolved)


@detected_by(
    "unit/node/requests/test_forwarded_outcomes.py",
    "test_new_leader_does_not_return_rejected_commands_of_peer",
)
def new_leader_returns_rejected_commands_of_peers(patch: Patch) -> None:
    """H5, H10: a peer also resubmits its later commands, which the new leader proposes.

    The new leader's backlog must overflow with a peer's commands while its own still await the old leader's
    `NotProposed`, which must then arrive before the first commit.
    """
    patch.setattr(Backlog, "_reject_forwarded", lambda self, result: None)


@detected_by(
    "unit/node/test_long_entries.py", "test_batch_that_times_out_during_apply_gets_one_reply"
)
def timed_out_batch_gets_second_reply(patch: Patch) -> None:
    """H10: a deposed leader replies INDOUBT halfway through an entry, and replies again at its end."""
    real = Pipeline.on_applied

    def applied(self: Pipeline, batch: Batch, results: Sequence[Any]) -> None:
        self.batches[0] = batch
        batch.state = BatchState.PROPOSED
        real(self, batch, results)

    patch.setattr(Pipeline, "on_applied", applied)


@detected_by(
    "unit/node/test_forwarding.py", "test_lagging_follower_serves_readonly_reads_linearizably"
)
def follower_serves_readonly_reads_locally(patch: Patch) -> None:
    """H1: as in 0.11.0, a follower evaluates the reads of a READONLY connection on its own state."""
    edit_source(
        patch,
        Forwarder.redirect,
        "self.reads.queued.append((client, query))",
        "self.replies.append((client, [self.reads.evaluate(self.table, query, self.table.clock_ms)]))",
    )
