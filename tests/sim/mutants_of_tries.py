"""Mutants of tries that are rejected without a log entry. See `tests.sim.mutants`.

The incorrect replies are not in the log, so only the history checks can detect them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from resplock.node import refusals
from resplock.node.batches import Batch, LeadingTries
from resplock.node.pipeline import Pipeline
from resplock.operations import Answer
from resplock.raft.core import RaftCore
from resplock.state.dry_run import DryRun
from resplock.types import StampMs
from tests.sim.planting import BUSY, Patch, mutant_in
from tests.sim.world import MS, S

TRIES = BUSY | {"lease": False, "redirects": False}
SEVERED = {"keys": 2, "tries": 0.9, "operations_per_s": 15, "faults": {"sever": 1 * S}}
"""Knobs with mostly tries, because any other command would block its client on a deposed leader."""


@mutant_in(**TRIES | {"keys": 2})
def a_try_is_refused_before_what_its_client_asked_earlier(patch: Patch) -> None:
    """Program order: a try is rejected because of a hold that its own pipeline released earlier."""

    def refused_tries(
        run: Batch, tries: LeadingTries, trial: DryRun, stamp_ms: StampMs
    ) -> Mapping[int, Answer]:
        trial.begin(stamp_ms)
        answers = {
            at: trial.answer(run.operations[at])
            for begin, count in tries
            for at in range(begin, begin + count)
        }
        return {at: outcome for at, outcome in answers.items() if outcome is not None}

    patch.setattr(refusals, "refused_tries", refused_tries)


@mutant_in(**TRIES | {"faults": {"transfer": 300 * MS, "kill": 1500 * MS}, "keys": 2})
def a_new_leader_refuses_by_what_it_remembers(patch: Patch) -> None:
    """Thesis 6.4, step 1: a new leader rejects a try before it knows what its predecessor committed."""
    patch.setattr(
        RaftCore, "has_applied_all", property(lambda core: core.commit_index == core.applied_index)
    )


@mutant_in(**TRIES | SEVERED)
def a_deposed_leader_refuses_by_what_it_remembers(patch: Patch) -> None:
    """Thesis 6.4, step 3: a deposed leader rejects a try for a released lock, without a heartbeat round."""
    real = Pipeline.refused_without_entry

    def refused_without_entry(pipeline: Pipeline, run: Batch, *arguments: Any) -> None:
        real(pipeline, run, *arguments)
        pipeline.confirmed(run.read_id)

    patch.setattr(Pipeline, "refused_without_entry", refused_without_entry)
