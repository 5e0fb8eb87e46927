"""Restarts of all nodes, one after another, as docs/cluster.md says."""

from __future__ import annotations

import random

from tests.drills.site import Site


def test_nodes_are_restarted_one_after_another(site: Site, rng: random.Random) -> None:
    """Connections close. redis-py repeats the command by itself, but not with Sentinel, nor if its only
    node is down for long.
    """
    with site.load(rng) as load:
        for _ in range(2):
            site.restart_nodes()
            load.wait_for_progress()
    assert load.unexpected_errors(r"(any one node|with Sentinel): ConnectionError") == []
