"""Slow and stalled disks on real nodes, while the official client holds locks."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from bench import slow_disks
from bench.slow_disks import Result, Scenario
from tests.framework.slow_cluster import IDS, SlowCluster, slow_cluster
from tests.framework.steady_load import steady_load
from tests.framework.waiting import eventually, now_ms

STALL_S = 8


@pytest.fixture
def slow(tmp_path: Path) -> Iterator[SlowCluster]:
    with slow_cluster(tmp_path) as made:
        yield made


@pytest.mark.nightly
@pytest.mark.timeout(1_200)
def test_every_scenario_keeps_its_promise() -> None:
    command = [sys.executable, "-m", "bench.slow_disks", "--check"]
    done = subprocess.run(command, capture_output=True, text=True, cwd=slow_disks.ROOT)
    assert done.returncode == 0, done.stdout + done.stderr
    assert all(f"| {scenario} |" in done.stdout for scenario in slow_disks.scenarios())


@pytest.mark.nightly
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


@pytest.mark.nightly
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


@pytest.mark.nightly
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


@pytest.mark.nightly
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


def test_check_fails_on_lost_locks_slow_grants_and_outages() -> None:
    start = time.time()
    lines = ["lost", *(f"grant {start + at - 1.2} {start + at} n1:7379" for at in (2, 9, 12))]
    result = slow_disks.summarize(lines, start, start + 13, terms=0)
    expected = Result(
        lost=1, outage_s=7, latency_s=1.2, slow_node_latency_s=None, terms=0, final_pause_s=1
    )
    assert result == pytest.approx(expected, abs=1e-3)
    assert "lost" in slow_disks.problem_of(Scenario("all", 1.0), result)
    assert not slow_disks.problem_of(Scenario("all", 2.0), result)
    assert not slow_disks.problem_of(Scenario("all", 0.6), result._replace(terms=1))
    assert "lost" in slow_disks.problem_of(Scenario("all", 0.4), result._replace(terms=1))
    assert "slow disk" in slow_disks.problem_of(Scenario("leader", 0.6), result._replace(lost=0))
    outage = slow_disks.summarize([], start, start + 21, terms=22)
    assert "no lock" in slow_disks.problem_of(Scenario("follower", 2.0, kills_leader=True), outage)


def test_summary_reports_clients_of_slow_node_separately() -> None:
    early, slow = "grant 1 2 n1:7379", "grant 30 33 n1:7379"
    lines = [early, slow, "grant 35 35.25 n2:7379", "grant 36 36.25 n3:7379"]
    result = slow_disks.summarize(lines, 0, 40, terms=0, slow_addresses=["n1:7379"])
    assert "| 250 ms | 3,000 ms |" in str(result)


def test_check_allows_one_lock_cycle_between_grants() -> None:
    pause = slow_disks.summarize([], 0, 15, terms=0)
    assert not slow_disks.problem_of(Scenario("all", 2.0), pause)
    assert "no lock" in slow_disks.problem_of(Scenario("all", 1.0), pause)
    assert "no lock" in slow_disks.problem_of(Scenario("all", 8.0, is_stall=True), pause)
    assert "slow disk" in slow_disks.problem_of(Scenario("leader", 2.0), pause)
