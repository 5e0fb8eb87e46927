"""resplock.testing: throwaway clusters and pytest fixtures for applications."""

import os
import signal
import socket
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis

import resplock
from resplock.testing import Cluster, ClusterError
from tests import ROOT
from tests.framework.process import environment
from tests.framework.waiting import eventually

pytestmark = pytest.mark.e2e


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty directory in which clusters keep their data."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def test_single_node_serves_newest_commands_and_cleans_up(
    temporary: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RESPLOCK_MAXCLIENTS", "not a number")
    server = Cluster(requirepass="p@ss/word", enable_debug_command=True, leader_lease=False)
    with ThreadPoolExecutor() as threads:  # the node must outlive the thread that started it
        threads.submit(server.__enter__).result()
    try:
        with redis.Redis.from_url(server.url) as client:
            assert client.execute_command("DEBUG", "SLEEP", 0)
            assert client.execute_command("LOCK.ACQUIRE", "a", "me", "LIMIT", 2, "SLOT")
        pid = server.client().info("server")["process_id"]
        (node,) = server.nodes
        assert " ready on " in node.log()
        assert len([*temporary.iterdir()]) == 1
    finally:
        server.close()
    assert not is_running(pid)
    assert [*temporary.iterdir()] == []
    with pytest.raises(ClusterError, match="use it in a `with` statement"):
        server.client()
    with pytest.raises(ClusterError, match="has been closed"):
        node.kill()


@pytest.mark.fast
def test_lock_survives_killing_pausing_and_restarting_nodes() -> None:
    with Cluster(nodes=3) as cluster:
        urls = cluster.urls
        with resplock.Lock(cluster.clients(), "a", ttl=120) as lock:
            killed = cluster.kill_leader()
            paused = cluster.leader()
            assert paused is not killed
            if sys.platform == "linux":  # no other process can take the port of a killed node
                with socket.socket() as other, pytest.raises(OSError, match="in use"):
                    other.bind((killed.host, killed.port))

            paused.pause()
            with pytest.raises(ClusterError, match="no quorum: 1 of 3 nodes are running"):
                cluster.leader()
            killed.start()
            assert cluster.leader() is not paused

            paused.stop()
            assert "stopped" in paused.log()
            paused.start()
            with pytest.raises(ClusterError, match="already running"):
                paused.start()
            assert cluster.leader().client().execute_command("LOCK.CHECK", "a", lock.version) == 1

        cluster.client().set("b", 1)
        cluster.reset()
        assert cluster.urls == urls
        assert cluster.client().get("b") is None


def test_failed_start_shows_log_and_cleans_up(temporary: Path) -> None:
    with pytest.raises(ClusterError, match=r"(?s)n1 exited with status 2.*--max-clients"):
        Cluster(max_clients=5).__enter__()
    assert [*temporary.iterdir()] == []


def test_invalid_arguments_are_rejected() -> None:
    with pytest.raises(ValueError, match="between 1 and 9, not 0"):
        Cluster(0)
    with pytest.raises(ValueError, match="port cannot be set"):
        Cluster(port=7379)


KILLED = """
import os, sys
from resplock.testing import Cluster
with Cluster() as server:
    pid = server.client().info("server")["process_id"]
    server.nodes[0].pause()
    if os.fork():  # the child keeps the pipes to the launcher open
        print(pid, flush=True)
    sys.stdin.read()
"""


def test_cluster_cleans_up_after_test_process_is_killed(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", KILLED],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=environment({"TMPDIR": str(tmp_path), "PYTHONPATH": str(ROOT)}),
    ) as process:
        pid = int(process.stdout.readline())
        assert is_running(pid)
        assert [*tmp_path.iterdir()]
        os.kill(process.pid, signal.SIGKILL)
        eventually(lambda: not is_running(pid), "the node has exited")
        eventually(lambda: not [*tmp_path.iterdir()], "the data is deleted")


APPLICATION_TESTS = """
import pytest, resplock

@pytest.mark.parametrize("repeat", range(2))
def test_nothing_is_left_of_the_previous_test(resplock_client, repeat):
    lock = resplock.Lock(resplock_client, "report", at_least=3600, auto_renew=False)
    assert lock.acquire(blocking=False)
    lock.release()

def test_the_cluster(resplock_cluster):
    assert len(resplock_cluster.urls) == 3
"""


@pytest.mark.slow
def test_fixtures_are_opt_in_and_isolate_tests(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    with pytest.raises(pytest.FixtureLookupError):
        request.getfixturevalue("resplock_client")
    (tmp_path / "conftest.py").write_text('pytest_plugins = ["resplock.testing.fixtures"]\n')
    (tmp_path / "test_application.py").write_text(APPLICATION_TESTS)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "error"],
        cwd=tmp_path,
        env=environment({"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "3 passed" in done.stdout
