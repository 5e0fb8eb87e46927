"""Floods against three nodes under a hard memory cap, with the default `maxmemory`.

RESPLOCK_DRILL_MEMORY_MIB sets the cap. Run pytest with -s to see each node's peak resident memory.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.drills.memory import FLOODS, CappedCluster, capped_cluster
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed

pytestmark = pytest.mark.drills

CAP_BYTES = int(os.environ.get("RESPLOCK_DRILL_MEMORY_MIB", "384")) << 20


@pytest.mark.timeout(3600)
def test_no_node_dies_and_no_held_lock_is_lost(tmp_path: Path) -> None:
    with capped_cluster(tmp_path, CAP_BYTES) as cluster:
        # Only n2 and n3 restart, so n1 accumulates the heap fragmentation of all floods.
        n1, n2, n3 = cluster.nodes
        for kind in FLOODS:
            cluster.flood(kind)
            finish(cluster, kind, "flood")
            cluster.snapshot()
            finish(cluster, kind, "snapshot")
            cluster.restart(n2)
            finish(cluster, kind, "restart of n2")
            cluster.resync(n3)
            finish(cluster, kind, "resync of n3")
            for node in (n1, n1, n2, n3):
                cluster.install_snapshot(node)
                finish(cluster, kind, f"install on {node.id}")
            cluster.free()
            finish(cluster, kind, "recovery")


def finish(cluster: CappedCluster, kind: str, phase: str) -> None:
    """Check the cluster after a phase, and print the peaks of that phase."""
    cluster.check()
    peaks = " ".join(f"{peak:5}" for peak in cluster.take_peaks_mib())
    print(f"{kind:13} {phase:14} peak resident MiB: {peaks}")  # noqa: T201


def test_without_a_limit_the_flood_exceeds_the_cap(tmp_path: Path) -> None:
    with capped_cluster(tmp_path, CAP_BYTES, "--maxmemory=0") as cluster:
        with pytest.raises((ConnectionClosed, OSError, AssertionError)):
            cluster.flood("large values")
        eventually(cluster.has_failed_allocation)
