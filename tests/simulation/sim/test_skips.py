"""The checks allow replicas to differ in a skipped command until its SKIP entry, and no longer."""

import pytest

from resplock.state.table import LockTable
from resplock.types import LockName, NodeId
from tests.simulation.sim.checkers import safety
from tests.simulation.sim.checkers.skips import PREFIX, SkipChecker
from tests.simulation.sim.environment import canary
from tests.simulation.sim.environment.world import S, Violation
from tests.simulation.sim.knobs import REPLACEMENTS, Knobs
from tests.simulation.sim.mutants import skips
from tests.simulation.sim.scenarios import reach
from tests.simulation.sim.simulation import Simulation
from tests.simulation.sim.workloads import poison_commands

NAME = LockName(PREFIX + b"0")
N3 = NodeId("n3")


def one_command_that_only_n3_can_apply(patch: pytest.MonkeyPatch) -> Simulation:
    """n3 applies it, takes a snapshot and is cut off. The operator skips it. States are always compared."""

    def start(caller: poison_commands.PoisonClient) -> None:
        call = caller.calls[NAME] = poison_commands._PoisonCall(NAME, frozenset({N3}), 1000 * S)

        def submit() -> None:
            process = simulation.processes()[0]
            process.call(caller._submit, process, [call])

        simulation.world.after(2 * S, submit)
        simulation.world.after(1 * S, caller._skip_if_needed)

    patch.setattr(poison_commands.PoisonClient, "start", start)
    patch.setattr(safety, "_STATE_EVERY", 1)
    knobs = Knobs(
        clients=2,
        operations_per_s=5,
        election_timeout_ms=200,
        has_failures=True,
        has_skip_snapshots=True,
        faulty=9 * S,
        healed=6 * S,
    )
    simulation = Simulation(1, knobs=knobs)
    return simulation


def test_replicas_may_differ_between_a_command_and_its_skip_entry(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    simulation = one_command_that_only_n3_can_apply(monkeypatch)
    assert simulation.run().violation == ""
    [caller] = simulation.poison_clients
    assert list(caller.checks.skipped) == [NAME]
    assert caller.calls[NAME].is_overruled
    assert simulation.transfers.delivered, "n3 has resynced"


def test_skipped_command_in_snapshot_is_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    skips.skipped_command_survives_in_snapshot(monkeypatch)
    violation = one_command_that_only_n3_can_apply(monkeypatch).run().violation
    assert f"I26: n3 has {NAME!r}" in violation


def test_skipped_effect_is_allowed_only_until_skip_is_known() -> None:
    checks, table = SkipChecker(), LockTable()
    checks.commands[5], checks.skipped[NAME] = NAME, 9
    canary.set_key(table, name=NAME)
    checks.check(N3, table, 8, 8, known=8)
    with pytest.raises(Violation, match="I26: n3 has"):
        checks.check(N3, table, 8, 8, known=9)


def test_missing_effect_is_allowed_only_if_skipped() -> None:
    checks = SkipChecker()
    checks.commands[5] = NAME
    with pytest.raises(Violation, match="I26: n3 lacks"):
        checks.check(N3, LockTable(), 5, 5, known=5)
    checks.skipped[NAME] = 9
    checks.check(N3, LockTable(), 5, 5, known=9)


@pytest.mark.parametrize("fault", [*sorted(REPLACEMENTS), "update", "images"])
def test_failing_commands_combine_with_fault(fault: str) -> None:
    short = {"clients": 2, "operations_per_s": 4, "faulty": 10 * S, "healed": 12 * S}
    is_upgrade = fault == "update"
    faults = {fault: 2 * S} if is_upgrade else {fault: 2 * S, "kill": 4 * S}
    world = skips.WORLD | short | {"faults": faults, "is_upgrade": is_upgrade, "is_new": is_upgrade}
    reach(world, "ResyncRequest")
