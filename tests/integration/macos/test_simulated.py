"""The server, the commands, the fixtures and some fast tests, in processes that simulate macOS."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest
import redis

from tests import ROOT
from tests.framework.ports import Ports, free_ports
from tests.framework.process import COMMAND, ServerProcess, environment, run
from tests.framework.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.timeout(300)

MACOS = {"PYTHONPATH": str(Path(__file__).with_name("simulation"))}


@pytest.fixture(scope="module")
def ports() -> Iterator[Ports]:
    ports = Ports()
    yield ports
    ports.release()


@pytest.fixture(scope="module")
def metrics_port(ports: Ports) -> int:
    return ports.take()


@pytest.fixture(scope="module")
def server(
    tmp_path_factory: pytest.TempPathFactory, ports: Ports, metrics_port: int
) -> Iterator[ServerProcess]:
    options = f"--metrics-port={metrics_port}", "--maxclients=50000"
    directory = tmp_path_factory.mktemp("macos")
    server = ServerProcess(directory, *options, settings=MACOS, port=ports.take())
    try:
        yield server.start()
        assert server.terminate() == 0
        server.assert_clean_log()
    finally:
        server.discard()


def assert_pytest_passes(directory: Path, *arguments: str) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *arguments],
        cwd=directory,
        env=environment(MACOS),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout[-10_000:] + done.stderr


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("import os; os.fdatasync", "AttributeError"),
        ("import errno; errno.EUCLEAN", "AttributeError"),
        ("import ctypes; ctypes.CDLL(None).prctl", "AttributeError"),
        ("open('/proc/self/stat')", "FileNotFoundError"),
        ("import socket; socket.socket().bind(('127.0.0.2', 0))", "OSError"),
    ],
)
def test_simulation_rejects_linux_feature(code: str, error: str) -> None:
    assert error in run(sys.executable, "-c", code, settings=MACOS).errors


def test_lock_survives_snapshot_and_crash(server: ServerProcess) -> None:
    token = server.call("LOCK.ACQUIRE", "kept", "me", "TTL", 600_000)[b"version"]
    assert server.call("SAVE") == "OK"
    assert server.restart().call("LOCK.CHECK", "kept", token) == 1


def test_log_vote_and_snapshot_are_flushed_from_drive_cache(make_server, tmp_path):
    trace = tmp_path / "full-syncs"
    server = make_server(settings={**MACOS, "FULL_SYNCS": str(trace)}).start()

    def flushed_by(*command):
        trace.write_text("")
        assert server.call(*command) == "OK"
        return {Path(line) for line in trace.read_text().splitlines()}

    assert server.call("SET", "first", "me") == "OK"
    assert str(server.data_dir / "log/vote") in trace.read_text().splitlines()
    assert server.data_dir / "log/rocksdb" in flushed_by("SET", "key", "me")
    assert server.data_dir / "snapshots" in {path.parent for path in flushed_by("SAVE")}


def test_memory_is_reported_in_bytes(server: ServerProcess, metrics_port: int) -> None:
    with redis.Redis(port=server.port) as client:
        assert 10 << 20 < client.info("all")["used_memory_rss"] < 10 << 30
    with urlopen(f"http://127.0.0.1:{metrics_port}/metrics") as response:
        assert b"process_resident_memory_bytes" in response.read()


def test_descriptor_limit_rises_as_far_as_allowed(server: ServerProcess) -> None:
    with redis.Redis(port=server.port) as client:
        assert 1000 < client.info("clients")["maxclients"] < 10_240


def test_waiting_run_can_be_interrupted(server: ServerProcess) -> None:
    server.call("LOCK.ACQUIRE", "busy", "me", "TTL", 600_000)
    command = [*COMMAND, "run", f"--port={server.port}", "--lock=busy", "--wait=600", "--", "true"]
    with subprocess.Popen(command, env=environment(MACOS)) as waiter:
        try:
            eventually(
                lambda: server.call("LOCK.GET", "busy", "WAITERS")[b"waiters"], "the command waits"
            )
            waiter.terminate()
            assert waiter.wait(DEADLINE_S) == 128 + signal.SIGTERM
        finally:
            waiter.kill()


def test_cluster_command_starts_and_stops_tls_nodes(tmp_path: Path) -> None:
    command = [*COMMAND, "cluster", "--tls", f"--port={free_ports(3)}", f"--data-dir={tmp_path}"]
    with subprocess.Popen(command, env=environment(MACOS), stdout=subprocess.PIPE) as cluster:
        try:
            assert any(line.startswith(b"ready:") for line in cluster.stdout)
        finally:
            cluster.terminate()
            cluster.communicate()
    assert cluster.returncode == 0


def test_public_fixtures_start_servers(tmp_path: Path) -> None:
    (tmp_path / "test_application.py").write_text(
        """
import resplock

def test_failover(resplock_cluster):
    with resplock.Lock(resplock_cluster.clients(), "a", ttl=120) as lock:
        resplock_cluster.kill_leader()
        assert lock.owned()
"""
    )
    assert_pytest_passes(tmp_path, "-p", "resplock.testing.fixtures")


def test_fast_tests_that_depend_on_platform_pass() -> None:
    assert_pytest_passes(
        ROOT,
        "--tier=fast",
        "tests/clients/python/run/test_run.py",
        "tests/unit/server/clients/test_listener.py",
        "tests/unit/server/disk/test_snapshot_files.py",
    )
