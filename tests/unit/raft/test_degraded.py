"""A degraded server, whose state machine is unusable, still votes and acknowledges, but avoids leading."""

import pytest

from resplock.limits import DEGRADED_CAMPAIGN_TIMEOUTS
from resplock.raft.entries import SnapshotMeta
from resplock.raft.roles import Role
from resplock.types import NodeId
from tests.unit.raft.cluster import N2, Cluster


def led_by_n1(**settings: object) -> Cluster:
    cluster = Cluster(3, **settings)
    cluster.elect("n1")
    cluster.commit("n1", commands=3)
    return cluster


def test_suspended_follower_acknowledges_entries_without_applying_them() -> None:
    cluster = led_by_n1()
    core = cluster.core("n2")
    core.is_suspended = core.is_degraded = True
    cluster.isolate("n3")
    applied = core.applied_index
    last = cluster.commit("n1", commands=5).last
    cluster.tick()
    assert (core.applied_index, core.commit_index) == (applied, last)
    assert not core.has_ready()
    core.is_suspended = False
    cluster.settle()
    assert core.applied_index == last
    assert cluster.servers[N2].applied == cluster.servers[NodeId("n1")].applied


@pytest.mark.parametrize("tail_bytes_max", [1, 1 << 20])
def test_suspended_follower_resumes_from_copy_of_leader_state(tail_bytes_max: int) -> None:
    cluster = led_by_n1(tail_bytes_max=tail_bytes_max)
    server, core = cluster.servers[N2], cluster.core("n2")
    core.is_suspended = core.is_degraded = True
    for _ in range(5):
        cluster.commit("n1", commands=2)
    cluster.tick()
    vote = server.disk.hard_state
    assert cluster.copy_state(server, cluster.servers[NodeId("n1")])
    core.is_suspended = core.is_degraded = False
    cluster.commit("n1")
    cluster.tick()
    assert core.applied_index == cluster.core("n1").applied_index
    assert server.applied == cluster.servers[NodeId("n1")].applied
    assert server.disk.hard_state == vote


def test_resume_applying_rejects_snapshot_that_does_not_match_log() -> None:
    cluster = led_by_n1()
    core = cluster.core("n2")
    index, term = core.applied_index, core.log.last_term
    assert not core.resume_applying(SnapshotMeta(index - 1, term)), "it is older"
    assert not core.resume_applying(SnapshotMeta(index + 9, term)), "the log does not have it"
    assert not core.resume_applying(SnapshotMeta(index, term + 1)), "it is of another log"


# --- elections -----------------------------------------------------------------------------------


def test_degraded_follower_votes_for_healthy_candidate() -> None:
    cluster = led_by_n1(election_ticks=4)
    cluster.core("n2").is_degraded = True
    cluster.isolate("n1")
    cluster.tick("n2", "n3", count=20)
    assert cluster.core("n3").is_leader


def test_degraded_follower_ignores_leadership_transfer() -> None:
    cluster = led_by_n1(election_ticks=4)
    cluster.core("n2").is_degraded = True
    cluster.core("n1").transfer(N2)
    cluster.settle()
    cluster.tick(count=5)
    assert cluster.core("n1").is_leader


def test_degraded_follower_campaigns_late_if_only_its_log_is_complete() -> None:
    cluster = led_by_n1(election_ticks=4)
    core = cluster.core("n2")
    core.is_degraded = True
    cluster.isolate("n3")
    cluster.commit("n1")
    cluster.isolate("n1")
    cluster.tick("n2", "n3", count=DEGRADED_CAMPAIGN_TIMEOUTS * 4 - 1)
    assert core.role is Role.FOLLOWER
    cluster.tick("n2", "n3", count=20)
    assert core.is_leader
    assert core.transfer(NodeId("n3")) is None
    cluster.settle()
    assert cluster.core("n3").is_leader
