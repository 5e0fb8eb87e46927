"""Pipelines keep their order on the server's own links and connections, and each control does not."""

from collections import Counter

import pytest

from tests.simulation.sim.pipelines.mutants import MUTANTS
from tests.simulation.sim.pipelines.scenario import scenario_of, simulate

pytestmark = pytest.mark.timeout(300)


def test_seeds_pass_under_connection_faults() -> None:
    coverage = Counter[str]()
    for seed in range(1, 9):
        report = simulate(seed)
        assert report.violation == "", seed
        coverage += report.coverage
    assert {"wait", "script", "UNBLOCKED", "AclOutdated", "the peer reconnected"} <= coverage.keys()


def test_snapshot_may_end_logins_of_changed_user() -> None:
    assert simulate(9703011317).violation == ""


def test_run_is_deterministic() -> None:
    assert simulate(1).digest == simulate(1).digest


@pytest.mark.parametrize("name", MUTANTS)
def test_control_is_detected(name: str) -> None:
    """Other seeds are tried too, because any change to the code can shift the recorded one."""
    mutant = MUTANTS[name]
    others = [it for it in range(1, 200) if scenario_of(it) is scenario_of(mutant.seed)]
    for seed in (mutant.seed, *others):
        if simulate(seed, name).violation.startswith(f"{mutant.rule}:"):
            assert simulate(seed).violation == ""
            return
    pytest.fail(f"not detected: {mutant.patch.__doc__}")
