"""Locks never block other greenlets, whenever gevent or eventlet patches the standard library."""

import itertools
import subprocess
import sys
from pathlib import Path

import pytest

from tests.clients.deployments.servers import GREENLETS
from tests.framework.fetching import fetch
from tests.framework.process import ServerProcess, environment

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.e2e,
    pytest.mark.timeout(600),  # the first run downloads the libraries
]

GEVENT_FORK_ERROR = "TypeError: _ThreadHandle._set_done() takes no keyword arguments"
"""gevent prints this in a child if any thread was started before the patch."""


@pytest.mark.parametrize(
    ("library", "moment"),
    [
        *itertools.product(["gevent", "eventlet"], ["before_import", "after_import"]),
        pytest.param("gevent", "after_use", marks=pytest.mark.standard),
        ("eventlet", "after_use"),
        ("gevent", "while_held"),  # eventlet's primitives cannot be shared with a native thread
    ],
)
def test_locks_work_after_patch(server: ServerProcess, library: str, moment: str) -> None:
    run_program("greenlets.py", library, moment, str(server.port))


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_locks_work_if_select_is_not_patched(server: ServerProcess, library: str) -> None:
    run_program("greenlets.py", library, "before_import", str(server.port), "--keep-select")


@pytest.mark.parametrize(
    "moment", ["before_import", pytest.param("after_import", marks=pytest.mark.standard)]
)
def test_fork_waits_for_native_thread_but_not_for_greenlet(moment: str) -> None:
    run_program("gevent_fork.py", moment)


def run_program(name: str, *arguments: str) -> None:
    result = subprocess.run(
        [sys.executable, Path(__file__).parent / "app" / name, *arguments],
        env=environment({"PYTHONPATH": str(fetch(GREENLETS).packages)}),
        capture_output=True,
        text=True,
        timeout=90,
    )
    sys.stderr.write(result.stderr)  # pytest shows it if the test fails
    assert result.returncode == 0
    assert result.stderr.count("Traceback") == result.stderr.count(GEVENT_FORK_ERROR)
