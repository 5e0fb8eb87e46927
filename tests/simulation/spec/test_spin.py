"""The harness finds what a model contains, and fails whenever a search proves nothing."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.simulation.spec.spin import Event, Model, SpinError

COUNTER = Model(Path(__file__).with_name("counter.pml"))
SAFE, UNSAFE = COUNTER.where(LIMIT=8), COUNTER.where(LIMIT=9)


def test_exhaustive_search_counts_states_and_witnesses() -> None:
    search = SAFE.verify()
    assert (search.states, search.witnesses) == (10, {"five"})


def test_violation_fails_verification() -> None:
    with pytest.raises(SpinError, match="violated below_ten"):
        UNSAFE.verify()


def test_counterexample_is_shortest_and_violates_named_property() -> None:
    assert UNSAFE.counterexample("below_ten") == [Event("add", (2, n)) for n in (2, 4, 6, 8, 10)]
    with pytest.raises(SpinError, match="expected another"):
        UNSAFE.counterexample("another")
    with pytest.raises(SpinError, match="found none"):
        SAFE.counterexample("below_ten")


def test_run_to_witness_ends_there() -> None:
    assert [event.args[1] for event in SAFE.run_to("five")] == [2, 4, 5]


def test_unreached_witness_fails() -> None:
    with pytest.raises(SpinError, match="not reached: five"):
        COUNTER.where(LIMIT=3).verify()


def test_depth_and_memory_limits_fail() -> None:
    for limited in (replace(SAFE, depth_max=3), replace(SAFE, memory_max_mib=1)):
        with pytest.raises(SpinError, match=r"hit a limit|MEMLIM"):
            limited.verify()


def test_unknown_switch_fails() -> None:
    with pytest.raises(SpinError, match="no switch LIMTI"):
        COUNTER.where(LIMTI=3)


def test_random_run_depends_only_on_seed() -> None:
    runs = [tuple(SAFE.random_run(seed)) for seed in (1, 1, 2, 3, 4)]
    assert runs[0] == runs[1]
    assert len(set(runs)) > 1
    assert all(run[-1].args[1] in (8, 9) for run in runs)
