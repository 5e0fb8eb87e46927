"""Run the directed tests that mutants name. Each must pass without its mutant, and fail with it."""

import os
from collections.abc import Sequence

import pytest
from _pytest.runner import runtestprotocol

from tests import ROOT
from tests.simulation.sim.mutants.mutation import MUTANTS, mutant_applied
from tests.simulation.sim.mutants.staleness import stale_patch_errors


def find_problems(names: Sequence[str]) -> dict[str, str]:
    """Return why each of these mutants is not detected, unless it is. This runs pytest in this process."""
    plugin = _Plugin(names)
    files = sorted({MUTANTS[name].test.partition("::")[0] for name in names})
    os.chdir(ROOT)
    pytest.main(["--tier=fast,standard", "--no-header", "--no-summary", "-qq", *files], [plugin])
    return plugin.problems


class _Plugin:
    """Replaces pytest's loop over the collected tests."""

    def __init__(self, names: Sequence[str]) -> None:
        self.problems = dict.fromkeys(names, "its test did not run")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        for name in list(self.problems):
            test = MUTANTS[name].test
            cases = [each for each in session.items if each.nodeid.partition("[")[0] == test]
            self.problems[name] = _check(name, cases)
        self.problems = {name: problem for name, problem in self.problems.items() if problem}
        return True


def _check(name: str, cases: list[pytest.Item]) -> str:
    """Return why no case of a test detects the mutant, or an empty string if one does."""
    for case in cases:
        with mutant_applied(name), stale_patch_errors() as errors:
            phase = _failed_phase(case)
        if errors:
            return f"it no longer fits the code: {errors[0]!r}"
        if phase == "call":
            return f"{case.nodeid} also fails without it" if _failed_phase(case) else ""
        if phase:
            return f"{case.nodeid} fails only in its {phase}"
    return "its test passes" if cases else "CI has no test of that name"


def _failed_phase(case: pytest.Item) -> str:
    """Run a test, and return the phase in which it first failed, or an empty string."""
    # A test class's instance is cached, and would keep the state of the earlier run.
    for cached in ("_instance", "_obj") if case.cls else ():
        vars(case).pop(cached, None)
    return next((report.when for report in runtestprotocol(case, log=False) if report.failed), "")
