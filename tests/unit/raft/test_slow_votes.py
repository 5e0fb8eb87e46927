"""Elections and timeouts when a voter's syncs take longer than an election timeout."""

import pytest

from resplock import limits
from resplock.raft.core import RaftCore
from resplock.raft.log_reports import LogReport
from resplock.raft.messages import Heartbeat, PreVoteReply, PreVoteRequest, VoteReply, VoteRequest
from resplock.raft.roles import Role
from resplock.types import NodeId
from tests.unit.raft.cluster import N1, N2, N3, Cluster

TIMEOUT = 10


def become_candidate(core: RaftCore) -> None:
    core.campaign()
    for voter in core.membership.voter_ids:
        core.step(PreVoteReply(core.term, voter, core.id, core.term, granted=True))
    assert core.role is Role.CANDIDATE


def ticks_until(core: RaftCore, role: Role) -> int:
    for ticks in range(10_000):
        if core.role is role:
            return ticks
        core.tick()
    raise AssertionError(f"{core.id} is still a {core.role.value}")


def timed_out_candidate(size: int = 3) -> RaftCore:
    core = Cluster(size).core("n1")
    become_candidate(core)
    ticks_until(core, Role.PRE_CANDIDATE)
    return core


# --- late votes -----------------------------------------------------------------------------------


def test_late_vote_wins_election_after_several_timeouts() -> None:
    core = timed_out_candidate()
    for _ in range(5 * TIMEOUT):
        core.tick()
    core.step(VoteReply(1, N2, N1, granted=True))
    assert (core.role, core.term) == (Role.LEADER, 1)


def test_late_votes_need_a_quorum_of_distinct_voters() -> None:
    core = timed_out_candidate(5)
    core.step(PreVoteReply(1, N3, N1, 1, granted=True))
    for voter, granted in ((N2, True), (N2, True), (NodeId("n4"), False), (NodeId("n9"), True)):
        core.step(VoteReply(1, voter, N1, granted))
    assert core.role is Role.PRE_CANDIDATE
    core.step(VoteReply(1, N3, N1, granted=True))
    assert core.is_leader


def test_late_vote_does_not_count_in_next_term() -> None:
    core = timed_out_candidate(5)
    core.step(VoteReply(1, N2, N1, granted=True))
    become_candidate(core)
    ticks_until(core, Role.PRE_CANDIDATE)
    core.step(VoteReply(2, N3, N1, granted=True))
    assert not core.is_leader


def test_former_leader_does_not_lead_same_term_again() -> None:
    core = timed_out_candidate()
    core.step(VoteReply(1, N2, N1, granted=True))
    core.step_down()
    core.campaign()
    core.step(VoteReply(1, N3, N1, granted=True))
    assert core.role is Role.PRE_CANDIDATE


def test_late_votes_are_forfeited_when_peer_reports_the_term() -> None:
    """The candidate may have been restored from an image that lacks an earlier vote in this term."""
    core = timed_out_candidate()
    core.on_log_report("u-n3", LogReport(1, 0, 0))
    core.step(VoteReply(1, N2, N1, granted=True))
    assert not core.is_leader


def test_candidate_withdraws_unsent_pre_vote_for_rival() -> None:
    """It would arrive two syncs later, count in the rival's next pre-vote, and split the vote."""
    core = Cluster(3).core("n2")
    core.campaign()
    core.step(PreVoteRequest(0, N3, N2, 0, 0))
    core.step(PreVoteReply(0, N3, N2, 0, granted=True))
    assert core.role is Role.CANDIDATE
    assert PreVoteReply not in map(type, core.ready().send_after_persist)


# --- backoff --------------------------------------------------------------------------------------


def test_each_failed_election_doubles_timeout_up_to_limit() -> None:
    core = Cluster(3).core("n1")
    for failures in range(limits.ELECTION_BACKOFFS_MAX + 3):
        become_candidate(core)
        shortest = TIMEOUT << min(failures, limits.ELECTION_BACKOFFS_MAX)
        assert shortest <= ticks_until(core, Role.PRE_CANDIDATE) < 2 * shortest
        assert core.election_timeout < 2 * TIMEOUT, "a pre-vote needs no sync"


def test_loser_of_repeated_split_votes_backs_off() -> None:
    core = Cluster(3).core("n1")
    for failures in range(4):
        become_candidate(core)
        for voter in (N2, N3):
            core.step(VoteReply(core.term, voter, N1, granted=False))
        assert core.role is Role.FOLLOWER
        assert TIMEOUT << failures <= core.election_timeout < 2 * TIMEOUT << failures


def test_split_early_elections_do_not_delay_regular_election() -> None:
    """Between distant sites, both followers of a crashed leader split every early election."""
    cluster = Cluster(3)
    cluster.elect("n1")
    core = cluster.core("n2")
    core.report_link_down(N1)
    for _ in range(limits.EARLY_VOTES_MAX):
        core.campaign_early()
        core.step(PreVoteReply(core.term, N3, N2, core.term, granted=True))
        assert core.role is Role.CANDIDATE
        core.step(VoteReply(core.term, N3, N2, granted=False))
    assert ticks_until(core, Role.PRE_CANDIDATE) < 2 * TIMEOUT


def test_voter_backs_off_once_per_term() -> None:
    core = Cluster(3).core("n1")
    for term in (1, 1, 1, 2, 2, 3):
        core.step(VoteRequest(term, N2, N1, 0, 0))
    assert 4 * TIMEOUT <= core.election_timeout < 8 * TIMEOUT


def test_vote_for_known_leaders_rival_does_not_back_off() -> None:
    core = Cluster(5).core("n1")
    for term in (1, 2, 3, 4):
        core.step(VoteRequest(term, "n3", "n1", last_index=0, last_term=0, transfer=False))
    core.become_follower(5, "n2")
    core.step(VoteRequest(5, "n3", "n1", last_index=0, last_term=0, transfer=False))
    assert (core.vote, core.leader_id) == ("n3", "n2")
    assert core.election_timeout < 2 * TIMEOUT


def test_backoff_ends_with_commit_and_never_delays_failure_detection() -> None:
    cluster = Cluster(3)
    core = cluster.core("n1")
    for term in (1, 2, 3):
        core.step(VoteRequest(term, N2, N1, 0, 0))
    core.step(Heartbeat(3, N2, N1, 0, 0, 0, 0))
    assert core.election_backoffs == 3
    assert core.election_timeout < 2 * TIMEOUT
    cluster.settle()
    cluster.elect("n2").announce_commit()
    cluster.settle()
    assert [each.election_backoffs for each in cluster.cores()] == [0, 0, 0]


# --- grace ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("grace", [0, 25])
def test_leader_waits_longer_for_slow_follower(grace: int) -> None:
    leader = Cluster(3).elect("n1")
    leader.grace_ticks = {N2: grace}
    assert ticks_until(leader, Role.FOLLOWER) == TIMEOUT + grace


@pytest.mark.parametrize(("slow_id", "grace"), [(N1, 25), (N3, 0)])
def test_follower_waits_longer_only_for_slow_leader(slow_id: NodeId, grace: int) -> None:
    cluster = Cluster(3)
    cluster.elect("n1")
    core = cluster.core("n2")
    core.grace_ticks, timeout = {slow_id: 25}, core.election_timeout
    assert ticks_until(core, Role.PRE_CANDIDATE) == timeout + grace


@pytest.mark.parametrize(("size", "grace", "waits"), [(4, 25, True), (4, 0, False), (3, 25, False)])
def test_loser_of_split_vote_waits_for_slow_voter(size: int, grace: int, waits: bool) -> None:
    cluster = Cluster(size)
    cluster.elect("n1")
    core = cluster.core("n2")
    core.grace_ticks = {NodeId(f"n{size}"): grace}
    core.report_link_down(N1)
    core.campaign_early()
    for voter in core.membership.voter_ids[2:]:
        core.step(PreVoteReply(core.term, voter, N2, core.term, granted=True))
    assert core.role is Role.CANDIDATE, "the first election is not delayed"
    core.step(VoteReply(core.term, N3, N2, granted=False))
    timeout = core.election_timeout
    core.campaign_early()
    assert ticks_until(core, Role.PRE_CANDIDATE) == (timeout + grace if waits else 0)


@pytest.mark.parametrize("size", [3, 5])
def test_candidate_waits_as_long_as_its_own_vote_took(size: int) -> None:
    core = Cluster(size).core("n1")
    core.vote_ticks = 80
    become_candidate(core)
    timeout = core.election_timeout
    assert ticks_until(core, Role.PRE_CANDIDATE) == timeout + 80


def test_slow_vote_does_not_delay_retry_of_lost_election() -> None:
    core = Cluster(3).core("n1")
    core.vote_ticks = 80
    become_candidate(core)
    for voter in (N2, N3):
        core.step(VoteReply(core.term, voter, N1, granted=False))
    assert ticks_until(core, Role.PRE_CANDIDATE) < 2 * TIMEOUT


@pytest.mark.parametrize(("slow_id", "fast_id"), [(N2, N3), (N3, N2)])
def test_transfer_prefers_fast_disk(slow_id: NodeId, fast_id: NodeId) -> None:
    leader = Cluster(3).elect("n1")
    leader.grace_ticks = {slow_id: 25}
    assert leader.transfer(None) is None
    assert leader.transferee == fast_id


def test_leader_accepts_no_proposal_while_slow_transferee_persists_its_vote() -> None:
    """A new entry would make the transferee lose its election, after it has deposed the leader."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    leader.grace_ticks = {N2: 25}
    assert leader.transfer(N2) is None
    cluster.isolate("n2")
    cluster.tick("n1", count=TIMEOUT + 49)
    assert leader.is_transferring
    cluster.tick("n1")
    assert leader.is_leader
    assert not leader.is_transferring
