"""Run the directed tests that mutants name. Each must pass without its mutant, and fail with it."""

import os
from collections.abc import Sequence

import pytest
from _pytest.runner import runtestprotocol

from tests import ROOT
from tests.simulation.sim.mutants.mutation import MUTANTS, STALE_PATCH_ERRORS, mutant_applied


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
        with mutant_applied(name):
            failure = _failure_of(case)
        if failure is None:
            continue
        if any(error in failure for error in STALE_PATCH_ERRORS):
            return f"it no longer fits the code: {failure}"
        return "" if _failure_of(case) is None else f"{case.nodeid} also fails without it"
    return "its test passes" if cases else "CI has no test of that name"


def _failure_of(case: pytest.Item) -> str | None:
    """Run a test, and return the message of its failure, or None if it did not fail."""
    # A test class's instance is cached, and would keep the state of the earlier run.
    for cached in ("_instance", "_obj") if case.cls else ():
        vars(case).pop(cached, None)
    for report in runtestprotocol(case, log=False):
        if report.failed:
            crash = getattr(report.longrepr, "reprcrash", None)
            return crash.message if crash else str(report.longrepr)
    return None
