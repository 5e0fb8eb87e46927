"""Slow and stalled disks on real nodes, while the official client holds locks."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from tests.framework.slow_cluster import IDS, SlowCluster, slow_cluster
from tests.framework.steady_load import steady_load
from tests.framework.waiting import eventually, now_ms

pytestmark = pytest.mark.nightly

STALL_S = 8


@pytest.fixture
def slow(tmp_path: Path) -> Iterator[SlowCluster]:
    with slow_cluster(tmp_path) as made:
        yield made


def test_slow_leader_is_replaced_avoided_and_named(slow: SlowCluster) -> None:
    lock, first = slow.hold(ttl_s=10), slow.nodes.leader()
    slow.disks[first.id].delay(0.4)  # too short for an election timeout
    first.wait_for_log("slow disk: transferring leadership", deadline_s=30)
    eventually(lambda: slow.nodes.leader() is not first, "another leader")
    assert slow.ready_ids() == set(IDS) - {first.id}
    assert "its disk is slow" in slow.get(first.id, "/readyz")[1]
    assert f"check the disk of {first.id}" in slow.output_of("status")
    assert eventually(lambda: first.try_map("RAFT.HEALTH"), "a reply")["status"] == "NOT_SERVING"

    for disk in slow.disks.values():
        disk.delay(0.4)
    eventually(lambda: slow.ready_ids() == set(IDS), "equally slow nodes are ready", deadline_s=40)
    lock.release()


@pytest.mark.timeout(180)
def test_slow_follower_reports_grant_on_time(slow: SlowCluster) -> None:
    leader, follower = slow.nodes.leader(), slow.nodes.followers()[0]
    slow.disks[follower.id].delay(0.3)
    leader.call("LOCK.ACQUIRE", "job", "first", "TTL", 30_000)
    expires_ms = now_ms() + 30_000
    with (
        steady_load(leader, 700, "SET", "k", bytes(4_000)),
        follower.wire(patience_s=120) as waiter,
    ):
        grant = waiter.map("LOCK.ACQUIRE", "job", "second", "TTL", 5_000, "WAIT", 100_000)
        late_ms = now_ms() - expires_ms
    assert grant["version"]
    assert late_ms < 3_000


def test_stall_of_all_disks_is_blamed_on_the_disks(slow: SlowCluster) -> None:
    lock = slow.hold(ttl_s=3)
    for disk in slow.disks.values():
        disk.stall(STALL_S)
    eventually(lambda: "expired" in slow.output_of("history", "job"), "the lock's expiry")
    with suppress(redis.RedisError):
        lock.release()
    history = slow.output_of("history", "job")
    assert "a slow disk in the cluster may have delayed its renewal" in history
    assert "although its connection was open" not in history
    stalled = [node for node in slow.nodes if "slow disk: a sync of the log" in node.log()]
    assert len(stalled) >= 2
    status = slow.output_of("status")
    for node in stalled:
        assert "resplock_long_syncs_total 0.0" not in slow.get(node.id, "/metrics")[1]
        assert f"check the disk of {node.id}" in status
    assert not [node.log() for node in slow.nodes if "TLS handshake" in node.log()]
    eventually(lambda: slow.ready_ids() == set(IDS), "all nodes are ready")


def test_stalled_follower_does_not_excuse_client_of_another_node(slow: SlowCluster) -> None:
    leader, follower = slow.nodes.leader(), slow.nodes.followers()[0]
    slow.disks[follower.id].stall(2)
    leader.call("LOCK.ACQUIRE", "job", "forgetful", "TTL", 3_000)
    eventually(lambda: "expired" in slow.output_of("history", "job"), "the lock's expiry")
    follower.wait_for_log("slow disk: a sync of the log")
    slow.nodes.wait_until_healthy()
    history = slow.output_of("history", "job")
    assert "never renewed" in history
    assert "slow disk" not in history
