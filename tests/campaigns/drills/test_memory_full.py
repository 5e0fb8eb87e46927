"""Floods against three nodes under a hard memory cap, with the default `maxmemory`.

RESPLOCK_DRILL_MEMORY_MIB sets the cap. Run pytest with -s to see each node's peak resident memory.
"""

import os
from pathlib import Path

import pytest

from resplock import limits
from tests.campaigns.drills.memory import (
    FLOOD_DB,
    FLOODS,
    CappedCluster,
    call,
    capped_cluster,
    rejected_request,
)
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed

pytestmark = pytest.mark.nightly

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


@pytest.mark.timeout(3600)
def test_full_reply_cache_fits_beside_data_and_causes_no_oom(tmp_path: Path) -> None:
    """The chart's default limit, with the least memory that docs/sizing.md allows for it."""
    with capped_cluster(tmp_path, (5 * 85 + 256) << 20, "--maxmemory=85mb") as cluster:
        n1, _, n3 = cluster.nodes
        call(n1, "SET", "busy/orders/12345678", "h" * 24, db=FLOOD_DB)
        # 70% of the limit: any more, and the replies would expire early.
        cluster.send(100_000, lambda number: [FLOODS["small locks"](number)])
        cluster.send(limits.REQUESTS_MAX + 50_000, rejected_request)
        finish(cluster, "replies", "flood")
        cluster.resync(n3)
        finish(cluster, "replies", "resync of n3")
        cluster.install_snapshot(n3)
        finish(cluster, "then values", "install on n3")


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
