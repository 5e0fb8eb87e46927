"""Reactions to broken links: early pre-votes, and restarted peers."""

import random

import pytest

from resplock import limits
from resplock.limits import EARLY_VOTE_JITTER_MS, EARLY_VOTES_MAX
from resplock.raft.messages import (
    AppendRequest,
    Heartbeat,
    PreVoteReply,
    PreVoteRequest,
    VoteReply,
    VoteRequest,
)
from resplock.raft.progress import PeerState
from resplock.raft.roles import Role
from resplock.types import Index
from tests.unit.raft.cluster import N1, N2, N3, Cluster, take_ready


def cluster_after_leader_crash(seed: int = 1, servers: int = 3) -> Cluster:
    cluster = Cluster(servers, seed)
    cluster.elect("n1")
    cluster.commit("n1")
    cluster.tick()
    cluster.crash("n1")
    cluster.break_links("n1")
    return cluster


@pytest.mark.parametrize("servers", [3, 5])
def test_broken_link_to_leader_triggers_election_without_tick(
    servers: int,
) -> None:
    """All followers saw the link break, so they grant the pre-vote and the vote."""
    for seed in range(20):
        cluster = cluster_after_leader_crash(seed, servers)
        assert cluster.run_early_pre_votes() < 2 * EARLY_VOTE_JITTER_MS
        assert cluster.leader().term == 2
        cluster.commit(cluster.leader().id)


def test_early_campaign_delay_is_random_and_bounded() -> None:
    """Otherwise the followers, which see the break at the same time, would split the vote."""
    waits = {
        cluster_after_leader_crash(seed).core("n2").take_early_campaign_ms() or 0
        for seed in range(50)
    }
    assert len(waits) > 10
    assert max(waits) < EARLY_VOTE_JITTER_MS
    core = cluster_after_leader_crash().core("n2")
    assert core.take_early_campaign_ms() is not None
    assert core.take_early_campaign_ms() is None, "once"


def test_reconnect_to_same_leader_process_cancels_early_campaign() -> None:
    cluster = Cluster(3)
    cluster.elect("n1")
    core = cluster.core("n2")
    core.report_link_down(N1)
    assert not core.has_ready()
    core.report_link_up(N1, same_incarnation=True)
    assert core.take_early_campaign_ms() is None
    core.campaign_early()
    assert (core.role, core.leader_id) == (Role.FOLLOWER, "n1")
    core.step(PreVoteRequest(1, N3, N2, 99, 1))
    assert not core.has_ready(), "it hears its leader"


def test_reconnect_to_restarted_leader_allows_early_campaign() -> None:
    """A restarted process is no longer the leader, even if no election has happened yet."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.crash("n1")
    cluster.restart("n1")
    core = cluster.core("n2")
    core.report_link_up(N1, same_incarnation=False)
    assert core.leader_id is None
    core.step(PreVoteRequest(1, N3, N2, 99, 1))
    assert take_ready(cluster, "n2").send_after_persist == (PreVoteReply(1, N2, N3, 1, True),)
    cluster.run_early_pre_votes()
    assert cluster.core("n2").is_leader


def test_early_campaign_fails_while_other_links_to_leader_are_up() -> None:
    """Thesis 4.2.3: voters in contact with the leader ignore candidates."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.core("n3").report_link_down(N1)
    cluster.cut = {(N1, N3), (N3, N1)}
    cluster.run_early_pre_votes()
    assert cluster.core("n3").role is Role.PRE_CANDIDATE
    assert (leader.is_leader, leader.term) == (True, 1)
    cluster.heal()
    cluster.core("n3").report_link_up(N1, same_incarnation=True)
    cluster.tick()
    assert (cluster.core("n3").role, cluster.core("n3").leader_id) == (Role.FOLLOWER, "n1")


def test_voter_grants_vote_immediately_after_link_to_leader_breaks() -> None:
    cluster = Cluster(3)
    cluster.elect("n1")
    core = cluster.core("n2")
    core.step(VoteRequest(2, N3, N2, 99, 1))
    assert core.term == 1
    core.report_link_down(N1)
    core.step(VoteRequest(2, N3, N2, 99, 1))
    assert take_ready(cluster, "n2").send_after_persist == (VoteReply(2, N2, N3, True),)
    assert core.take_early_campaign_ms() is None, "the vote is given, so it does not stand itself"


def test_granting_pre_vote_postpones_own_early_campaign() -> None:
    """This avoids a split vote."""
    cluster = cluster_after_leader_crash()
    core = cluster.core("n2")
    core.take_early_campaign_ms()
    core.step(PreVoteRequest(1, N3, N2, 99, 1))
    early_campaign_ms = core.take_early_campaign_ms()
    assert early_campaign_ms is not None
    assert EARLY_VOTE_JITTER_MS <= early_campaign_ms < 2 * EARLY_VOTE_JITTER_MS


def cross_pre_votes(cluster: Cluster) -> None:
    """Have every server start its election before it hears of the others."""
    for core in cluster.cores():
        if core.is_early_campaign_scheduled:
            core.campaign_early()
        else:
            core.campaign()
        cluster.work(core.id)
    cluster.settle()


@pytest.mark.parametrize("servers", [3, 5])
def test_crossing_pre_votes_elect_leader_in_one_term(servers: int) -> None:
    cluster = cluster_after_leader_crash(servers=servers)
    cross_pre_votes(cluster)
    assert (cluster.leader().id, cluster.leader().term) == ("n2", 2)


def test_preferred_rival_without_quorum_delays_election_by_one_attempt() -> None:
    cluster = cluster_after_leader_crash()
    cluster.should_drop = lambda message: isinstance(message, PreVoteReply) and message.to_id == N2
    cross_pre_votes(cluster)
    assert cluster.leaders() == []
    cross_pre_votes(cluster)
    assert (cluster.leader().id, cluster.leader().term) == ("n3", 2)


def test_split_early_vote_is_retried_without_election_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The candidates do not wait for the vote of the dead leader."""
    monkeypatch.setattr(limits, "PRE_VOTE_YIELDS_MAX", 0)
    cluster = cluster_after_leader_crash()
    cross_pre_votes(cluster)
    assert [cluster.core(id).term for id in ("n2", "n3")] == [2, 2]
    assert cluster.leaders() == []
    assert cluster.run_early_pre_votes() < 3 * EARLY_VOTE_JITTER_MS
    assert cluster.leader().term == 3


def test_server_with_newer_log_retries_early_campaign_when_peer_loses_leader() -> None:
    """The first attempt of n2 fails, because n3 is still in contact with the leader."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.tick()
    cluster.should_drop = lambda message: isinstance(message, AppendRequest) and message.to_id == N3
    cluster.commit("n1")
    assert leader.commit_index == 2
    cluster.crash("n1")
    cluster.core("n2").report_link_down(N1)
    cluster.run_early_pre_votes()
    assert cluster.core("n2").role is Role.PRE_CANDIDATE
    cluster.core("n3").report_link_down(N1)
    cluster.run_early_pre_votes()
    assert cluster.core("n2").is_leader


def test_early_campaigns_without_quorum_stop_after_limit() -> None:
    """The election timeout then takes over."""
    cluster = Cluster(5)
    cluster.elect("n1")
    cluster.tick()
    for id in ("n1", "n4", "n5"):
        cluster.crash(id)
        cluster.break_links(id)
    cluster.sent.clear()
    cluster.run_early_pre_votes()
    assert cluster.leaders() == []
    assert len(cluster.sent_messages(PreVoteRequest)) <= 2 * EARLY_VOTES_MAX * 4
    cluster.restart("n4")
    for id in ("n2", "n3"):
        cluster.core(id).report_link_up(cluster.core("n4").id, same_incarnation=False)
    cluster.tick(count=40)
    assert len(cluster.leaders()) == 1


def test_only_voter_that_loses_link_to_leader_campaigns_early() -> None:
    cluster = Cluster(3, learners=1)
    leader = cluster.elect("n1")
    cluster.core("n2").report_link_down(N3)
    cluster.core("n4").report_link_down(N1)
    leader.report_link_down(N2)
    assert [core.take_early_campaign_ms() for core in cluster.cores()] == [None] * 4
    for core in cluster.cores():
        core.campaign_early()
    assert [core.role.display_name for core in cluster.cores()] == [
        "leader",
        "follower",
        "follower",
        "learner",
    ]


@pytest.mark.parametrize("settings", [{"pre_vote": False}, {"lease": True}])
def test_early_campaign_is_off_without_pre_vote_or_with_lease(
    settings: dict[str, bool],
) -> None:
    """Without pre-vote it would raise the term needlessly, and with a lease it would violate the lease."""
    cluster = Cluster(3, **settings)
    cluster.elect("n1")
    cluster.core("n2").report_link_down(N1)
    assert cluster.core("n2").take_early_campaign_ms() is None


def test_heartbeat_from_new_leader_cancels_early_campaign() -> None:
    cluster = cluster_after_leader_crash()
    core = cluster.core("n2")
    core.step(Heartbeat(2, N3, N2, 0, 0, 0, 0))
    assert core.take_early_campaign_ms() is None
    core.campaign_early()
    assert (core.role, core.leader_id) == (Role.FOLLOWER, "n3")


# --- a leader's links -----------------------------------------------------------------------------


def test_leader_resends_entries_immediately_after_reconnect() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.tick()
    cluster.cut = {(N1, N2), (N2, N1)}
    cluster.commit("n1")
    leader.report_link_down(N2)
    cluster.settle()
    assert leader.progress[N2].state is PeerState.PROBE
    cluster.heal()
    leader.report_link_up(N2, same_incarnation=True)
    cluster.settle()
    assert leader.progress[N2].match_index == leader.last_index


def test_leader_resets_and_recovers_progress_when_peer_restarts() -> None:
    """The same restart may be reported twice."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.commit("n1")
    cluster.tick()
    commit_index = leader.commit_index
    for _ in range(2):
        leader.report_link_up(N2, same_incarnation=False)
        progress = leader.progress[N2]
        assert (progress.match_index, progress.next_index) == (0, leader.last_index + 1)
        assert leader.commit_index == commit_index
    cluster.settle()
    assert leader.progress[N2].match_index == leader.last_index
    assert leader.progress[N2].state is PeerState.REPLICATE
    leader.report_link_up(N2, same_incarnation=False)
    cluster.commit("n1")
    assert leader.progress[N2].match_index == Index(leader.last_index)
    leader.report_link_up(N1, same_incarnation=False)
    assert leader.is_leader, "its own incarnation is no news"


def test_cluster_commits_after_random_link_reports() -> None:
    rng = random.Random(5)
    cluster = Cluster(3)
    cluster.elect("n1")
    for _ in range(500):
        core = rng.choice(cluster.cores())
        peer = rng.choice([id for id in cluster.servers if id != core.id])
        if rng.random() < 0.5:
            core.report_link_down(peer)
        else:
            core.report_link_up(peer, rng.random() < 0.5)
        if rng.random() < 0.1:
            cluster.settle()
    for core in cluster.cores():
        for peer in cluster.servers:
            if peer != core.id:
                core.report_link_up(peer, same_incarnation=True)
    cluster.tick(count=60)
    cluster.commit(cluster.leader().id)
