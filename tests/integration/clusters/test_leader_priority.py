"""Leader priorities on real servers: transfers under load, cut links, the setting, and older releases."""

import json
import random
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.framework import network
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.histories.cluster_load import ClusterLoad
from tests.framework.outage_watch import no_outage
from tests.framework.process import ServerProcess, environment
from tests.framework.waiting import eventually, now_ms
from tests.framework.wire import ErrorReply

LOCK_REPLIES = {"OK", "NOTHELD", "NOTOWNER", "STALE"}
"""The codes that the load gets from a healthy cluster, because its clients compete for the same locks."""
TRANSFER = "transferring leadership to a node with a higher priority"
TRANSFER_DEADLINE_S = 120
"""Generous, because a stall or a spurious election on a loaded machine restarts or doubles the probation."""


def wait_for_leader(cluster: Cluster, id: str) -> None:
    eventually(
        lambda: (cluster[id].status() or {}).get("role") == "leader",
        f"{id} leads",
        deadline_s=TRANSFER_DEADLINE_S,
    )


def set_priority(node: ClusterNode, priority: int) -> None:
    assert node.call("CONFIG", "SET", "leader-priority", priority) == "OK"


def priority_of(node: ServerProcess) -> int:
    return int(node.call("CONFIG", "GET", "leader-priority")[b"leader-priority"])


def status(node: ClusterNode, *options: str) -> str:
    command = [sys.executable, "-m", "resplock", "status", f"--port={node.port}", *options]
    return subprocess.run(command, capture_output=True, text=True, env=environment()).stdout


def reported_priorities(node: ClusterNode) -> dict[str, int | None]:
    nodes = json.loads(status(node, "--json"))["nodes"]
    return {each["id"]: each["leader_priority"] for each in nodes}


def transfer_under_load(cluster: Cluster, priorities: tuple[int, int, int]) -> str:
    """Give the leader and its followers these priorities, and wait until the first follower leads.

    Return what a client or an operator could object to; empty if the transfer was flawless.
    """
    leader = cluster.leader()
    target, other = (node for node in cluster if node is not leader)
    transfers = leader.log().count(TRANSFER)
    load = ClusterLoad(lambda: list(cluster), random.Random(1))
    try:
        load.run_until_replies(100)
        for node, priority in zip((leader, target, other), priorities, strict=True):
            set_priority(node, priority)
        wait_for_leader(cluster, target.id)
        load.run_until_replies(100)
    finally:
        load.end()
    try:  # the log line can come after the transfer
        eventually(lambda: leader.log().count(TRANSFER) > transfers)
    except AssertionError:
        return f"{leader.id} logged no handover"
    return ", ".join(sorted(set(load.codes) - LOCK_REPLIES))


def transfer(cluster: Cluster, id: str) -> bool:
    """Request a transfer, which can fail on a loaded machine. Return whether it succeeded."""
    return cluster[id].call("RAFT.TRANSFER", id) == "OK"


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "priorities", [(0, 1, 0), pytest.param((1, 2, 1), marks=pytest.mark.slow)], ids=str
)
def test_leadership_moves_under_load_without_errors(
    make_cluster: MakeCluster, priorities: tuple[int, int, int]
) -> None:
    # A stall can cause a timeout or an election, so the timeout is long and there are several attempts. The
    # node tests check on a simulated clock that no transfer causes an error.
    cluster = make_cluster(3, "--election-timeout-ms=2000").start()
    problems = []
    with no_outage(cluster):
        while problem := transfer_under_load(cluster, priorities):
            problems.append(problem)
            assert len(problems) < 4, problems

    found = {node.id: priority_of(node) for node in cluster}
    assert sorted(found.values()) == sorted(priorities)
    eventually(lambda: reported_priorities(cluster["n1"]) == found, "the priorities in the status")
    lowest = min(found, key=found.__getitem__)
    pinned = f"an operator's transfer keeps leadership on {lowest}"
    eventually(
        lambda: transfer(cluster, lowest) and pinned in status(cluster["n1"]),
        "the reason in the status",
        deadline_s=TRANSFER_DEADLINE_S,
    )


@pytest.fixture
def net() -> Iterator[network.Network]:
    if reason := network.skip_reason():
        pytest.skip(f"cannot cut links: {reason}")
    made = network.Network(["n1", "n2", "n3"])
    try:
        made.up()
        yield made
    finally:
        made.down()


@pytest.mark.timeout(400)
def test_transfer_waits_until_target_reaches_every_voter(
    net: network.Network, tmp_path: Path
) -> None:
    """With priority 0, the probation ends before TCP notices that the link drops packets."""
    options = ("--no-protected-mode", "--election-timeout-ms=2000", "--leader-priority=0")
    cluster = Cluster(tmp_path, 3, *options, hosts=net.hosts, through=net.through)
    try:
        cluster.start()
        cluster.move_leadership("n2")
        net.partition(["n1"], ["n3"])
        set_priority(cluster["n1"], 5)
        end_ms = now_ms() + 10_000
        while now_ms() < end_ms:
            assert cluster["n3"].call("SET", "key", "value") == "OK"
        assert TRANSFER not in cluster["n2"].log()
        assert "has not confirmed that it can reach n3" in cluster["n2"].status()["handover"]
        net.heal()
        wait_for_leader(cluster, "n1")
        assert cluster["n3"].call_when_available("SET", "key", "value") == "OK"
        assert not any("violated the protocol" in node.log() for node in cluster)
    finally:
        cluster.discard()


def test_priority_changes_by_reload_and_config_set(make_server: MakeServer, tmp_path: Path) -> None:
    file = tmp_path / "resplock.toml"
    file.write_text("leader-priority = 3\n")
    server = make_server(f"--config={file}").start()
    assert priority_of(server) == 3
    file.write_text("leader-priority = 0\n")
    server.signal(signal.SIGHUP)
    eventually(lambda: priority_of(server) == 0, "the reloaded priority")
    assert server.call("SET", "a-single-node", "still leads") == "OK"
    for invalid in ("-1", "1001", "high"):
        assert isinstance(server.call("CONFIG", "SET", "leader-priority", invalid), ErrorReply)
    assert server.call("CONFIG", "SET", "leader-priority", 1000) == "OK"
    assert priority_of(server) == 1000
