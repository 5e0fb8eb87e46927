"""The model of skipped commands (`spec/skips.pml`): its properties, its switches, and its tie to the code."""

import functools
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from resplock import levels
from resplock.node.applier import Applier
from resplock.node.recovery.coordinator import Recovery
from resplock.node.recovery.poison_entries import PoisonEntrySkipper
from resplock.node.recovery.state_health import StateHealth
from resplock.node.recovery.taint import SnapshotTaint
from tests.simulation.sim.mutants import skips as mutants
from tests.simulation.sim.mutants.mutation import Patch, edit_source
from tests.simulation.spec.skips_replay import Replay, narrate
from tests.simulation.spec.spin import Event, Model, bound

pytestmark = pytest.mark.nightly


def ignores_newer_snapshot(patch: Patch) -> None:
    edit_source(
        patch, Recovery.start_rebuild, "self.needs_rebuild and is_current", "self.needs_rebuild"
    )


def ignores_replaced_snapshot(patch: Patch) -> None:
    def on_reloaded(self: SnapshotTaint, table: Any, index: int) -> bool:
        table.skipped.update(self._skipped)
        return index == self.index

    patch.setattr(SnapshotTaint, "on_reloaded", on_reloaded)


def trusts_own_log(patch: Patch) -> None:
    edit_source(patch, StateHealth._may_have_applied, "entry.term <= self._led_term", "False")


class Scenario(NamedTuple):
    """A switch of the model, with the smallest bounds at which it violates a property."""

    switch: str
    violates: str
    skip_index: int
    restarts: int = 0
    snapshots: int = 0
    transfers: int = 0
    mutant: Callable[[Patch], None] | None = None
    """Restores the bug in the code. None for a dropped assumption, which the code follows to the end."""

    @property
    def level(self) -> int:
        return levels.RELEASE_0_4 if self.switch == "OLD_LEVEL" else levels.NEWEST


CI_BOUNDS = [(2, 1, 1, 0), (3, 0, 1, 1)]
FULL_BOUNDS = [(2, 1, 2, 1), (3, 1, 2, 1), (2, 2, 1, 1), (2, 0, 1, 1, 3)]
"""The arguments of `model`."""
EFFECT, ACKED = "skipped_command_has_no_effect", "acknowledged_command_needs_operator"
SCENARIOS = {
    "tainted_snapshot": Scenario(
        "BUG_TRUSTS_SNAPSHOT", EFFECT, 2, 0, 1, mutant=mutants.skipped_command_survives_in_snapshot
    ),
    "old_rebuild": Scenario("BUG_OLD_REBUILD", EFFECT, 2, 0, 1, mutant=ignores_newer_snapshot),
    "same_index": Scenario(
        "BUG_SAME_INDEX", "record_is_true", 3, 0, 2, 1, ignores_replaced_snapshot
    ),
    "unsynced_leader": Scenario("BUG_UNSYNCED_LEADER", ACKED, 2, 1, mutant=trusts_own_log),
    "old_level": Scenario("OLD_LEVEL", "record_is_true", 2, 1, 1),
    "stale_disk": Scenario("STALE_DISK", ACKED, 2, 1),
    "lost_skip_entry": Scenario("LOSES_SKIP", "proposer_keeps_correct_snapshot", 2, 1, 1),
}


CI_SCENARIOS = [name for name in SCENARIOS if name not in ("same_index", "lost_skip_entry")]
"""Those two take longest to find. `tests/unit/node/recovery/test_taint.py` also covers the first."""


def model(skip_index: int, restarts: int, snapshots: int, transfers: int, nodes: int = 2) -> Model:
    """Return the model of the current rules. nodes: how many nodes take every action."""
    bounds = {"RESTARTS": restarts, "SNAPSHOTS": snapshots, "TRANSFERS": transfers}
    switches = {each.switch: 0 for each in SCENARIOS.values()}
    return Model.named("skips", SKIP=skip_index, FULL_NODES=nodes, **bounds, **switches)


@functools.cache
def counterexample(name: str) -> list[Event]:
    each = SCENARIOS[name]
    bounded = model(each.skip_index, each.restarts, each.snapshots, each.transfers)
    return bounded.where(**{each.switch: 1}).counterexample(each.violates)


@functools.cache
def legal_runs() -> list[tuple[int, list[Event]]]:
    """Return two runs to witnesses, and random runs, each with the index of its SKIP entry."""
    # Random runs seldom reach a decision for which a restart matters.
    witnesses = ("automatic_skip_after_restart", "restart_needs_operator")
    runs = [(2, model(2, 1, 0, 0).run_to(witness)) for witness in witnesses]
    for seed in range(1, bound(60, 500) + 1):
        skip_index = 2 + seed % 2
        bounded = model(skip_index, restarts=seed % 5 * 2, snapshots=6, transfers=6, nodes=3)
        runs.append((skip_index, bounded.random_run(seed, steps=3000)))
    return runs


def replay_legal_runs() -> None:
    for skip_index, events in legal_runs():
        with pytest.MonkeyPatch.context() as patch:
            Replay(patch, skip_index).run(events)


def test_properties_hold_and_witnesses_are_reached() -> None:
    reached: set[str] = set()
    for bounds in bound(CI_BOUNDS, FULL_BOUNDS):
        checked = model(*bounds)
        reached |= checked.verify(unreachable=tuple(checked.witnesses)).witnesses
    # These need a second snapshot, or a third node that takes every action.
    assert checked.witnesses - reached == bound(
        {"resync_removes_taint", "resync_spreads_taint"}, set()
    )


@pytest.mark.parametrize("name", bound(CI_SCENARIOS, list(SCENARIOS)))
def test_switch_gives_counterexample(
    name: str, monkeypatch: Patch, golden: Callable[[str, str], None]
) -> None:
    """The code follows a bug's counterexample only if a mutant restores the bug."""
    each, events = SCENARIOS[name], counterexample(name)
    with monkeypatch.context() as patch:
        fixed = Replay(patch, each.skip_index, each.level)
        text, is_followed = narrate(fixed, events)
    assert is_followed == (each.mutant is None), text
    if each.mutant is not None:
        each.mutant(monkeypatch)
        replay = Replay(monkeypatch, each.skip_index, each.level)
        replay.run(events)
        text += "\nWith the bug, the last step and the rest of the run are:\n"
        text += "".join(f"{line}\n" for line in replay.lines[len(fixed.lines) - 2 :])
    golden(f"skips_{name}", f"# {each.switch} violates {each.violates}.\n\n{text}")


@pytest.mark.standard
def test_code_follows_legal_runs() -> None:
    replay_legal_runs()


RULE_MUTANTS = {
    "skips_without_all_reports": (PoisonEntrySkipper._unsafe_reason, "if missing:", "if False:"),
    "skips_what_may_have_been_applied": (
        PoisonEntrySkipper._unsafe_reason,
        "failure.never_applied",
        "True",
    ),
    "forgets_unapplied_entry": (StateHealth.on_apply_error, "if never_applied:", "if False:"),
    "resumes_before_rebuild": (StateHealth.resume_if_skipped, " or not self.is_intact", ""),
    "applies_to_tainted_state": (Applier._taint_before, "self.core.commit_index", "0"),
    "rebuilds_from_tainted_snapshot": (
        Recovery._check_stuck_state,
        ".find(commit_index)",
        ".find(0)",
    ),
    "resyncs_from_tainted_snapshot": (Recovery.start_resync, " and taint is None", ""),
    "snapshots_tainted_state": (
        Recovery._is_table_tainted,
        "skipped, end)",
        "skipped, core.commit_index)",
    ),
    "sends_tainted_snapshot": (
        SnapshotTaint.find,
        "_skipped, end)",
        "_skipped, self._core.commit_index)",
    ),
    "forgets_what_snapshot_leaves_out": (
        SnapshotTaint.on_snapshot_started,
        "set(table.skipped)",
        "set()",
    ),
}
"""The method, and the edit to its source, that breaks each rule."""


@pytest.mark.parametrize("name", RULE_MUTANTS)
def test_mutant_of_rule_fails_replay(name: str, monkeypatch: Patch) -> None:
    edit_source(monkeypatch, *RULE_MUTANTS[name])
    with pytest.raises(AssertionError, match=r"in the model|decides differently|must not be used"):
        replay_legal_runs()


@pytest.mark.standard
def test_every_mutant_applies() -> None:
    for mutant in filter(None, (each.mutant for each in SCENARIOS.values())):
        with pytest.MonkeyPatch.context() as patch:
            mutant(patch)
    for edit in RULE_MUTANTS.values():
        with pytest.MonkeyPatch.context() as patch:
            edit_source(patch, *edit)
