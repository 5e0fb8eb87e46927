"""A clone of a node's machine boots beside the original, in a network namespace of its own."""

from __future__ import annotations

import shutil
from collections.abc import Iterator

import pytest

from tests.framework import network
from tests.framework.cluster import ClusterNode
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


def test_clone_is_rejected_and_original_keeps_serving(
    net: Network, make_cluster: MakeCluster
) -> None:
    options = ("--no-protected-mode", "--host=0.0.0.0")
    cluster = make_cluster(3, *options, hosts=net.hosts, through=net.through).start()
    original = cluster.followers()[0]
    clone = ClusterNode(
        cluster.directory / "clone",
        original.id,
        net.hosts["clone"],
        original.port,
        original.peer_port,
        through=net.through["clone"],
    )
    clone.options = original.options
    original.terminate()
    shutil.copytree(original.data_dir, clone.data_dir)
    cluster.start()
    try:
        clone.start()
        for node in (clone, *cluster):
            node.wait_for_log("duplicate of")
        assert original.call("SET", "key", "value") == "OK"
        cluster.wait_until_healthy()
        assert clone.status()["leader_id"] is None
    finally:
        clone.discard()
