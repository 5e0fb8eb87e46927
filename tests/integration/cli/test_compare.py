"""`resplock compare`, which pauses client writes on all nodes."""

import signal
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from tests.framework.cluster import Cluster
from tests.framework.corruption import change_lists
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.process import COMMAND, ProcessResult, ServerProcess, run, spawn
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import by_field


def compare(node: ServerProcess, *options: str) -> ProcessResult:
    return run(*COMMAND, "compare", f"--port={node.port}", *options)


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


PAUSE = """
import sys, time
from resplock.cli.cluster_client import ClusterClient, exit_on_signals
from resplock.cli.common.target import Target

target, pause_s = Target("127.0.0.1", int(sys.argv[1])), int(sys.argv[2])
with exit_on_signals(), ClusterClient(target, pause_s) as cluster, cluster.writes_paused():
    print("paused", flush=True)
    while True:
        time.sleep(0.05)  # `signal.pause` would miss a signal that arrives just before it
"""
"""A comparison that stays in its write pause, which a real one leaves too soon for a test to interrupt it."""


@pytest.mark.parametrize(
    ("number", "pause_s", "status"),
    [(signal.SIGINT, 3600, 130), (signal.SIGTERM, 3600, 143), (signal.SIGKILL, 1, -9)],
)
def test_writes_resume_after_signal(
    own_server: ServerProcess, tmp_path: Path, number: int, pause_s: int, status: int
) -> None:
    words = (sys.executable, "-c", PAUSE, str(own_server.port), str(pause_s))
    with spawn(
        words, cwd=tmp_path, settings=None, stdout=None, stderr=subprocess.DEVNULL
    ) as process:
        assert process.stdout.readline() == "paused\n"
        process.send_signal(number)
        assert process.wait(DEADLINE_S) == status
    assert own_server.call("SET", "k", "v") == "OK"
