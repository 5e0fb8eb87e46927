"""The real Python client violates no belief oracle in the simulator, and each control does."""

import gc
import weakref
from collections import Counter

import pytest

from tests.framework.tiers import sampled
from tests.simulation.sim.client.application import KEYS
from tests.simulation.sim.client.mutants import MUTANTS, mutant_applied
from tests.simulation.sim.client.plans import Fault, describe, parse_faults
from tests.simulation.sim.client.seeds import simulate
from tests.simulation.sim.client.sweep import SCRIPTS, Outcome, run, sweep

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


def test_seeds_pass_under_faults() -> None:
    coverage = Counter[str]()
    for seed in range(1, 8):
        violation, cluster = simulate(seed)
        assert violation == "", seed
        coverage += cluster.coverage
    # Any change to the code shifts the runs, so require only what happens many times over.
    assert {"cancel", "reset", "slow", "lost", "threads", "asyncio"} <= coverage.keys()
    assert sum(coverage[kind] for kind in KEYS) >= 20


def test_finished_run_is_freed() -> None:
    cluster = weakref.ref(simulate(8)[1])
    gc.collect()
    assert cluster() is None


def test_run_is_deterministic() -> None:
    first, second = (simulate(2)[1] for _ in range(2))
    assert {"threads", "asyncio"} <= first.coverage.keys()
    assert first.world.trace.digest() == second.world.trace.digest()


@pytest.mark.parametrize("name", MUTANTS)
def test_control_is_detected(name: str) -> None:
    mutant = MUTANTS[name]
    script, faults = SCRIPTS[mutant.script], parse_faults(mutant.faults)
    assert run(script, faults).violation == ""
    with mutant_applied(name):
        assert mutant.finds in run(script, faults).violation, mutant.patch.__doc__
    gc.collect()  # a finalizer's warning fails this test, instead of a later one
