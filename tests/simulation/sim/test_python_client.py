"""The real Python client violates no belief oracle in the simulator, and each control does."""

import asyncio
import gc

import pytest

from tests.framework.tiers import sampled
from tests.simulation.sim.client.application import Application, LockSpec
from tests.simulation.sim.client.cluster import Cluster
from tests.simulation.sim.client.mutants import MUTANTS, mutant_applied
from tests.simulation.sim.client.plans import Fault, describe, parse_faults
from tests.simulation.sim.client.seeds import simulate
from tests.simulation.sim.client.sweep import SCRIPTS, Outcome, Script, run, sweep
from tests.simulation.sim.environment.host import Clock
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


@pytest.mark.parametrize(("option", "rule"), [("at_least", "ATLEAST"), ("delay", "DELAY")])
@pytest.mark.parametrize(("rate_permille", "is_violation"), [(1009, False), (1030, True)])
def test_oracle_allows_for_drift_of_leader_clock(
    option: str, rule: str, rate_permille: int, is_violation: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader measures these times on its own clock, which may run as fast as the knobs allow."""

    async def hold(app: Application) -> None:
        app.abandon(await app.acquire(LockSpec(options={option: 15.0, "auto_renew": False})))

    async def wait(app: Application) -> None:
        await asyncio.sleep(0.3)
        await app.release(await app.acquire(LockSpec(options={"blocking_timeout": 30})))

    monkeypatch.setattr(Clock, "mono_ms", lambda _, now_us: now_us * rate_permille // 1_000_000)
    violation = run(Script(hold, wait, {"drift_permille": 9}), {}).violation
    assert violation.partition(":")[0] == (rule if is_violation else "")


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
