"""A rolling restart, following docs/cluster.md."""

import random

import pytest

from tests.campaigns.drills.site import Site

pytestmark = pytest.mark.nightly


def test_rolling_restart_causes_only_connection_errors(site: Site, rng: random.Random) -> None:
    """redis-py retries by itself, except with Sentinel or when its only node stays down for long."""
    with site.load(rng) as load, site.no_outage(load) as contender:
        for _ in range(2):
            site.restart_nodes(contender)
            load.wait_for_progress()
    assert load.unexpected_errors(r"(any one node|with Sentinel): ConnectionError") == []
