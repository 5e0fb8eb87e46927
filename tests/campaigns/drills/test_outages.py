"""Nodes are killed while clients modify every data type. test_outages_full.py is the long version."""

import random

import pytest

from tests.campaigns.drills.outages import Outages, kill_all, snapshot_and_kill
from tests.campaigns.drills.traces import NodeData, Observations, anomalies
from tests.framework.cluster import Cluster


def test_nodes_match_acknowledged_writes_after_kills(nodes: Cluster, rng: random.Random) -> None:
    outages = Outages(nodes, rng, lists=200)
    outages.run([snapshot_and_kill, kill_all], answers=300)
    outages.check()


@pytest.mark.parametrize(
    ("token", "keys", "fault"),
    [
        ("kept", ["a"], ""),
        ("kept", [], "lost: 1"),
        ("kept", ["a", "a"], "there twice: 1"),
        ("kept in two", ["a", "b"], ""),
        ("kept in two", ["a"], "done in part: 1"),
        ("unsure", [], ""),
        ("unsure", ["a"], ""),
        ("removed", ["a"], "removed, and back again: 1"),
        ("handed out", ["a"], "removed, and back again: 1"),
        ("perhaps handed out", [], ""),
        ("refused", ["a"], "refused, but done: 1"),
        ("ended", ["a"], "not ended: 1"),
        ("unheard of", ["a"], "written by nobody: 1"),
    ],
)
def test_checker_classifies_data_anomalies(token: str, keys: list[str], fault: str) -> None:
    is_written = token not in ("refused", "unheard of")
    told = Observations(
        written={token: 1 + ("two" in token)} if is_written else {}, keys={token: "a"}
    )
    told.refused |= {token} & {"refused"}
    told.unsure |= {token} & {"unsure"}
    told.removed |= {token} & {"removed"}
    told.ending |= {token} & {"ended"}
    told.taken.update({token} & {"handed out"})
    told.open_takes["a"] += token == "perhaps handed out"
    assert list(anomalies(told, NodeData({token: keys}))) == ([fault] if fault else [])


@pytest.mark.parametrize(
    ("number", "fault"), [(1, "raised too seldom: 1"), (2, ""), (3, ""), (4, "raised too often: 1")]
)
def test_checker_bounds_counter_by_acknowledged_increments(number: int, fault: str) -> None:
    """Two increments were acknowledged, and a third is in doubt."""
    told = Observations()
    told.raised["count"], told.perhaps_raised["count"] = 2, 1
    assert list(anomalies(told, NodeData(numbers={"count": number}))) == ([fault] if fault else [])
