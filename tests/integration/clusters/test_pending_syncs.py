"""Real nodes keep serving while a sync is pending, and step aside if it hangs."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from resplock import limits
from resplock.server.process.watchdog import EXIT_STALLED
from tests.framework import certificates
from tests.framework.cluster import ELECTION_TIMEOUT_MS, ClusterNode
from tests.framework.slow_cluster import SlowCluster, slow_cluster
from tests.framework.waiting import DEADLINE_S, eventually, now_ms
from tests.framework.wire import Wire, by_field

pytestmark = pytest.mark.slow

FOREVER_S = 3_600


@pytest.fixture
def slow(tmp_path: Path) -> Iterator[SlowCluster]:
    with slow_cluster(tmp_path) as made:
        yield made


def stall(slow: SlowCluster, node: ClusterNode, duration_s: float) -> None:
    """Make the node's next sync take this long. It is not the first slow one, which may block the node."""
    disk = slow.disks[node.id]
    disk.delay(limits.SLOW_SYNC_MS / 1000)
    # The syncs of the mark count too, but are much rarer.
    goal = disk.delays().syncs + 4
    eventually(lambda: node.call("SET", "k", "v") and disk.delays().syncs >= goal, "slow syncs")
    disk.stall(duration_s)


def wait_until_stalled(slow: SlowCluster, node: ClusterNode) -> None:
    def is_stalled() -> bool:
        status, text = slow.get(node.id, "/readyz")
        return status == 503 and "its disk is stalled" in text

    eventually(is_stalled, f"{node.id} reports its stalled disk")


def test_follower_serves_new_clients_during_sync(slow: SlowCluster) -> None:
    leader, follower = slow.nodes.leader(), slow.nodes.followers()[0]
    stall(slow, follower, 8)
    leader.call("SET", "k", "v")
    wait_until_stalled(slow, follower)
    with Wire(slow.tls_ports[follower.id], protocol=3, tls=certificates.shared().context()) as wire:
        assert wire.call("PING") == "PONG"
        assert wire.map("LOCK.ACQUIRE", "job", "me")["status"] == b"granted"
    assert "its disk is stalled" in slow.get(follower.id, "/readyz")[1], "the sync is still pending"
    follower.wait_for_log("slow disk: a sync of the log")
    slow.nodes.wait_until_healthy()


def test_hung_leader_hands_over_is_not_ready_and_exits(slow: SlowCluster) -> None:
    leader, followers = slow.nodes.leader(), slow.nodes.followers()
    stall(slow, leader, FOREVER_S)
    start_ms = now_ms()
    assert leader.call("SET", "k", "v") == "OK", "the followers are a quorum"
    eventually(
        lambda: any((node.status() or {}).get("role") == "leader" for node in followers),
        "another leader",
    )
    assert now_ms() - start_ms < 3 * ELECTION_TIMEOUT_MS
    wait_until_stalled(slow, leader)
    assert followers[0].call_when_available("SET", "k", "w") == "OK"
    leader.wait_for_log("a sync has been blocked", limits.STALL_FATAL_MS / 1000 + DEADLINE_S)
    assert leader.wait() == EXIT_STALLED


def test_hung_follower_closes_only_blocked_clients(slow: SlowCluster) -> None:
    leader, follower = slow.nodes.leader(), slow.nodes.followers()[0]

    def count_waiters() -> int:
        return len(by_field(leader.call("LOCK.GET", "job", "WAITERS"))["waiters"])

    leader.call("LOCK.ACQUIRE", "job", "holder", "TTL", 0)
    with follower.wire() as waiter, follower.wire() as idle:
        waiter.send("LOCK.ACQUIRE", "job", "waiter", "WAIT", 100_000)
        eventually(count_waiters, "the waiter is queued")
        stall(slow, follower, FOREVER_S)
        leader.call("SET", "k", "v")
        assert waiter.receive_until_closed() == []
        assert idle.call("PING") == "PONG"
    eventually(lambda: not count_waiters(), "the waiter is removed")


@pytest.mark.parametrize("is_leader", [False, True], ids=["follower", "leader"])
def test_sigterm_during_sync_exits_cleanly(slow: SlowCluster, is_leader: bool) -> None:
    leader = slow.nodes.leader()
    node = leader if is_leader else slow.nodes.followers()[0]
    stall(slow, node, 4)
    assert leader.call("SET", "k", "kept") == "OK"
    if not is_leader:
        wait_until_stalled(slow, node)
    node.signal(signal.SIGTERM)
    assert node.wait() == 0
    node.start()
    slow.nodes.wait_until_healthy()
    assert node.call_when_available("GET", "k") == b"kept"
