"""Floods against three nodes under hard memory caps, with the default `maxmemory`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.drills.memory import FLOODS, CappedCluster, capped_cluster, wait_for


@pytest.mark.timeout(900)
def test_no_node_dies_and_no_lock_is_lost(tmp_path: Path) -> None:
    with capped_cluster(tmp_path) as cluster:
        cluster.clients[0].execute_command("LOCK.ACQUIRE", "held", "me", "TTL", 900_000)
        for kind in FLOODS:
            survive(cluster, kind)
            peaks = [cluster.memory(node)["used_memory_peak_human"] for node in range(3)]
            print(kind, "peak resident memory:", *peaks)  # noqa: T201


def survive(cluster: CappedCluster, kind: str) -> None:
    """Fill the cluster, and make a follower restart and install a snapshot while it is full."""
    leader = cluster.leader()
    client, follower = cluster.clients[leader], (leader + 1) % 3
    cluster.flood(leader, kind)
    for each in cluster.clients:
        each.execute_command("RAFT.SNAPSHOT")
    cluster.kill(follower)
    for _ in range(2):  # the second snapshot compacts the log
        client.execute_command("LOCK.RENEW", "held", "me")
        client.execute_command("RAFT.SNAPSHOT")
    cluster.start(follower)
    wait_for(lambda: cluster.clients[follower].execute_command("LOCK.RENEW", "held", "me"))
    wait_for(lambda: len({cluster.memory(node)["used_memory_estimate"] for node in range(3)}) == 1)
    if kind != "waiters":  # the last flood: deleting a lock would grant it to a waiter
        keys = list(client.scan_iter("flood/*", count=1000))
        for start in range(0, len(keys), 1000):
            client.delete(*keys[start : start + 1000])
        assert client.set("recovered", kind)
