"""The client's failure tests pass on the oldest supported redis-py, and without hiredis."""

import subprocess
import sys

import pytest

from tests import ROOT
from tests.framework.fetching import fetch
from tests.framework.origins import Pip
from tests.framework.process import environment

pytestmark = [pytest.mark.nightly, pytest.mark.e2e, pytest.mark.timeout(1800)]

OLDEST = "6.2.0"
MAIN = """
import sys
if {hides_hiredis}:
    sys.modules["hiredis"] = None
import pytest, redis, resplock.client
assert redis.__version__.startswith({version!r})
assert redis.utils.HIREDIS_AVAILABLE != {hides_hiredis}
del sys.modules["hiredis"]  # the test harness needs it
sys.exit(pytest.main(sys.argv[1:]))
"""
TESTS = (
    "runtime/test_failover.py",
    "runtime/test_connections.py",
    "runtime/test_cluster.py::test_renewal_and_acquire_fail_over_from_hung_leader",
    "runtime/test_cluster.py::test_holder_and_waiter_survive_two_failovers",
    "pooled",
    "protocol/test_discovery.py",
)


@pytest.mark.parametrize(
    ("version", "hides_hiredis"),
    [(OLDEST, False), (OLDEST, True), ("", True)],
    ids=["oldest-hiredis", "oldest-python", "installed-python"],
)
def test_failure_tests_pass(version: str, hides_hiredis: bool) -> None:
    path = {"PYTHONPATH": str(fetch(Pip((f"redis=={version}",))).packages)} if version else {}
    program = MAIN.format(version=version, hides_hiredis=hides_hiredis)
    tests = [f"tests/clients/python/{each}" for each in TESTS]
    # Older versions leave the nodes of an outdated slot map unclosed.
    options = ("-q", "--tb=short", "-Wignore:Unclosed ClusterNode:ResourceWarning")
    result = subprocess.run(
        [sys.executable, "-c", program, *options, *tests],
        cwd=ROOT,
        env=environment(path),
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0, result.stdout + result.stderr
