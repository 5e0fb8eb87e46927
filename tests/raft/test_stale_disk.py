"""A server whose disk was replaced by an old copy: the others remember what it has forgotten."""

from __future__ import annotations

import copy

import pytest

from resplock.raft.core import RaftCore
from resplock.raft.entries import HardState
from resplock.raft.log_reports import AckWatermark, LogReport
from resplock.raft.messages import (
    AppendReply,
    PreVoteRequest,
    TimeoutNow,
    VoteRequest,
)
from resplock.raft.progress import PeerState
from resplock.raft.roles import Role
from resplock.types import NodeId
from tests.raft.cluster import Cluster
from tests.raft.memory import MemoryLog

N1, N2, N3 = (NodeId(f"n{number}") for number in (1, 2, 3))


def meet(cluster: Cluster, *ids: str) -> None:
    """Links begin between these servers, or all that are up."""
    cores = [cluster.core(id) for id in ids] if ids else cluster.cores()
    for core in cores:
        for other in cores:
            if other is not core:
                core.on_log_report(other.config.uuid, other.log_report())
    for core in cores:
        for other in cores:
            if other is not core:
                core.report_link_up(other.id, same_incarnation=False)


def image_of(cluster: Cluster, id: str) -> MemoryLog:
    return copy.deepcopy(cluster.disk(id))


def put_back(cluster: Cluster, id: str, image: MemoryLog) -> RaftCore:
    """Start a server with an old copy of its disk."""
    if cluster.servers[NodeId(id)].core is not None:
        cluster.crash(id)
    cluster.servers[NodeId(id)].disk = image
    cluster.restart(id)
    return cluster.core(id)


@pytest.fixture
def cluster() -> Cluster:
    """n1 leads, and all have the same."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.commit("n1")
    return cluster


def test_it_neither_votes_nor_stands_until_it_has_everything_again(cluster: Cluster) -> None:
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    old = put_back(cluster, "n2", image)
    assert not old.has_stale_log, "it cannot know by itself"
    meet(cluster, "n1", "n2")
    assert old.has_stale_log
    old.step(VoteRequest(5, N3, N2, 99, 4))
    old.step(PreVoteRequest(5, N3, N2, 99, 4))
    old.step(TimeoutNow(5, N1, N2))
    old.campaign()
    assert (old.role, old.vote) == (Role.FOLLOWER, "")

    cluster.tick(count=30)
    assert old.last_index == cluster.leader().last_index
    assert not old.has_stale_log
    cluster.elect("n2")


def test_an_entry_outlives_the_death_of_the_leader(cluster: Cluster) -> None:
    """Only n1 and n2 had acknowledged it. n2 has forgotten it, and n3 knows that something is missing."""
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    cluster.core("n3").merge_watermarks(cluster.core("n1").log_report().watermarks)
    cluster.isolate("n3")
    entry = cluster.commit("n1")
    cluster.crash("n1")
    cluster.heal()
    put_back(cluster, "n2", image)
    meet(cluster)
    cluster.tick(count=100)
    assert cluster.leaders() == []
    cluster.restart("n1")
    meet(cluster)
    cluster.tick(count=100)
    assert entry in cluster.log_of(cluster.leader().id)


def test_a_vote_is_not_given_twice(cluster: Cluster) -> None:
    """n2 may have voted in a term of which its disk does not know."""
    image = image_of(cluster, "n2")
    cluster.elect("n3")
    cluster.commit("n3")
    term = cluster.core("n3").term
    old = put_back(cluster, "n2", image)
    assert old.term < term
    meet(cluster, "n2", "n3")
    old.step(VoteRequest(term, N1, N2, 99, term))
    assert (old.term, old.vote) == (term, "n2")


@pytest.mark.parametrize("order", [("n1", "n2", "n3"), ("n3", "n1", "n2"), ("n2", "n3", "n1")])
def test_if_all_restart_from_old_images_no_leader_is_elected(
    cluster: Cluster, order: tuple[str, ...]
) -> None:
    """Even the newest image lacks a committed entry, whose fencing token a leader would issue again."""
    images = {}
    for id in order:
        for core in cluster.cores():
            core.merge_watermarks(cluster.core("n1").log_report().watermarks)
        images[id] = image_of(cluster, id), dict(cluster.core(id).watermarks)
        cluster.commit("n1")
    cluster.commit("n1")
    for id in order:
        cluster.crash(id)
    cluster.in_flight.clear()
    cluster.safety = type(cluster.safety)(cluster)  # what no disk has is lost
    for id, (image, marks) in images.items():
        put_back(cluster, id, image)
        cluster.core(id).merge_watermarks(
            [AckWatermark(uuid, term, index) for uuid, (term, index) in marks.items()]
        )
    meet(cluster)
    assert [cluster.core(id).has_stale_log for id in order] == [True, True, False]
    cluster.tick(count=100)
    assert cluster.leaders() == []
    assert all(core.stale_voters() == sorted(order[:2]) for core in cluster.cores())


def test_if_the_leader_dies_during_the_catch_up_the_cluster_waits_for_it(cluster: Cluster) -> None:
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    old = put_back(cluster, "n2", image)
    for id in ("n1", "n3"):
        old.on_log_report(f"u-{id}", cluster.core(id).log_report())
    cluster.crash("n1")
    cluster.tick(count=100)
    assert cluster.leaders() == []
    cluster.restart("n1")
    meet(cluster)
    cluster.tick(count=100)
    assert cluster.leader().id != "n2"
    assert not old.has_stale_log


def test_a_new_leader_that_learns_that_it_is_stale_steps_down(cluster: Cluster) -> None:
    leader = cluster.core("n1")
    leader.was_caught_up = False  # as before its first commit
    leader.on_log_report("u-n3", LogReport(1, 1, 9, (AckWatermark("u-n1", 1, 9),)))
    assert (leader.role, leader.has_stale_log) == (Role.FOLLOWER, True)


def test_a_peer_no_longer_counts_as_stale_once_there_was_a_leader(cluster: Cluster) -> None:
    """Its report is from before it caught up."""
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    cluster.core("n3").merge_watermarks(cluster.core("n1").log_report().watermarks)
    put_back(cluster, "n2", image)
    meet(cluster)
    assert cluster.core("n3").stale_voters() == ["n2"]
    cluster.tick(count=30)
    cluster.leader().step_down()
    assert [core.stale_voters() for core in cluster.cores()] == [[], [], []]


def test_marks_are_of_entries_that_were_committed_in_their_own_term(cluster: Cluster) -> None:
    """An entry of an earlier term may be missing in a log that ends later."""
    cluster.isolate("n3")
    cluster.commit("n1")
    leader = cluster.core("n1")
    marks = {mark.uuid: (mark.term, mark.index) for mark in leader.log_report().watermarks}
    assert marks == {"u-n1": (1, 3), "u-n2": (1, 3), "u-n3": (1, 2)}
    cluster.propose("n1")
    cluster.begin("n1")
    assert leader.log_report().watermarks[1] == AckWatermark("u-n2", 1, 3)


def test_an_absurd_term_is_not_taken_over(cluster: Cluster) -> None:
    core = cluster.core("n2")
    core.on_log_report("u-n1", LogReport(2**62, 5, 5, (AckWatermark("u-n2", 5, 5),)))
    assert core.has_stale_log
    assert core.term == 1
    assert core.unsaved_hard_state() in (None, HardState(1, "n1"))


def test_a_process_that_has_gone_back_in_time_knows_that_it_must_end(cluster: Cluster) -> None:
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    old = put_back(cluster, "n2", image)
    old.was_caught_up = True  # as its memory says
    old.on_log_report("u-n3", LogReport(1, 1, 2, (AckWatermark("u-n2", 1, 2),)))
    assert not old.was_rolled_back, "n3 does not know of it"
    old.on_log_report("u-n1", cluster.core("n1").log_report())
    assert old.was_rolled_back


def test_a_disk_that_was_old_from_the_beginning_is_no_reason_to_end(cluster: Cluster) -> None:
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    old = put_back(cluster, "n2", image)
    meet(cluster, "n1", "n2")
    assert (old.has_stale_log, old.was_rolled_back) == (True, False)


@pytest.mark.parametrize("is_busy", [True, False])
def test_a_leader_notices_that_a_follower_has_gone_back(cluster: Cluster, is_busy: bool) -> None:
    """Without any report, as between releases: the follower would stay behind for ever."""
    image = image_of(cluster, "n2")
    for _ in range(5):
        cluster.commit("n1")
    cluster.tick(count=2)
    old = put_back(cluster, "n2", image)  # and nobody hears that it was started
    if is_busy:
        cluster.commit("n1")
    cluster.tick(count=5)
    assert old.last_index == cluster.core("n1").last_index
    assert cluster.core("n1").progress[N2].match_index == old.last_index


def test_a_late_rejection_changes_nothing(cluster: Cluster) -> None:
    """Pitfall 4: it is asked again, and agrees."""
    leader = cluster.core("n1")
    match_index = leader.progress[N2].match_index
    for _ in range(3):
        leader.step(AppendReply(1, N2, N1, False, 0, match_index, match_index, 0))
        assert leader.progress[N2].match_index == match_index
        cluster.settle()
        assert leader.progress[N2].state is PeerState.REPLICATE
