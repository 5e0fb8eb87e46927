"""The connection of an ONCLOSE RELEASE holder closes before a rival is granted its lock, and only then."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from bench.systems.slow_syncs import SlowDisk
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.network import Network, skip_reason
from tests.framework.peer_proxy import PeerProxy
from tests.framework.waiting import eventually, now_ms
from tests.framework.wire import ConnectionClosed, Wire, by_field

WHY_NOT = skip_reason()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"no partitions are tested: {WHY_NOT}")

IDS = ("n1", "n2", "n3")


class Deployment:
    """Three nodes whose disks and links can stall."""

    def __init__(self, directory: Path, network: Network) -> None:
        self.disks = {id: SlowDisk(directory / f"{id}.delay") for id in IDS}
        self.cluster = Cluster(directory, 3, "--no-protected-mode", hosts=network.hosts, secret="")
        self.proxy = PeerProxy(network)
        for node in self.cluster:
            disk = self.disks[node.id]
            node.through = (*network.through[node.id], *disk.prefix, *self.proxy.add(node))

    def cut_off(self, node: ClusterNode, *, receives: bool = False) -> None:
        inbound = [] if receives else [(id, node.id) for id in IDS]
        self.proxy.stall([(node.id, id) for id in IDS] + inbound)


@pytest.fixture
def deployment(tmp_path: Path) -> Iterator[Deployment]:
    with ExitStack() as stack:
        network = Network(IDS)
        stack.callback(network.down)
        network.up()
        deployment = Deployment(tmp_path, network)
        stack.callback(deployment.proxy.close)
        stack.callback(deployment.cluster.discard)
        deployment.cluster.start()
        yield deployment
        deployment.cluster.assert_clean_logs()


@contextmanager
def holding(node: ClusterNode, key: str = "k") -> Iterator[Wire]:
    with node.wire(protocol=3) as holder:
        reply = holder.call("LOCK.ACQUIRE", key, "holder", "TTL", 0, "ONCLOSE", "RELEASE")
        assert by_field(reply)["status"] == b"granted"
        yield holder


def is_open(holder: Wire) -> bool:
    try:
        holder.call("PING")
    except ConnectionClosed, ConnectionError:
        return False
    return True


def await_rival_grant(node: ClusterNode) -> None:
    acquire = ("LOCK.ACQUIRE", "k", "rival", "WAIT", 500)
    eventually(lambda: (node.try_map(*acquire) or {}).get("status") == "granted", "a rival's grant")


@pytest.mark.parametrize("receives", [pytest.param(False, marks=pytest.mark.slow), True])
def test_cut_off_follower_closes_holder_before_rival_is_granted(
    deployment: Deployment, receives: bool
) -> None:
    follower, other = deployment.cluster.followers()
    with holding(follower) as holder:
        deployment.cut_off(follower, receives=receives)
        await_rival_grant(other)
        deployment.proxy.stall([])
        assert not is_open(holder)


@pytest.mark.slow
def test_leader_that_waits_for_slow_follower_closes_holder_before_rival_is_granted(
    deployment: Deployment,
) -> None:
    cluster = deployment.cluster
    leader, (slow, other) = cluster.leader(), cluster.followers()
    with holding(leader) as holder:
        deployment.disks[slow.id].stall(8)
        leader.call("SET", "written", "slowly")
        slow.wait_for_log("slow disk")
        cluster.wait_until_healthy()
        assert is_open(holder)
        deployment.cut_off(leader)
        await_rival_grant(other)
        assert not is_open(holder)


@pytest.mark.slow
@pytest.mark.timing  # after a slow sync, the stall does not block the follower, which keeps its holder
def test_ping_during_disk_stall_gets_no_reply_after_rival_is_granted(
    deployment: Deployment,
) -> None:
    leader, (follower, _) = deployment.cluster.leader(), deployment.cluster.followers()
    with holding(follower) as holder:
        deployment.disks[follower.id].stall(8)
        leader.call("SET", "written", "slowly")
        await_rival_grant(leader)
        assert not is_open(holder)


@pytest.mark.slow
@pytest.mark.timing
@pytest.mark.parametrize("fault", ["silent leader", "slow disks"])
def test_holder_keeps_lock_while_its_node_has_a_quorum(deployment: Deployment, fault: str) -> None:
    leader, (follower, other) = deployment.cluster.leader(), deployment.cluster.followers()
    with holding(follower) as holder:
        assert holder.call("CLIENT", "ALIVE", 0, "holder") == "OK"
        if fault == "silent leader":
            deployment.cut_off(leader)
        else:
            for disk in deployment.disks.values():
                disk.delay(0.3)
        end_ms = now_ms() + 8_000
        while now_ms() < end_ms:
            other.call("INCR", "load")
            assert is_open(holder)
        assert by_field(holder.call("LOCK.GET", "k"))["owner"] == b"holder"


@pytest.mark.slow
def test_repeated_client_alive_does_not_keep_cut_off_holder(deployment: Deployment) -> None:
    leader, (follower, _) = deployment.cluster.leader(), deployment.cluster.followers()
    with follower.wire(protocol=3) as holder:
        holder.call("CLIENT", "ALIVE", 9000, "holder")
        assert (
            by_field(holder.call("LOCK.ACQUIRE", "k", "holder", "TTL", 0))["status"] == b"granted"
        )
        deployment.cut_off(follower)
        assert leader.call("LOCK.BREAK", "k") == 1

        def is_closed() -> bool:
            try:
                return holder.call("CLIENT", "ALIVE", 9000, "holder") != "OK"
            except ConnectionClosed, ConnectionError:
                return True

        eventually(is_closed)
