"""Mutants of tries that are rejected without a log entry. See `tests.simulation.sim.mutants`.

The incorrect replies are not in the log, so only the history checks can detect them.
"""

from collections.abc import Mapping
from typing import Any

from resplock.node.batches import Batch, FastPathRanges
from resplock.node.requests import contended_fast_path
from resplock.node.requests.pipeline import Pipeline
from resplock.operations import Answer
from resplock.raft.core import RaftCore
from resplock.state.dry_run import DryRun
from resplock.types import TimestampMs
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with
from tests.simulation.sim.scenarios import BUSY

TRIES = BUSY | {"lease": False, "redirects": False}
ISOLATED_LEADER = {"keys": 2, "tries": 0.9, "operations_per_s": 15, "faults": {"sever": 1 * S}}
"""Knobs with mostly tries, because any other command would block its client on a deposed leader."""


@mutant_with(**TRIES | {"keys": 2})
def fast_rejection_ignores_earlier_pipelined_release(patch: Patch) -> None:
    """Program order: a try is rejected because of a hold that its own pipeline released earlier."""

    def refused_tries(
        run: Batch, tries: FastPathRanges, trial: DryRun, timestamp_ms: TimestampMs, _: object
    ) -> Mapping[int, Answer]:
        trial.start_entry(timestamp_ms)
        answers = {
            at: trial.try_apply(run.operations[at])
            for begin, count in tries
            for at in range(begin, begin + count)
        }
        return {at: outcome for at, outcome in answers.items() if outcome is not None}

    patch.setattr(contended_fast_path, "dry_run_rejections", refused_tries)


@mutant_with(**TRIES | {"keys": 2})
def dry_run_raises_internal_error(patch: Patch) -> None:
    """Every try then goes through the log, so no reply shows the bug."""

    def try_apply(self: DryRun, operation: object) -> None:
        raise RuntimeError

    patch.setattr(DryRun, "try_apply", try_apply)


@detected_by(
    "unit/node/requests/test_contended_fast_path.py",
    "test_no_fast_rejection_before_first_commit_of_term",
)
def new_leader_rejects_try_from_stale_state(patch: Patch) -> None:
    """Thesis 6.4, step 1: a new leader rejects a try before it knows what its predecessor committed."""
    patch.setattr(
        RaftCore,
        "has_applied_committed",
        property(lambda core: core.commit_index == core.applied_index),
    )


@detected_by(
    "unit/node/requests/test_contended_fast_path.py", "test_deposed_leader_does_not_fast_reject"
)
def deposed_leader_rejects_try_from_stale_state(patch: Patch) -> None:
    """Thesis 6.4, step 3: a deposed leader rejects a try for a released lock, without a heartbeat round."""
    real = Pipeline.add_fast_rejected

    def refused_without_entry(pipeline: Pipeline, run: Batch, *arguments: Any) -> None:
        real(pipeline, run, *arguments)
        pipeline.on_read_confirmed(run.read_id)

    patch.setattr(Pipeline, "add_fast_rejected", refused_without_entry)
