"""Peers detect a server that was restored from an old disk image.

They remember its ack watermark: the last committed entry that it acknowledged.
"""

import copy

import pytest

from resplock.raft.core import RaftCore
from resplock.raft.entries import HardState
from resplock.raft.log_reports import AckWatermark, LogReport
from resplock.raft.messages import (
    AppendReply,
    PreVoteReply,
    PreVoteRequest,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from resplock.raft.progress import PeerState
from resplock.raft.roles import Role
from resplock.types import NodeId
from tests.unit.raft.cluster import N1, N2, N3, Cluster
from tests.unit.raft.memory import MemoryLog


def exchange_log_reports(cluster: Cluster, *ids: str) -> None:
    """Connect the given servers, or all running servers, as a peer handshake would."""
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


def restore_image(cluster: Cluster, id: str, image: MemoryLog) -> RaftCore:
    """Restart a server from an old disk image."""
    if cluster.servers[NodeId(id)].core is not None:
        cluster.crash(id)
    cluster.servers[NodeId(id)].disk = image
    cluster.restart(id)
    return cluster.core(id)


@pytest.fixture
def cluster() -> Cluster:
    """n1 is the leader, and all logs are identical."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.commit("n1")
    return cluster


def test_stale_server_cannot_vote_or_campaign_until_caught_up(cluster: Cluster) -> None:
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    old = restore_image(cluster, "n2", image)
    assert not old.has_stale_log, "it cannot know by itself"
    exchange_log_reports(cluster, "n1", "n2")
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


def test_entry_lost_by_stale_server_survives_leader_crash(cluster: Cluster) -> None:
    """Only n1 and n2 acknowledged the entry. n2 loses it, and n3 knows that n2 is stale."""
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    cluster.core("n3").merge_watermarks(cluster.core("n1").log_report().watermarks)
    cluster.isolate("n3")
    entry = cluster.commit("n1")
    cluster.crash("n1")
    cluster.heal()
    restore_image(cluster, "n2", image)
    exchange_log_reports(cluster)
    cluster.tick(count=100)
    assert cluster.leaders() == []
    cluster.restart("n1")
    exchange_log_reports(cluster)
    cluster.tick(count=100)
    assert entry in cluster.log_of(cluster.leader().id)


def test_stale_server_does_not_vote_twice_in_one_term(cluster: Cluster) -> None:
    """n2 may have voted in a term that its disk image does not have."""
    image = image_of(cluster, "n2")
    cluster.elect("n3")
    cluster.commit("n3")
    term = cluster.core("n3").term
    old = restore_image(cluster, "n2", image)
    assert old.term < term
    exchange_log_reports(cluster, "n2", "n3")
    old.step(VoteRequest(term, N1, N2, 99, term))
    assert (old.term, old.vote) == (term, "n2")


def forget_vote_for_n2(cluster: Cluster) -> RaftCore:
    """Let n3 elect n2 in term 2 and lose that vote, but no entry. n1 stays in term 1."""
    image = image_of(cluster, "n3")
    n2, n3 = cluster.core("n2"), cluster.core("n3")
    cluster.core("n1").step_down()
    n2.step(TimeoutNow(1, N1, N2))
    n3.step(VoteRequest(2, N2, N3, n2.last_index, 1, transfer=True))
    n2.step(VoteReply(2, N3, N2, True))
    assert (n3.vote, n2.is_leader) == ("n2", True)
    return restore_image(cluster, "n3", image)


@pytest.mark.parametrize("peers", [("n1", "n2"), ("n2", "n1"), ("n2",)])
@pytest.mark.parametrize("is_running", [False, True])
def test_server_that_lost_only_its_vote_does_not_vote_again(
    cluster: Cluster, peers: tuple[str, ...], is_running: bool
) -> None:
    """is_running: whether it was resumed from a memory image, and so has earlier reports."""
    earlier = cluster.core("n2").log_report()
    old = forget_vote_for_n2(cluster)
    if is_running:
        old.on_log_report("u-n2", earlier)
    for id in peers:
        old.on_log_report(f"u-{id}", cluster.core(id).log_report())
    assert not old.has_stale_log, "no watermark reveals the loss"
    old.step(VoteRequest(2, N1, N3, old.last_index, 1))
    ready = old.ready()
    assert ready.send_after_persist == (VoteReply(2, N3, N1, False),)
    assert ready.hard_state == HardState(2, "n3"), "a restart must not return the vote"


def test_candidate_withdraws_once_peer_reports_its_term(cluster: Cluster) -> None:
    old = forget_vote_for_n2(cluster)
    old.campaign()
    old.step(PreVoteReply(1, N1, N3, 1, True))
    assert (old.role, old.term) == (Role.CANDIDATE, 2)
    old.on_log_report("u-n2", cluster.core("n2").log_report())
    old.step(VoteReply(2, N1, N3, True))
    assert old.role is Role.FOLLOWER


def test_reconnect_disturbs_neither_leader_nor_next_election(cluster: Cluster) -> None:
    for core in cluster.cores():
        for other in cluster.cores():
            core.on_log_report(other.config.uuid, other.log_report())
    assert [(core.term, core.leader_id) for core in cluster.cores()] == [(1, "n1")] * 3
    cluster.crash("n1")
    cluster.crash("n2")
    cluster.restart("n2")
    exchange_log_reports(cluster)
    cluster.core("n2").campaign()
    cluster.core("n3").report_link_down(N1)
    cluster.settle()
    assert cluster.leader().term == 2, "the forfeited term was over anyway"


def test_log_reports_of_new_cluster_change_nothing() -> None:
    cluster = Cluster(3)
    exchange_log_reports(cluster)
    assert [core.unsaved_hard_state() for core in cluster.cores()] == [None] * 3


@pytest.mark.parametrize("order", [("n1", "n2", "n3"), ("n3", "n1", "n2"), ("n2", "n3", "n1")])
def test_no_leader_is_elected_if_all_servers_restart_from_old_images(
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
    cluster.safety = type(cluster.safety)(cluster)  # entries that are on no disk are lost
    for id, (image, marks) in images.items():
        restore_image(cluster, id, image)
        cluster.core(id).merge_watermarks(
            [AckWatermark(uuid, term, index) for uuid, (term, index) in marks.items()]
        )
    exchange_log_reports(cluster)
    assert [cluster.core(id).has_stale_log for id in order] == [True, True, False]
    cluster.tick(count=100)
    assert cluster.leaders() == []
    for core in cluster.cores():  # a report may have arrived before the watermark that it lacks
        for member in core.suspected_voters():
            core.check_report(member.uuid, cluster.core(member.id).log_report())
    assert all(core.stale_voters() == sorted(order[:2]) for core in cluster.cores())


def test_peer_that_has_acknowledged_more_since_its_report_is_not_stale(cluster: Cluster) -> None:
    """n3 hears from no leader, and learns of n2's progress only from a later handshake."""
    cluster.crash("n3")
    cluster.restart("n3")
    cut_off = cluster.core("n3")
    cut_off.on_log_report("u-n2", cluster.core("n2").log_report())
    cluster.isolate("n3")
    cluster.commit("n1")
    cut_off.on_log_report("u-n1", cluster.core("n1").log_report())
    assert cut_off.stale_voters() == []
    assert [member.id for member in cut_off.suspected_voters()] == ["n2"]
    cut_off.check_report("u-n2", cluster.core("n2").log_report())
    assert cut_off.stale_voters() == []


def test_election_waits_for_crashed_leader_while_follower_is_stale(cluster: Cluster) -> None:
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    old = restore_image(cluster, "n2", image)
    for id in ("n1", "n3"):
        old.on_log_report(f"u-{id}", cluster.core(id).log_report())
    cluster.crash("n1")
    cluster.tick(count=100)
    assert cluster.leaders() == []
    cluster.restart("n1")
    exchange_log_reports(cluster)
    cluster.tick(count=100)
    assert cluster.leader().id != "n2"
    assert not old.has_stale_log


def test_new_leader_steps_down_on_learning_that_its_log_is_stale(cluster: Cluster) -> None:
    leader = cluster.core("n1")
    leader.was_caught_up = False  # as before its first commit
    leader.on_log_report("u-n3", LogReport(1, 1, 9, (AckWatermark("u-n1", 1, 9),)))
    assert (leader.role, leader.has_stale_log) == (Role.FOLLOWER, True)


def test_stale_voters_is_cleared_once_a_leader_is_known(cluster: Cluster) -> None:
    """The peer's log report predates its catch-up."""
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    cluster.core("n3").merge_watermarks(cluster.core("n1").log_report().watermarks)
    restore_image(cluster, "n2", image)
    exchange_log_reports(cluster)
    assert cluster.core("n3").stale_voters() == ["n2"]
    cluster.tick(count=30)
    cluster.leader().step_down()
    assert [core.stale_voters() for core in cluster.cores()] == [[], [], []]


def test_watermarks_cover_only_entries_committed_in_their_own_term(cluster: Cluster) -> None:
    """A log that ends later may still lack an entry of an earlier term."""
    cluster.isolate("n3")
    cluster.commit("n1")
    leader = cluster.core("n1")
    marks = {mark.uuid: (mark.term, mark.index) for mark in leader.log_report().watermarks}
    assert marks == {"u-n1": (1, 3), "u-n2": (1, 3), "u-n3": (1, 2)}
    cluster.propose("n1")
    cluster.begin("n1")
    assert leader.log_report().watermarks[1] == AckWatermark("u-n2", 1, 3)


def test_excessive_term_in_log_report_is_not_adopted(cluster: Cluster) -> None:
    core = cluster.core("n2")
    core.on_log_report("u-n1", LogReport(2**62, 5, 5))
    assert core.term == 1
    core.on_log_report("u-n1", LogReport(2**62, 5, 5, (AckWatermark("u-n2", 5, 5),)))
    assert core.has_stale_log
    assert core.term == 1
    assert core.unsaved_hard_state() in (None, HardState(1, "n1"))


def test_caught_up_server_that_becomes_stale_reports_rollback(cluster: Cluster) -> None:
    """The whole process was rolled back, memory included, so it must exit."""
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    old = restore_image(cluster, "n2", image)
    old.was_caught_up = True  # restored with its memory
    old.on_log_report("u-n3", LogReport(1, 1, 2, (AckWatermark("u-n2", 1, 2),)))
    assert not old.was_rolled_back, "n3 does not know of it"
    old.on_log_report("u-n1", cluster.core("n1").log_report())
    assert old.was_rolled_back


def test_server_started_on_stale_disk_does_not_report_rollback(cluster: Cluster) -> None:
    image = image_of(cluster, "n2")
    cluster.commit("n1")
    old = restore_image(cluster, "n2", image)
    exchange_log_reports(cluster, "n1", "n2")
    assert (old.has_stale_log, old.was_rolled_back) == (True, False)


@pytest.mark.parametrize("is_busy", [True, False])
def test_leader_repairs_follower_after_unreported_rollback(cluster: Cluster, is_busy: bool) -> None:
    """Older releases send no log reports, so the follower would otherwise stay behind forever."""
    image = image_of(cluster, "n2")
    for _ in range(5):
        cluster.commit("n1")
    cluster.tick(count=2)
    old = restore_image(cluster, "n2", image)  # the restart is not reported
    if is_busy:
        cluster.commit("n1")
    cluster.tick(count=5)
    assert old.last_index == cluster.core("n1").last_index
    assert cluster.core("n1").progress[N2].match_index == old.last_index


def test_late_rejection_does_not_lower_match_index(cluster: Cluster) -> None:
    """Pitfall 4: the leader probes again, and the follower accepts."""
    leader = cluster.core("n1")
    match_index = leader.progress[N2].match_index
    for _ in range(3):
        leader.step(AppendReply(1, N2, N1, False, 0, match_index, match_index, 0))
        assert leader.progress[N2].match_index == match_index
        cluster.settle()
        assert leader.progress[N2].state is PeerState.REPLICATE
