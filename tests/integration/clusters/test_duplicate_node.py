"""A clone of a node's machine boots beside the original, in a network namespace of its own."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.framework import network
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.network import Network
from tests.framework.peer_proxy import PeerProxy
from tests.framework.releases import PREVIOUS, check_out
from tests.framework.waiting import eventually

WHY_NOT = network.skip_reason()
pytestmark = [pytest.mark.slow, pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT)]


@pytest.fixture
def net() -> Iterator[Network]:
    made = Network(["n1", "n2", "n3", "clone"])
    try:
        made.up()
        yield made
    finally:
        made.down()


@pytest.fixture
def cluster(net: Network, make_cluster: MakeCluster) -> Cluster:
    options = ("--no-protected-mode", "--host=0.0.0.0")
    return make_cluster(3, *options, hosts=net.hosts, through=net.through)


@contextmanager
def clone_of(original: ClusterNode, net: Network) -> Iterator[ClusterNode]:
    """Copy a node that is stopped or paused."""
    clone = ClusterNode(
        original.directory.with_name("clone"),
        original.id,
        net.hosts["clone"],
        original.port,
        original.peer_port,
        through=net.through["clone"],
    )
    clone.options = original.options
    shutil.copytree(original.data_dir, clone.data_dir)
    try:
        yield clone
    finally:
        clone.discard()


def test_clone_is_rejected_and_original_keeps_serving(net: Network, cluster: Cluster) -> None:
    original = cluster.start().followers()[0]
    original.terminate()
    with clone_of(original, net) as clone:
        cluster.start()
        clone.start()
        for node in (clone, *cluster):
            node.wait_for_log("duplicate of")
        assert original.call("SET", "key", "value") == "OK"
        cluster.wait_until_healthy()
        assert clone.status()["leader_id"] is None


@pytest.mark.parametrize("release", [None, PREVIOUS])
def test_clone_is_rejected_while_original_accepts_no_new_connection(
    net: Network, cluster: Cluster, release: str | None, tmp_path: Path
) -> None:
    original = cluster["n3"]
    if release:
        original.settings = {"PYTHONPATH": str(check_out(release, tmp_path, "resplock"))}
    with closing(PeerProxy(net)) as proxy:
        original.through = (*original.through, *proxy.add(original))
        cluster.start()
        original.terminate()
        cluster.leader()  # another node leads, so one link of the original will be idle
        with clone_of(original, net) as clone:
            cluster.start()
            eventually(lambda: proxy.linked_to("n3") == {"n1", "n2"}, "both peers have dialed n3")
            proxy.close()
            clone.start()
            for id in ("n1", "n2"):
                cluster[id].wait_for_log("this is a duplicate of n3")
            assert original.call("SET", "key", "value") == "OK"
            assert clone.status()["leader_id"] is None


def test_restarted_node_serves_while_its_old_connections_stay_open(
    net: Network, cluster: Cluster
) -> None:
    """Like a proxy for a dead host, a paused process acknowledges data, and completes no handshake."""
    dead = cluster.start().followers()[0]
    dead.pause()
    with clone_of(dead, net) as restarted:
        restarted.start()
        assert restarted.call_when_available("SET", "key", "value") == "OK"
        assert not any("duplicate" in node.log() for node in (restarted, *cluster))
