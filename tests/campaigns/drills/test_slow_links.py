"""Slow DNS and slow links between real nodes, which run in network namespaces."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.framework import network
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.network import Network
from tests.framework.process import COMMAND, run
from tests.framework.steady_load import steady_load
from tests.framework.waiting import eventually

WHY_NOT = network.skip_reason()
pytestmark = [
    pytest.mark.nightly,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(WHY_NOT), reason=f"no slow links are tested: {WHY_NOT}"),
]
NAMES = {id: f"{id}.resplock.test" for id in ("n1", "n2", "n3")}


@pytest.fixture
def net() -> Iterator[Network]:
    made = Network(NAMES)
    try:
        made.up()
        made.publish_names(NAMES)
        made.use_local_name_server()
        yield made
    finally:
        made.down()


@pytest.fixture
def nodes(tmp_path: Path, net: Network) -> Iterator[Cluster]:
    """Three nodes that know each other by name, and are not started yet."""
    flags = ("--no-protected-mode", "--host=0.0.0.0")
    made = Cluster(tmp_path, 3, *flags, hosts=net.hosts, through=net.through)
    listed = ",".join(f"{it.id}={NAMES[it.id]}:{it.port}@{it.peer_port}" for it in made)
    for node in made:
        node.options += (f"--cluster={listed}",)
    try:
        yield made
    finally:
        made.discard()
    made.assert_clean_logs()


def wait_for_catch_up(follower: ClusterNode, leader: ClusterNode, lag_max: int = 0) -> None:
    def has_caught_up() -> bool:
        ahead, behind = leader.status(), follower.status()
        return bool(ahead and behind) and ahead["commit_index"] - behind["last_applied"] <= lag_max

    eventually(has_caught_up, f"{follower.id} catches up", deadline_s=240)


def test_cluster_recovers_from_partition_with_dead_name_server(
    nodes: Cluster, net: Network
) -> None:
    nodes.start()
    with net.dead_name_server():
        net.partition(["n1"], ["n2"], ["n3"])
        for node in nodes:
            eventually(lambda node=node: node.log().count("connection to peer lost") == 2)
        net.heal()
        nodes.leader(deadline_s=20)
        for node in nodes:
            node.wait_for_log("slow DNS")


@pytest.mark.parametrize(
    "words", [["status"], ["compare", "--pause=4"], ["run", "--lock=job", "true"]], ids=" ".join
)
def test_command_works_with_dead_name_server(
    nodes: Cluster, net: Network, words: list[str]
) -> None:
    nodes.start()
    url = f"--url=redis://{NAMES['n2']}:{nodes['n2'].port}"
    with net.dead_name_server():
        ended = run(*net.through["n1"], *COMMAND, words[0], url, *words[1:])
    assert ended.status == 0, ended
    assert ended.took_ms >= 5_000


def test_follower_catches_up_over_slow_link(nodes: Cluster, net: Network) -> None:
    leader, follower = nodes.start().leader(), nodes.followers()[0]
    follower.kill9()
    with leader.wire() as wire:
        for number in range(100):
            assert wire.call("SET", number, os.urandom(50_000)) == "OK"
    net.limit_bandwidth(follower.id, 300_000)
    follower.start()
    eventually(lambda: "s behind" in (follower.try_map("RAFT.HEALTH") or {}).get("message", ""))
    assert follower.call("RAFT.HEALTH")[b"status"] == b"NOT_SERVING"
    wait_for_catch_up(follower, leader)
    eventually(lambda: follower.call("RAFT.HEALTH")[b"status"] == b"SERVING")


def test_follower_needs_one_snapshot_on_half_used_link(nodes: Cluster, net: Network) -> None:
    for node in nodes:
        node.options += ("--snapshot-entries=100",)
    leader, follower = nodes.start().leader(), nodes.followers()[0]
    follower.kill9()
    with leader.wire() as wire:
        for number in range(1_000):
            assert wire.call("SET", number, os.urandom(30_000)) == "OK"
    net.limit_bandwidth(follower.id, 2_000_000)
    with steady_load(leader, 100, "SET", "busy", os.urandom(10_000)):
        follower.start()
        wait_for_catch_up(follower, leader, lag_max=100)
    assert follower.log().count("snapshot received") == 1
