"""The gates of CI, the release check and the nightly set.

tests/tooling/test_catalog.py checks that they run every test, and that they fit their time budgets.
"""

from __future__ import annotations

from typing import NamedTuple


class Gate(NamedTuple):
    """One step of a check. It builds what it needs, so it can run alone."""

    name: str
    budget_minutes: int
    """The time to plan for on two idle cores. An overrun is reported, but is not a failure."""
    command: str
    """A shell command, in which `{seed}` stands for `checkout.seed`."""
    is_informational: bool = False
    """Whether a failure is only reported. This is for third parties' tests that depend on timing."""


LAST_RELEASE = "0.9.0"

_PYTHON = ".venv/bin/python -m"
_OLDEST_PYTHON_TESTS = " ".join(
    f"tests/client/test_{name}.py" for name in ("cancellation", "forks", "decorators", "keys")
)

# As for a new contributor: pure Python, and only the `test` extra.
_CI_BEFORE_BUILD = (
    Gate("venv", 1, "make .venv/.ready-to-test"),
    Gate("fast", 4, "make test"),
)
_CI_WITH_BUILD = (
    # mypy and the generation of C each use one core.
    Gate(
        "build",
        8,
        "make test-tools && make -j 2 -k --output-sync compile check check-console check-workflows",
    ),
    Gate("standard", 17, "make test-all ARGS=--tier=standard"),
    Gate("typescript", 1, "make check-typescript"),
    Gate("go", 3, "make check-go"),
    Gate("java", 2, "make check-java"),
    Gate("chart", 1, "make check-chart"),
    Gate(
        "oldest-python",
        2,
        f"make test-pythons ARGS='--python 3.9 --tier=fast,standard {_OLDEST_PYTHON_TESTS}'",
    ),
    Gate("redis-py", 1, "make compat ARGS=\"--only redis-py --mode 'one node'\""),
    Gate("production-slice", 2, "make compat-production ARGS=--slice"),
    Gate("safety-slice", 2, "make safety ARGS='--minutes 0.5 --seed 1'"),
    Gate("overload-slice", 1, "make overload ARGS=--slice"),
)
CI = (*_CI_BEFORE_BUILD, *_CI_WITH_BUILD)

_RELEASE_AND_NIGHTLY = (
    Gate(
        "joining-seeds",
        2,
        f"make test-tools && {_PYTHON} tests.sim.joining --seeds 100 --start {{seed}}",
    ),
    Gate(
        "pipeline-seeds",
        2,
        f"make test-tools && {_PYTHON} tests.sim.pipelines --seeds 100 --start {{seed}}",
    ),
    Gate("faults", 16, "make safety ARGS='--seed {seed}'"),
    Gate("overload", 9, "make overload ARGS='--seed {seed}'"),
    Gate("upgrade", 16, "make test-update"),
)

RELEASE = (
    *_CI_BEFORE_BUILD,
    # This leaves `make compile` nothing to do, so the later gates test the modules that are shipped.
    Gate("release-build", 40, "make compile-release"),
    *_CI_WITH_BUILD,
    Gate(
        "short-seeds",
        12,
        "make sim ARGS='--seeds 40 --start {seed}' && make sim-client ARGS='--seeds 20 --start {seed}'",
    ),
    *_RELEASE_AND_NIGHTLY,
    Gate("last-clients", 13, f"make test-old-clients ARGS='-k {LAST_RELEASE}'"),
    Gate("smoke-packages", 5, "make smoke-packages"),
)

NIGHTLY = (
    Gate("seeds", 60, "make sim ARGS='--seeds 300 --start {seed}'"),
    Gate(
        "client-seeds", 35, "make sim-client ARGS='--seeds 100 --start {seed}' && make sim-client"
    ),
    *_RELEASE_AND_NIGHTLY,
    Gate("slow", 25, "make test-slow"),
    Gate("macos", 10, "make test-macos"),
    Gate("conformance", 100, "make conformance"),
    Gate("production", 60, "make compat-production"),
    Gate("old-clients", 40, "make test-old-clients"),
    Gate("mutants", 20, "make test-checkers ARGS=--tier=checkers"),
    Gate("exploration", 30, "make explore"),
    Gate("endurance", 40, "make bench-endurance"),
    Gate("drills", 80, "make drills ARGS=--tier=drills"),
    Gate("deployments", 25, "make test-deployments ARGS=--tier=deployments"),
    Gate("pythons", 15, "make test-pythons"),
    Gate(
        "compatibility",
        50,
        "make compat ARGS='--page --except Redisson' && "
        "make compat ARGS='--page --only Redisson --suite program'",
    ),
    Gate(
        "redisson",
        90,
        "make compat ARGS='--page --only Redisson --suite tests'",
        is_informational=True,
    ),
    Gate("redis-suites", 10, "make redis-suites"),
    Gate("history", 10, "make test-history"),
    Gate("access", 5, "make test-access ARGS=--tier=access"),
    Gate("recipes", 10, "make recipes"),
    Gate("kubernetes", 70, "make test-kubernetes"),
    Gate("models", 25, "make spec"),
    Gate("packages", 170, "make test-packages"),
)

CHECKS = {"ci": CI, "release": RELEASE, "nightly": NIGHTLY}

GENERATED_FILES = (
    "docs/compatibility.json",
    "docs/compatibility.md",
    "tests/compat/skipped_redis_tests.md",
)
"""What the gates write. Changes to these files do not count as uncommitted."""

EXPECTED_SKIPS = (
    "the kernel has no I/O accounting",  # a kernel option, which no package provides
    "could not import 'tests.framework.certificates'",  # `make test-pythons` has only the client
    "needs the Linux kernel",  # `make test-macos`
)
"""The reasons for which a test may be skipped. Any other skip fails its gate."""
