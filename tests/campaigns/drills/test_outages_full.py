"""Nodes fail repeatedly while clients modify every data type. test_outages.py is the short version."""

import random

import pytest

from tests.campaigns.drills.outages import OUTAGES, Outages
from tests.framework.cluster import Cluster

pytestmark = pytest.mark.nightly


@pytest.mark.parametrize("number", range(4))
def test_nodes_match_acknowledged_writes_after_many_failures(
    nodes: Cluster, rng: random.Random, number: int
) -> None:
    """Each `number` has its own seed. RESPLOCK_DRILL_SEED changes all of them."""
    rng.seed(f"{rng.random()} {number}")
    outages = Outages(nodes, rng, lists=200)
    for _ in range(3):
        outages.run(rng.choices(OUTAGES, k=5), answers=500)
        outages.check()
        outages.restart_all()
        outages.check()
