"""The gates of CI and of a release. tests/tooling/test_catalog.py checks that they run every test."""

from __future__ import annotations

from typing import NamedTuple


class Gate(NamedTuple):
    """A check that must pass. By default, its result depends on every file in the repository."""

    name: str
    command: str
    """A shell command. `{seed}` is derived from the inputs, so a retry cannot avoid a failing seed."""
    suites: tuple[str, ...] = ()
    """The directories in tests/ that the gate runs, if it needs no others than those that they import."""
    reads_docs: bool = True


_OLDEST_PYTHON_TESTS = " ".join(
    f"tests/client/test_{name}.py" for name in ("cancellation", "forks", "decorators", "keys")
)

CI = (
    Gate("venv", "make .venv/.ready-to-test"),
    # Before the build, as for a new contributor: pure Python, and only the `test` extra.
    Gate("fast", "make test"),
    # mypy and the first half of the compilation each use one core.
    Gate("build", "make test-tools && make -j 2 -k --output-sync compile check check-console"),
    Gate("standard", "make test-all ARGS=--tier=standard"),
    Gate("typescript", "make check-typescript"),
    Gate("go", "make check-go"),
    Gate("java", "make check-java"),
    Gate("chart", "make check-chart"),
    Gate(
        "oldest-python",
        f"make test-pythons ARGS='--python 3.9 --tier=fast,standard {_OLDEST_PYTHON_TESTS}'",
    ),
    Gate("redis-py", "make compat ARGS=\"--only redis-py --mode 'one node'\""),
    Gate("production-slice", "make compat-production ARGS=--slice"),
    Gate("safety-slice", "make safety ARGS='--minutes 0.5 --seed 1'"),
    Gate("overload-slice", "make overload ARGS=--slice"),
)

_PYTHON = ".venv/bin/python -m"

# The likeliest to fail come first. So do those whose failure means a change to the server, which is an
# input of every gate.
RELEASE = (
    *CI,
    Gate("seeds", "make sim ARGS='--seeds 300 --start {seed}'", ("sim",), reads_docs=False),
    Gate(
        "client-seeds",
        "make sim-client ARGS='--seeds 100 --start {seed}' && make sim-client",
        ("sim",),
        reads_docs=False,
    ),
    Gate(
        "joining-seeds",
        f"make test-tools && {_PYTHON} tests.sim.joining --seeds 100 --start {{seed}}",
        ("sim",),
        reads_docs=False,
    ),
    Gate(
        "pipeline-seeds",
        f"make test-tools && {_PYTHON} tests.sim.pipelines --seeds 100 --start {{seed}}",
        ("sim",),
        reads_docs=False,
    ),
    Gate("slow", "make test-slow"),
    Gate("conformance", "make conformance", ("conformance",)),
    Gate("production", "make compat-production", ("compat",)),
    Gate("old-clients", "make test-old-clients"),
    Gate(
        "mutants",
        "make test-checkers ARGS=--tier=checkers",
        ("sim", "safety", "e2e"),
        reads_docs=False,
    ),
    Gate("exploration", "make explore", ("explore",), reads_docs=False),
    Gate("faults", "make safety ARGS='--seed {seed}'", ("safety",), reads_docs=False),
    Gate("overload", "make overload ARGS='--seed {seed}'", ("overload",), reads_docs=False),
    Gate("endurance", "make bench-endurance", ("bench",), reads_docs=False),
    Gate("upgrade", "make test-update", ("e2e",)),
    Gate("drills", "make drills ARGS=--tier=drills", ("drills",)),
    Gate("deployments", "make test-deployments ARGS=--tier=deployments", ("deployments", "client")),
    Gate("pythons", "make test-pythons", ("deployments", "client")),
    Gate("compatibility", "make compat ARGS='--page --except Redisson'", ("compat",)),
    Gate("redisson", "make compat ARGS='--page --only Redisson'", ("compat",)),
    Gate("redis-suites", "make redis-suites", ("compat",)),
    Gate("history", "make test-history", ("history",), reads_docs=False),
    Gate("access", "make test-access ARGS=--tier=access", ("e2e",), reads_docs=False),
    Gate("recipes", "make recipes", ("recipes",)),
    Gate("kubernetes", "make test-kubernetes", ("kubernetes",)),
    Gate("models", "make spec", ("spec",), reads_docs=False),
    Gate("packages", "make test-packages"),
)

PASSES_FILE = "scripts/gates/passes.txt"
GENERATED_FILES = (
    "docs/compatibility.json",
    "docs/compatibility.md",
    "tests/compat/skipped_redis_tests.md",
    PASSES_FILE,
)
"""What the gates write. These files are not inputs, or the check would invalidate its own passes."""

EXPECTED_SKIPS = (
    "the kernel has no I/O accounting",  # a kernel option, which no package provides
    "could not import 'tests.framework.certificates'",  # `make test-pythons` has only the client
)
"""The reasons for which a test may be skipped. Any other skip fails its gate."""
