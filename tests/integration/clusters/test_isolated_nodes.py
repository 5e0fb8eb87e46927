"""Clients that still reach a node after it has lost its peers, or was removed."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from redis.sentinel import Sentinel

from tests.framework import network
from tests.framework.cluster import Cluster
from tests.framework.network import Network
from tests.framework.waiting import eventually

WHY_NOT = network.skip_reason()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"no partitions are tested: {WHY_NOT}")

RECOVERY_S = 15


@pytest.fixture
def net() -> Iterator[Network]:
    net = Network(["n1", "n2", "n3"])
    try:
        net.up()
        yield net
    finally:
        net.down()


@pytest.fixture
def nodes(tmp_path: Path, net: Network) -> Iterator[Cluster]:
    nodes = Cluster(tmp_path, 3, "--no-protected-mode", hosts=net.hosts, through=net.through)
    try:
        yield nodes.start()
        nodes.assert_clean_logs()
    finally:
        nodes.discard()


def can_lock(client: redis.Redis) -> bool:
    try:
        return client.lock("job", timeout=0.1).acquire(blocking=False)
    except redis.RedisError:
        return False


@pytest.mark.parametrize("fault", ["isolated", "removed"])
def test_sentinel_client_leaves_former_leader(nodes: Cluster, net: Network, fault: str) -> None:
    leader, others = nodes.leader(), nodes.followers()
    sentinel = Sentinel([(node.host, node.port) for node in (leader, *others)])
    with sentinel.master_for("resplock") as client, leader.wire() as operator:
        eventually(lambda: can_lock(client), "a lock")
        if fault == "isolated":
            net.partition([leader.id], [node.id for node in others])
        else:
            operator.call("RAFT.REMOVE", leader.id)
        eventually(lambda: operator.call("ROLE")[0] == b"slave", "the leader steps down")
        eventually(lambda: can_lock(client), "a lock on another node", deadline_s=RECOVERY_S)

        # Lettuce connects to whichever node its first Sentinel names.
        host, port = operator.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "resplock")
        assert (host.decode(), int(port)) in [(node.host, node.port) for node in others]
        assert operator.call("CLUSTER", "SLOTS")[0][2][0].decode() != leader.host
        assert operator.call("RAFT.TRANSFER").code == "CLUSTERDOWN"
        assert b"master_link_status:down" in operator.call("INFO", "replication")
        eventually(
            lambda: re.search(
                rb"link_down_since_seconds:[1-9]", operator.call("INFO", "replication")
            )
        )
    for each in sentinel.sentinels:
        each.close()
