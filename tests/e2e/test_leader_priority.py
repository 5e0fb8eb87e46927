"""Leader priorities on real servers: handovers under load, the setting, and a cluster with a 0.4.0 node."""

from __future__ import annotations

import json
import random
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, ClusterNode
from tests.e2e.cluster_load import Trial
from tests.e2e.conftest import MakeCluster, MakeServer
from tests.e2e.process import environment
from tests.e2e.waiting import eventually
from tests.e2e.wire import ErrorReply
from tests.releases.checkout import check_out

LOCK_REPLIES = {"OK", "NOTHELD", "NOTOWNER", "STALE"}
"""The codes that the load gets from a healthy cluster, because its clients compete for the same locks."""
HANDOVER_DEADLINE_S = 120
"""Generous, because a stall or a spurious election on a loaded machine restarts or doubles the probation."""


def wait_for_leader(cluster: Cluster, id: str) -> None:
    eventually(
        lambda: (cluster[id].status() or {}).get("role") == "leader",
        f"{id} leads",
        deadline_s=HANDOVER_DEADLINE_S,
    )


def set_priority(node: ClusterNode, priority: int) -> None:
    assert node.call("CONFIG", "SET", "leader-priority", priority) == "OK"


def status(node: ClusterNode, *options: str) -> str:
    command = [sys.executable, "-m", "resplock", "status", f"--port={node.port}", *options]
    return subprocess.run(command, capture_output=True, text=True, env=environment()).stdout


def reported_priorities(node: ClusterNode) -> dict[str, int | None]:
    nodes = json.loads(status(node, "--json"))["nodes"]
    return {each["id"]: each["leader_priority"] for each in nodes}


@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("leader_priority", "target_priority", "other_priority"),
    [(0, 1, 0), pytest.param(1, 2, 1, marks=pytest.mark.rare)],
)
def test_leadership_moves_under_load_without_errors(
    make_cluster: MakeCluster, leader_priority: int, target_priority: int, other_priority: int
) -> None:
    # A long election timeout keeps a loaded machine from causing a failover, which clients could notice.
    cluster = make_cluster(3, "--election-timeout-ms=2000").start()
    leader, (target, other) = cluster.leader(), cluster.followers()
    wanted = {other: other_priority, target: target_priority, leader: leader_priority}
    with Trial(cluster, random.Random(1)).load() as load:
        load.run_until_replies(100)
        for node, priority in wanted.items():
            set_priority(node, priority)
        wait_for_leader(cluster, target.id)
        load.run_until_replies(100)
        assert set(load.codes) <= LOCK_REPLIES
    leader.wait_for_log("transferring leadership to a node with a higher priority")
    expected = {node.id: priority for node, priority in wanted.items()}
    eventually(lambda: reported_priorities(other) == expected, "the priorities in the status")

    assert target.call("RAFT.TRANSFER", leader.id) == "OK"
    pinned = f"an operator's transfer keeps leadership on {leader.id}"
    eventually(lambda: pinned in status(other), "the reason in the status")


@pytest.mark.timeout(400)
def test_a_0_4_0_node_has_the_default_priority(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(3, "--election-timeout-ms=2000")
    old = cluster["n1"]
    (tmp_path / "old").mkdir()
    old.settings = {"PYTHONPATH": str(check_out("0.4.0", tmp_path / "old", "resplock"))}
    for id in ("n2", "n3"):
        cluster[id].options += ("--leader-priority=0",)
    cluster.start()
    assert " 0.4.0 " in old.start_line
    wait_for_leader(cluster, "n1")
    expected = {"n1": 1, "n2": 0, "n3": 0}
    eventually(lambda: reported_priorities(cluster["n2"]) == expected, "the priorities")

    # A stopping leader pins nothing, so the next leader hands back once the node has returned.
    assert old.terminate() == 0
    cluster.start()
    wait_for_leader(cluster, "n1")

    set_priority(cluster["n2"], 5)
    ignored = "n1 runs a release that ignores leader priorities"
    eventually(lambda: ignored in status(cluster["n2"]), "the reason in the status")
    assert cluster["n3"].call("SET", "key", "value") == "OK"
    assert "not a node message" not in old.log()


def test_the_priority_can_be_reloaded_and_set(make_server: MakeServer, tmp_path: Path) -> None:
    file = tmp_path / "resplock.toml"
    file.write_text("leader-priority = 3\n")
    server = make_server(f"--config={file}").start()

    def priority() -> int:
        return int(server.call("CONFIG", "GET", "leader-priority")[b"leader-priority"])

    assert priority() == 3
    file.write_text("leader-priority = 0\n")
    server.signal(signal.SIGHUP)
    eventually(lambda: priority() == 0, "the reloaded priority")
    assert server.call("SET", "a-single-node", "still leads") == "OK"
    for invalid in ("-1", "1001", "high"):
        assert isinstance(server.call("CONFIG", "SET", "leader-priority", invalid), ErrorReply)
    assert server.call("CONFIG", "SET", "leader-priority", 1000) == "OK"
    assert priority() == 1000
