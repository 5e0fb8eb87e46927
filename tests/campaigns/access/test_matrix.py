"""Runs the matrix and its controls. CI runs a slice, and `make access` all pairs."""

from collections.abc import Callable
from functools import cache
from itertools import combinations
from pathlib import Path

import pytest

from tests.campaigns.access.cases import (
    PAIRWISE,
    POSSIBLE,
    SLICE,
    Case,
    Login,
    Revocation,
    Source,
    State,
)
from tests.campaigns.access.mutants import MUTANTS
from tests.campaigns.access.scenario import Patch, Scenario
from tests.framework.fixtures import MakeCluster
from tests.framework.ports import Ports
from tests.framework.releases import check_out

pytestmark = pytest.mark.timeout(180)

DIMENSIONS = (State, Login, Source, Revocation)
IMPOSSIBLE_PAIRS = {
    *[(state, Source.INVALID_FILE) for state in {*State} - {State.RESTORED, State.VERIFYING}],
    *[(login, Source.SETTING) for login in (Login.AUTH, Login.HELLO, Login.CERTIFICATE)],
    *[
        (value, Revocation.DELETION)
        for value in (Login.DEFAULT, Login.ANONYMOUS, Source.SETTING, Source.FIRST_FILE)
    ],
}
CONTROL_CASES = [each.case for each in MUTANTS.values()]
CASES = [
    pytest.param(case, marks=() if case in SLICE else pytest.mark.nightly)
    for case in dict.fromkeys([*SLICE, *PAIRWISE, *CONTROL_CASES])
]

Run = Callable[..., list[str]]


@pytest.fixture(scope="module")
def release_0_5_0(tmp_path_factory: pytest.TempPathFactory) -> Callable[[], Path]:
    return cache(lambda: check_out("0.5.0", tmp_path_factory.mktemp("release"), "resplock"))


@pytest.fixture
def run(
    make_cluster: MakeCluster, ports: Ports, tmp_path: Path, release_0_5_0: Callable[[], Path]
) -> Run:
    def run_case(case: Case, *patches: Patch) -> list[str]:
        return Scenario(case, make_cluster, ports, tmp_path, release_0_5_0, patches).run()

    return run_case


def test_cases_cover_every_possible_pair() -> None:
    pairs = {(a, b) for one, other in combinations(DIMENSIONS, 2) for a in one for b in other}
    covered = {pair for case in PAIRWISE for pair in combinations(case, 2)}
    assert pairs - covered == IMPOSSIBLE_PAIRS
    assert {*PAIRWISE, *CONTROL_CASES} <= {*POSSIBLE}


def test_slice_has_every_value() -> None:
    assert {value for case in SLICE for value in case} == set().union(*DIMENSIONS)


@pytest.mark.parametrize("case", CASES, ids=str)
def test_revocation_holds(run: Run, case: Case) -> None:
    assert run(case) == []


@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_matrix_detects_mutant(run: Run, name: str) -> None:
    mutant = MUTANTS[name]
    violations = run(mutant.case, mutant.patch)
    assert any(each.startswith(mutant.violation) for each in violations), violations
