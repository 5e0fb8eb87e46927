"""A short memory drill, with a small `maxmemory`. test_memory_full.py has the full one."""

from pathlib import Path

import pytest

from tests.campaigns.drills.memory import call, capped_cluster
from tests.framework.waiting import eventually

pytestmark = pytest.mark.nightly

CAP_BYTES = 1 << 30
"""Generous, so that the result does not depend on the Python version or on the number of cores."""


def test_a_full_cluster_keeps_its_locks_and_recovers(tmp_path: Path) -> None:
    with capped_cluster(tmp_path, CAP_BYTES) as cluster:
        smallest, other, _ = cluster.nodes
        call(smallest, "CONFIG", "SET", "maxmemory", "2mb")
        eventually(lambda: b"maxmemory_effective:2097152" in call(other, "INFO", "memory"))
        cluster.flood("small locks")
        cluster.snapshot()
        cluster.restart(other)
        cluster.install_snapshot(smallest)  # the limit of a voter applies while it is down
        cluster.check()
        cluster.free()
