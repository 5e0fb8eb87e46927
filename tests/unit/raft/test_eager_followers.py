"""With `quorum_first`, a quorum of followers gets new entries immediately, and the rest on the next tick."""

import pytest

from resplock.raft.messages import AppendRequest
from resplock.types import NodeId
from tests.unit.raft.cluster import N2, N3, Cluster


def quorum_first_cluster() -> Cluster:
    """n1 is the leader, all logs are identical, and n2 gets new entries immediately."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.core("n1").quorum_first = True
    cluster.tick(count=2)
    assert cluster.core("n1").eager_followers == {N2}
    return cluster


@pytest.fixture(name="cluster")
def _cluster() -> Cluster:
    return quorum_first_cluster()


def appended_to(cluster: Cluster) -> set[NodeId]:
    """Return the followers that get entries in the leader's next Ready."""
    ready = cluster.core("n1").ready()
    cluster.core("n1").advance()
    return {
        message.to_id
        for message in ready.send_now
        if isinstance(message, AppendRequest) and message.entries
    }


def test_eager_follower_commits_entry_and_others_get_it_on_next_tick() -> None:
    cluster = quorum_first_cluster()
    entry = cluster.propose("n1")
    cluster.settle()
    assert cluster.core("n1").commit_index == cluster.core("n2").last_index == entry.last
    assert cluster.core("n3").last_index < entry.last
    cluster.tick()
    assert cluster.core("n3").last_index == entry.last


def test_leader_syncs_its_log_with_quorum_first(cluster: Cluster) -> None:
    """The leader is part of the minimal quorum, so the commit needs its copy."""
    cluster.propose("n1")
    assert cluster.core("n1").ready().sync


def test_leader_defers_sync_without_quorum_first(cluster: Cluster) -> None:
    """All followers get the entry immediately, and form a quorum without the leader."""
    cluster.core("n1").quorum_first = False
    cluster.propose("n1")
    assert not cluster.core("n1").ready().sync


def test_broken_link_to_eager_follower_makes_leader_send_to_others(cluster: Cluster) -> None:
    leader = cluster.core("n1")
    leader.report_link_down(N2)
    cluster.propose("n1")
    assert N3 in appended_to(cluster)
    cluster.propose("n1")
    assert N3 in appended_to(cluster), "and not only once"


def test_lagging_eager_follower_is_replaced(cluster: Cluster) -> None:
    cluster.isolate("n2")
    entry = cluster.propose("n1")
    cluster.settle()
    assert cluster.core("n1").commit_index < entry.last
    cluster.tick()
    assert cluster.core("n1").commit_index == entry.last, "n3 was fed with the tick"
    cluster.tick()
    assert cluster.core("n1").eager_followers == {N3}
    entry = cluster.propose("n1")
    cluster.settle()
    assert cluster.core("n1").commit_index == entry.last, "without waiting for a tick"


def test_leadership_transfer_to_non_eager_follower_needs_no_tick(cluster: Cluster) -> None:
    cluster.propose("n1")
    assert cluster.core("n1").transfer(N3) is None
    cluster.settle()
    assert cluster.core("n3").is_leader


def test_new_leader_starts_by_replicating_to_all_followers(cluster: Cluster) -> None:
    cluster.core("n3").quorum_first = True
    assert cluster.core("n1").transfer(N3) is None
    cluster.settle()
    assert cluster.core("n3").eager_followers == frozenset()
    cluster.propose("n3")
    cluster.settle()
    assert cluster.core("n1").last_index == cluster.core("n2").last_index
