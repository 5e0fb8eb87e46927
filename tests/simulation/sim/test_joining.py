"""The joining simulator finds no violation in the real code, and finds each of its mutants."""

from collections import Counter
from itertools import chain

import pytest

from tests.simulation.sim.joining.mutants import MUTANTS, SEEDS_SEARCHED, detect
from tests.simulation.sim.joining.scenario import Deployment

pytestmark = pytest.mark.timeout(300)


def test_recorded_seeds_pass_without_mutants() -> None:
    coverage = Counter[str]()
    for seed in sorted({*range(1, 7), *(mutant.seed for mutant in MUTANTS.values())}):
        deployment = Deployment(seed)
        assert deployment.run() == "", seed
        coverage += deployment.coverage
    events = {
        "discard",
        "earlier volume waits",
        "early add",
        "stray",
        "volume during replacement",
        "remove",
        "volume",
        "majority lost",
        "old pod survives",
        "old pod restored",
    }
    assert events <= coverage.keys()


def test_operator_replaces_stray_node_that_blocks_quorum() -> None:
    assert Deployment(771300000268).run() == ""


def test_run_is_deterministic() -> None:
    first, second = Deployment(1), Deployment(1)
    assert first.run() == second.run()
    assert first.world.trace.digest() == second.world.trace.digest()


@pytest.mark.parametrize("name", MUTANTS)
def test_mutant_violates_its_rule(name: str) -> None:
    """If a change has outdated the recorded seed, this searches for another one."""
    seeds = chain([MUTANTS[name].seed], range(1, SEEDS_SEARCHED + 1))
    assert detect(name, seeds) is not None, MUTANTS[name].patch.__doc__
