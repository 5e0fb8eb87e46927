"""Pods start one by one, and return with new IP addresses, empty volumes or a newer release.

Nodes know each other by host names, which resolve to the current addresses.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.framework import network
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.network import Network
from tests.framework.releases import PREVIOUS, check_out
from tests.framework.waiting import eventually
from tests.framework.wire import by_field

WHY_NOT = network.skip_reason()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"no pods are tested: {WHY_NOT}")

NAMES = {f"n{number}": f"resplock-{number}.resplock-nodes" for number in (1, 2, 3)}


@pytest.fixture
def net() -> Iterator[Network]:
    made = Network(NAMES)
    try:
        made.up()
        made.publish_names(NAMES)
        yield made
    finally:
        made.down()


@pytest.fixture
def pods(tmp_path_factory: pytest.TempPathFactory, net: Network) -> Iterator[Cluster]:
    """Three nodes that do not run yet."""
    made = Cluster(
        tmp_path_factory.mktemp("pods"),
        3,
        "--host=0.0.0.0",
        "--no-protected-mode",
        hosts=NAMES,
        through=net.through,
    )
    reach(made, net)
    try:
        yield made
        made.assert_clean_logs()
    finally:
        made.discard()


def reach(pods: Cluster, net: Network) -> None:
    """Point the test's clients at IP addresses, because they cannot resolve the pod names."""
    for node in pods:
        node.host = net.hosts[node.id]


def reschedule(pods: Cluster, node: ClusterNode, net: Network, *, is_empty: bool = False) -> None:
    """Stop a pod and start it with another address, and with an empty volume if `is_empty`."""
    assert node.terminate() == 0
    net.move(node.id)
    net.publish_names(NAMES)
    reach(pods, net)
    if is_empty:
        node.wipe()
    pods.start()


def take_lock(pods: Cluster) -> int:
    """Take a lock that lasts, and return its version."""
    return int(by_field(pods["n1"].call("LOCK.ACQUIRE", "kept", "me", "TTL", 600_000))["version"])


def test_pod_rejoins_with_new_address_and_empty_volume(pods: Cluster, net: Network) -> None:
    *early, last = pods
    for node in early:
        node.spawn()
        node.wait_for_log("waiting for the cluster to form")
    last.spawn()
    for node in pods:
        node.wait_until_ready()
    pods.wait_until_healthy()
    version = take_lock(pods)
    reschedule(pods, last, net, is_empty=True)
    assert last.call("LOCK.CHECK", "kept", version) == 1
    pods["n2"].kill9()  # the one that came back counts for a majority
    eventually(lambda: pods["n1"].call("LOCK.CHECK", "kept", version) == 1, "an answer")


@pytest.mark.slow
def test_locks_survive_upgrade_that_moves_pods(pods: Cluster, net: Network, tmp_path: Path) -> None:
    """The cluster is open, so it upgrades pod by pod. One of them loses its volume at the same time."""
    released = {"PYTHONPATH": str(check_out(PREVIOUS, tmp_path, "resplock"))}
    for node in pods:
        node.settings, node.secret = released, ""
    pods.start()
    version = take_lock(pods)
    for node in pods:
        node.settings = {}
        reschedule(pods, node, net, is_empty=node.id == "n2")
        assert [each.call("LOCK.CHECK", "kept", version) for each in pods] == [1, 1, 1]
        pods["n1"].call("LOCK.ACQUIRE", f"during {node.id}", "me")
    assert pods["n2"].call_when_available("RAFT.UPGRADE") == "OK"
    pods.wait_for_newest_level()
