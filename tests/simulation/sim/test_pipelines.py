"""Pipelines keep their order on the server's own links and connections."""

import pytest

from tests.simulation.sim.pipelines.scenario import simulate

pytestmark = pytest.mark.timeout(300)


@pytest.mark.parametrize("seed", range(1, 9))
def test_each_scenario_passes_under_connection_faults(seed: int) -> None:
    assert simulate(seed).violation == ""


def test_run_is_deterministic() -> None:
    assert simulate(1) == simulate(1)
