"""The real Python client violates no belief oracle in the simulator, and each control does."""

import gc

import pytest

from tests.framework.tiers import sampled
from tests.simulation.sim.client.cluster import Cluster
from tests.simulation.sim.client.mutants import MUTANTS, mutant_applied
from tests.simulation.sim.client.plans import Fault, describe, parse_faults
from tests.simulation.sim.client.seeds import simulate
from tests.simulation.sim.client.sweep import SCRIPTS, Outcome, run, sweep
from tests.simulation.sim.scenarios import SEEDS

pytestmark = pytest.mark.timeout(300)


def assert_clean(outcomes: list[Outcome], at_least: int) -> None:
    assert {describe(each.faults): each.violation for each in outcomes if each.violation} == {}
    assert len(outcomes) >= at_least


@pytest.mark.parametrize("name", SCRIPTS)
def test_script_passes_without_faults(name: str) -> None:
    assert run(SCRIPTS[name], {}).violation == ""


@pytest.mark.parametrize(
    "name", ["lock", "no-ttl", "named-multi", "slot", "election", "lock-threads"]
)
def test_cancellation_at_every_effect(name: str) -> None:
    outcomes = sweep(SCRIPTS[name], kinds=[Fault.CANCEL], labels=lambda it: it != "iteration")
    assert_clean(list(outcomes), at_least=10)


@pytest.mark.parametrize(
    "name", sampled(["named", "multi", "onclose"], every=3, others=pytest.mark.slow)
)
def test_late_arrival_and_copy_of_every_command(name: str) -> None:
    kinds = [Fault.LATER, Fault.CUT_LATE, Fault.COPY_LATE]
    assert_clean(list(sweep(SCRIPTS[name], kinds=kinds)), at_least=4)


@pytest.mark.parametrize("seed", range(1, 8))
def test_seed_passes_under_faults(seed: int) -> None:
    assert simulate(seed).violation == ""


def test_finished_run_is_freed() -> None:
    def count_clusters() -> int:
        gc.collect()
        return sum(type(each) is Cluster for each in gc.get_objects())

    before = count_clusters()
    simulate(1)
    assert count_clusters() == before


def test_run_is_deterministic() -> None:
    reports = map(simulate, SEEDS)
    first = next(each for each in reports if {"threads", "asyncio"} <= each.coverage.keys())
    assert simulate(first.seed).digest == first.digest


@pytest.mark.parametrize("name", MUTANTS)
def test_control_is_detected(name: str) -> None:
    mutant = MUTANTS[name]
    script, faults = SCRIPTS[mutant.script], parse_faults(mutant.faults)
    assert run(script, faults).violation == ""
    with mutant_applied(name):
        assert mutant.finds in run(script, faults).violation, mutant.patch.__doc__
    gc.collect()  # a finalizer's warning fails this test, instead of a later one
