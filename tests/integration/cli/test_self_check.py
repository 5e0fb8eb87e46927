"""`resplock serve --check` reports on a node without changing anything."""

import asyncio
import errno
import fcntl
import os
import socket
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from resplock.config import Settings
from resplock.errors import StorageError
from resplock.server import preflight
from resplock.server.disk.datadir import DataDirectory
from resplock.types import NodeId
from tests.framework import certificates
from tests.framework.fixtures import MakeCluster
from tests.framework.platforms import needs_linux
from tests.framework.ports import free_ports
from tests.framework.process import COMMAND, environment, run, unprivileged


def check(*flags: object, node_id: str = "n1") -> tuple[int, dict[str, str]]:
    """Return the exit status, and the result of each check."""
    done = subprocess.run(
        [*COMMAND, "serve", "--check", "--node-id", node_id, *map(str, flags)],
        capture_output=True,
        text=True,
        env=environment({}),
    )
    assert not done.stderr, done.stderr
    lines = [line.split("  ", 1) for line in done.stdout.splitlines()]
    return done.returncode, {subject: text.strip() for subject, text in lines}


def test_check_passes_for_new_node_and_creates_nothing(tmp_path: Path) -> None:
    directory = tmp_path / "data"
    status, said = check("--data-dir", directory, "--port", 0)
    checks = {subject: text for subject, text in said.items() if not subject.startswith("--")}
    assert checks.pop("disk space").endswith(" available")
    assert (status, checks) == (
        0,
        {"settings": "valid", "data directory": f"{directory}: new", "ports": "free"},
    )
    assert not directory.exists()


@needs_linux
@pytest.mark.parametrize(("name", "mode"), [("log/mark", 0o400), ("log/rocksdb/CURRENT", 0o000)])
def test_check_names_a_file_that_the_node_cannot_use(tmp_path: Path, name: str, mode: int) -> None:
    DataDirectory.open(tmp_path, NodeId("n1")).close()
    (tmp_path / name).chmod(mode)
    serve = (
        *unprivileged(),
        *COMMAND,
        "serve",
        "--node-id=n1",
        "--port=0",
        f"--data-dir={tmp_path}",
    )
    checked = run(*serve, "--check")
    assert checked.status == 1
    assert f"{tmp_path / name}: belongs to uid {os.geteuid()}" in checked.output


def test_check_and_start_name_a_file_system_without_directory_syncs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fsync(fd: int) -> None:
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))

    monkeypatch.setattr(os, "fsync", fsync)
    results = asyncio.run(preflight.check(Settings(data_dir=tmp_path / "data", port=0)))
    (problem,) = (result.text for result in results if result.is_problem)
    assert "cannot sync directories" in problem
    with pytest.raises(StorageError, match="cannot sync directories"):
        DataDirectory.open(tmp_path / "data", NodeId("n1"))


def test_check_prints_effective_settings_without_secrets(tmp_path: Path, join: str) -> None:
    file = tmp_path / "s.toml"
    (tmp_path / "passphrase").write_text("hunter3\n")
    file.write_text('requirepass = "hunter2"\ntimeout = "1h"\ndisk-size = "1200mb"\n')
    flags = [f"--config={file}", f"--tls-key-file-pass-file={tmp_path}/passphrase", join]
    flags.append("--cluster-secret=" + "hunter4" * 5)
    status, results = check("--data-dir", tmp_path / "data", "--port", 0, *flags)
    assert status == 0
    assert "hunter" not in str(results)
    assert results["--requirepass"] == results["--tls-key-file-pass"] == "set"
    assert results["--cluster-secret"] == "set"
    assert results["--timeout"] == f"3600 ({file}, line 2)"
    assert results["--join"] == f"{join.removeprefix('--join=')} (flag)"
    assert results["--leader-lease"] == "no (default)"
    assert results["--maxmemory"] == f"{100 << 20} (default for this machine)"
    assert results["--history-max-size"] == f"{120 << 20} (default for this machine)"


def test_implausible_maxmemory_causes_warning(tmp_path: Path, make_cluster: MakeCluster) -> None:
    status, results = check("--data-dir", tmp_path / "data", "--port", 0, "--maxmemory", 512)
    assert (status, "only 512 bytes" in results["warning"]) == (0, True)
    node = make_cluster(1, "--maxmemory=512").start()["n1"]
    node.wait_for_log("only 512 bytes")
    assert node.call("CONFIG", "SET", "maxmemory", 2048) == "OK"
    node.wait_for_log("only 2048 bytes")


@pytest.mark.slow
def test_check_reports_data_directory_and_peer_reachability(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3).start()
    node, *others = cluster
    flags = (
        "--data-dir",
        node.data_dir,
        "--cluster",
        cluster.list,
        "--cluster-secret",
        node.secret,
    )
    status, said = check(*flags)
    assert (status, said["data directory"]) == (0, f"{node.data_dir}: used by a running node")
    assert [text for subject, text in said.items() if " at " in subject] == ["reachable"] * 2
    node.terminate()
    others[0].terminate()
    status, said = check(*flags)
    assert status == 0
    assert said["data directory"].startswith(f"{node.data_dir}: has the data of n1 of cluster ")
    texts = sorted(text for subject, text in said.items() if " at " in subject)
    assert texts[0] == "reachable"
    assert texts[1].startswith("unreachable: ")
    node.start()


def test_check_fails_on_used_port_or_bad_data(tmp_path: Path, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1).start()
    node = cluster["n1"]
    status, said = check("--data-dir", tmp_path / "x", "--port", node.port)
    assert status == 1
    assert "already in use" in said["ports"].lower()
    (tmp_path / "identity").write_text("nonsense")
    status, said = check("--data-dir", tmp_path, "--port", 0)
    assert status == 1
    assert str(tmp_path / "identity") in said["data directory"]


def test_check_neither_writes_nor_takes_exclusive_lock(tmp_path: Path) -> None:
    DataDirectory.open(tmp_path, NodeId("n1")).close()
    lock = tmp_path / "lock"
    before = lock.read_bytes()
    with lock.open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)  # as a concurrent check does
        _, results = check("--data-dir", tmp_path, "--port", 0)
    assert "has the data of n1" in results["data directory"]
    assert lock.read_bytes() == before
    lock.unlink()
    _, results = check("--data-dir", tmp_path, "--port", 0, node_id="n2")
    assert "belongs to node 'n1'" in results["data directory"]
    assert not lock.exists()


@pytest.fixture
def join() -> Iterator[str]:
    """A --join flag whose peer port is reserved by this test, and refuses connections."""
    with socket.socket() as client_port, socket.socket() as peer_port:
        client_port.bind(("127.0.0.1", 0))
        peer_port.bind(("127.0.0.1", 0))
        yield f"--join=127.0.0.1:{client_port.getsockname()[1]}@{peer_port.getsockname()[1]}"


def test_check_tests_default_peer_port_of_tls_only_node(tmp_path: Path, join: str) -> None:
    port = free_ports(1)
    flags = ("--data-dir", tmp_path, "--port", 0, "--tls-port", port, *certificates.shared().flags)
    with socket.create_server(("127.0.0.1", port + 10_000)):
        status, results = check(*flags, join)
        assert status == 1
        assert str(port + 10_000) in results["ports"]
        assert check(*flags)[1]["ports"] == "free", "a standalone node picks another peer port"


@pytest.mark.parametrize("flag", ["--metrics-port", "--tls-port"])
def test_port_equal_to_default_peer_port_is_rejected(tmp_path: Path, join: str, flag: str) -> None:
    port = free_ports(1)
    flags = [f"--data-dir={tmp_path}", f"--port={port}", f"{flag}={port + 10_000}", join]
    if flag == "--tls-port":
        flags += certificates.shared().flags
    reason = f"{flag} {port + 10_000} is also the default peer port"
    assert reason in check(*flags)[1]["ports"]
    done = run(*COMMAND, "serve", *flags)
    assert done.status == 1
    assert reason in done.errors
