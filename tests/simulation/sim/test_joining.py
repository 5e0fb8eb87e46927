"""The joining simulator finds no violation in its first seeds."""

import pytest

from tests.simulation.sim.joining.scenario import simulate

pytestmark = pytest.mark.timeout(300)


@pytest.mark.parametrize("seed", range(1, 7))
def test_seed_violates_no_rule(seed: int) -> None:
    assert simulate(seed).violation == ""


def test_run_is_deterministic() -> None:
    assert simulate(1) == simulate(1)
