"""`resplock compare` and `resplock restart`, which both pause client writes on all nodes."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread
from typing import IO

import msgspec
import pytest

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.corruption import change_lists
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.process import COMMAND, ProcessResult, ServerProcess, run, spawn
from tests.framework.waiting import DEADLINE_S, eventually, now_ms
from tests.framework.wire import by_field


def compare(node: ServerProcess, *options: str) -> ProcessResult:
    return run(*COMMAND, "compare", f"--port={node.port}", *options)


@contextmanager
def restarting(
    node: ServerProcess, directory: Path, *options: str
) -> Iterator[tuple[subprocess.Popen[str], IO[str]]]:
    """Run `resplock restart` until it prompts for a restart. Yield the process and its stderr."""
    words = (*COMMAND, "restart", f"--port={node.port}", *options)
    with (directory / "errors").open("w+") as errors:
        process = spawn(words, cwd=directory, settings=None, stdout=None, stderr=errors)
        assert process.stdout is not None
        with process.stdout:
            try:
                assert process.stdout.readline().startswith("restart n1")
                yield process, errors
            finally:
                if process.poll() is None:
                    process.send_signal(signal.SIGKILL)
                    process.wait(DEADLINE_S)


def test_compare_names_diverged_node_and_key(cluster: Cluster) -> None:
    node = cluster["n1"]
    assert node.call("RPUSH", "jobs", "a", "b") == 2
    assert node.call("LOCK.ACQUIRE", "k", "me")
    ended = compare(node)
    assert ended.output.startswith("n1, n2, n3 are consistent: 2 keys; writes were paused for 0.")
    assert (ended.status, ended.errors) == (0, "")
    change_lists(cluster["n3"], lambda items: items.append(b"b"))
    cluster.wait_until_healthy()
    ended = compare(node)
    shown = ["jobs (list)", "    n1, n2: 2 items", "    n3: 3 items"]
    assert ended.output.splitlines()[:3] == shown
    assert "1 difference in 2 keys" in ended.output
    assert (ended.status, ended.errors) == (1, "")
    node.call("DEL", "jobs")
    assert compare(node).status == 0


def test_diverged_node_resyncs_from_majority(cluster: Cluster) -> None:
    """The node keeps its identity, and stays consistent after a restart."""
    node, wrong = cluster["n1"], cluster["n3"]
    assert node.call("RPUSH", "jobs", "a", "b") == 2
    assert node.call("RAFT.COMPARE") == b"n1 and n2 and n3 are consistent"
    uuid = (wrong.data_dir / "identity").read_bytes()
    change_lists(wrong, lambda items: items.append("größer".encode()))
    cluster.wait_until_healthy()
    assert node.call("RAFT.COMPARE") == b"n3 has diverged from n1 and n2"
    leader = cluster.leader()
    leader.wait_for_log("nodes have diverged")
    wrong.wait_for_log("resynced the state from the leader's snapshot")
    cluster.wait_until_healthy()
    # The resync leaves a gap in the node's history. No other node can fill a gap in polling waits.
    eventually(lambda: "resync" in str(wrong.call("LOCK.WAITS", "LIST")), "the history's gap")
    assert node.call("RAFT.COMPARE") == b"n1 and n2 and n3 are consistent"
    [saved] = (wrong.data_dir / "differences").iterdir()
    assert msgspec.json.decode(saved.read_bytes()) == {
        "key": "jobs",
        "database": 0,
        "before": {"type": "list", "items": ["a", "b", "größer"]},
        "after": {"type": "list", "items": ["a", "b"]},
    }
    wrong.kill9()
    wrong.start()
    cluster.wait_until_healthy()
    assert compare(node).status == 0
    assert (wrong.data_dir / "identity").read_bytes() == uuid


@pytest.mark.slow
def test_compare_trust_resolves_divergence_without_majority(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2).start()
    cluster.wait_for_newest_level()
    node = cluster["n1"]
    assert node.call("RPUSH", "jobs", "a") == 1
    cluster.wait_until_healthy()
    change_lists(cluster["n2"], lambda items: items.append(b"b"))
    cluster.wait_until_healthy()
    found = b"n1 and n2 have diverged, and no majority agrees"
    assert node.call("RAFT.COMPARE") == found
    shown = run(*COMMAND, "status", f"--port={node.port}").output
    assert f"{found.decode()}: jobs\n" in shown
    tables = (cluster.leader().status() or {})["tables"]
    assert by_field(tables)["differing"] == [b"n1", b"n2"]
    answer = node.call("RAFT.COMPARE", "TRUST", "n2")
    assert answer == b"n1 has diverged from n2"
    node.wait_for_log("resynced the state from the leader's snapshot")
    assert node.call("RAFT.COMPARE") == b"n1 and n2 are consistent"
    assert node.call("LRANGE", "jobs", 0, -1) == [b"a", b"b"]


def test_compare_fails_on_down_node_missing_password_or_single_node(
    cluster: Cluster, make_server: MakeServer
) -> None:
    node, other = cluster["n1"], cluster["n2"]
    other.terminate()
    ended = compare(node)
    assert (ended.status, ended.output) == (2, "")
    assert (
        ended.errors
        == f"resplock: comparison failed: n2 at {other.host}:{other.port}: connection refused\n"
    )
    alone = make_server("--requirepass=secret").start()
    assert "authentication required" in compare(alone).errors
    ended = compare(alone, "--password=secret")
    assert (ended.status, ended.errors) == (
        2,
        "resplock: comparison failed: this cluster has only one node\n",
    )


def start_write(node: ServerProcess) -> Thread:
    """Send a SET in a thread, which ends when the reply arrives."""
    client = Thread(target=node.call, args=("SET", "k", "v"))
    client.start()
    return client


def test_restart_pauses_writes_until_node_is_back(cluster: Cluster, tmp_path: Path) -> None:
    for node in (cluster.leader(), cluster.followers()[0]):
        with restarting(cluster["n1"], tmp_path) as (process, errors):
            others: list[ClusterNode] = [each for each in cluster if each is not node]
            clients = [start_write(each) for each in others]
            node.terminate()
            assert all(client.is_alive() for client in clients)
            node.start()
            assert process.stdout is not None
            assert process.stdout.readline().startswith(f"{node.id} runs 0.")
            assert process.wait(DEADLINE_S) == 0
            for client in clients:
                client.join(DEADLINE_S)
                assert not client.is_alive()
            errors.seek(0)
            assert errors.read() == ""


def test_writes_resume_when_restart_is_interrupted(cluster: Cluster, tmp_path: Path) -> None:
    node = cluster["n1"]
    for number, status in ((signal.SIGINT, 130), (signal.SIGTERM, 143)):
        with restarting(node, tmp_path, "--pause=3600") as (process, _):
            client = start_write(node)
            process.send_signal(number)
            assert process.wait(DEADLINE_S) == status
            client.join(DEADLINE_S)
            assert not client.is_alive()


def test_pause_times_out_if_restart_command_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    began = now_ms()
    with restarting(cluster["n1"], tmp_path, "--pause=1") as (process, _):
        process.send_signal(signal.SIGKILL)
    write = start_write(cluster["n1"])
    write.join(DEADLINE_S)
    assert not write.is_alive()
    assert now_ms() - began >= 1000


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (["true"], "no node was restarted, but writes resumed after 1 s; when all nodes are up, "),
        (["false"], "false exited with status 1"),
        (["/nowhere"], "/nowhere: no such file or directory"),
    ],
)
def test_restart_fails_if_command_restarts_no_node(
    cluster: Cluster, command: list[str], reason: str
) -> None:
    node = cluster["n1"]
    ended = run(*COMMAND, "restart", f"--port={node.port}", "--pause=1", "--", *command)
    assert (ended.status, ended.output) == (1, "")
    assert ended.errors.startswith(f"resplock: {reason}")


def test_restart_fails_if_node_stays_down_past_pause(cluster: Cluster, tmp_path: Path) -> None:
    node = cluster["n2"]
    with restarting(cluster["n1"], tmp_path, "--pause=1") as (process, errors):
        node.terminate()
        assert process.wait(DEADLINE_S) == 1
        errors.seek(0)
        assert (
            f"n2 at {node.host}:{node.port}: connection refused, but writes resumed"
            in errors.read()
        )


def test_restart_works_on_single_node(own_server: ServerProcess, tmp_path: Path) -> None:
    own_server.call("RPUSH", "jobs", "a")
    with restarting(own_server, tmp_path) as (process, _):
        own_server.restart()
        assert process.wait(DEADLINE_S) == 0
    assert own_server.call("LRANGE", "jobs", 0, -1) == [b"a"]
    eventually(lambda: own_server.call("SET", "k", "v") == "OK", "a write")
