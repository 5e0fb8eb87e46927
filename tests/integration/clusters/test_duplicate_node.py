"""A clone of a node's machine boots beside the original, in a network namespace of its own."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.framework import network
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.network import Network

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


def test_clone_of_paused_node_is_rejected(net: Network, cluster: Cluster) -> None:
    """With a lagging node, the clone would form a quorum that lacks the grant."""
    paused, other = cluster.start().followers()
    paused.pause()
    with clone_of(paused, net) as clone:
        paused.resume()
        assert paused.call_when_available("SET", "key", "first", "NX") == "OK"
        cluster.wait_until_healthy()
        paused.pause()
        clone.start()
        for node in (clone, other):
            node.wait_for_log("is still connected")
        assert clone.status()["leader_id"] is None
        paused.resume()
        assert paused.call_when_available("SET", "key", "second", "NX") is None
