"""Floods against three nodes on small ext4 file systems, and recovery from full ones.

RESPLOCK_DRILL_DISK_MIB sets their size. Run pytest with -s to see the peak usage of each.
"""

import os
from pathlib import Path

import pytest

from tests.campaigns.drills.disk import (
    SmallDiskCluster,
    assert_exited_on_full_disk,
    fill_and_recover,
    info,
    small_disk_cluster,
)
from tests.campaigns.drills.memory import FLOODS, call
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed

pytestmark = pytest.mark.nightly

SIZE_BYTES = int(os.environ.get("RESPLOCK_DRILL_DISK_MIB", "1024")) << 20


@pytest.mark.timeout(3600)
def test_floods_fill_no_disk_and_lose_no_lock(tmp_path: Path) -> None:
    with small_disk_cluster(tmp_path, SIZE_BYTES, "ext4") as cluster:
        _, n2, n3 = cluster.nodes
        for kind in ("small locks", "large values"):
            cluster.flood(kind)
            assert call(n2, "RAFT.SNAPSHOT")[b"bytes"] <= int(info(n2)["used_memory_estimate"])
            finish(cluster, kind)
            cluster.churn("overwrites", SIZE_BYTES)
            finish(cluster, "then overwrites")
            cluster.churn_without(n2, SIZE_BYTES // 2, is_paused=True)
            finish(cluster, "then n2 suspended")
            cluster.churn_without(n3, SIZE_BYTES // 2, is_paused=False)
            finish(cluster, "then n3 down")
            cluster.snapshot()
            cluster.restart_all()
            finish(cluster, "then a restart")
            cluster.release_one()
            cluster.free()


@pytest.mark.timeout(3600)
def test_uncounted_state_fills_no_disk(tmp_path: Path) -> None:
    with small_disk_cluster(tmp_path, SIZE_BYTES, "ext4") as cluster:
        # `maxmemory` counts neither.
        for kind in ("history", "watched keys"):
            cluster.churn(kind, SIZE_BYTES // 16)
            finish(cluster, kind)
        for kind in ("large values", "collections", "waiters"):
            cluster.flood(kind)
            cluster.churn("overwrites", SIZE_BYTES // 4)
            finish(cluster, f"then {kind}")
            cluster.free()


def finish(cluster: SmallDiskCluster, phase: str) -> None:
    """Check the cluster after a phase, and print the peaks of that phase."""
    cluster.check()
    peaks = " ".join(f"{peak:4.0%}" for peak in cluster.take_peaks())
    print(f"{phase:20} peak disk usage: {peaks}")  # noqa: T201
    assert [node.id for node in cluster.nodes if "almost full" in node.log()] == []


@pytest.mark.parametrize("kind", ["large values", "overwrites"])
def test_defaults_of_large_disk_let_flood_fill_disk(tmp_path: Path, kind: str) -> None:
    """The control. On a disk of this size, no default depends on the disk."""
    with small_disk_cluster(tmp_path, 256 << 20, "ext4", "--disk-size=1tb") as cluster:
        flood = cluster.flood if kind in FLOODS else lambda _: cluster.churn(kind, 1 << 30)
        with pytest.raises((ConnectionClosed, OSError)):
            flood(kind)
        exited = eventually(lambda: [node for node in cluster.nodes if not node.running])
        assert_exited_on_full_disk(exited[0])


def test_runbook_recovers_disks_filled_from_outside(tmp_path: Path) -> None:
    with small_disk_cluster(tmp_path, SIZE_BYTES, "ext4") as cluster:
        cluster.flood("large values")
        fill_and_recover(cluster)


@pytest.mark.timeout(3600)
def test_runbook_recovers_disks_filled_by_data(tmp_path: Path) -> None:
    with small_disk_cluster(tmp_path, SIZE_BYTES, "ext4", "--maxmemory=0") as cluster:
        cluster.write_until_exit(cluster.nodes.leader(), keep_full=False)
        for node in cluster.nodes:
            node.discard()
            cluster.delete_ballast(node)
        cluster.start_all()
        cluster.check()
        cluster.free()
        cluster.snapshot()
        # A node that was no longer short of space has kept its previous snapshot.
        call(cluster.nodes.leader(), "SET", "any", "key")
        cluster.snapshot()
        for node in cluster.nodes:
            cluster.wait_for_free_space(node, SIZE_BYTES // 2)
        cluster.restart_all()
        cluster.check()
