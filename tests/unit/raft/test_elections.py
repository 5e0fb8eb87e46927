"""Elections. Section numbers refer to the Raft paper (extended version), unless marked as the thesis."""

import random

import pytest

from resplock.errors import ConfigError
from resplock.raft.config import RaftConfig
from resplock.raft.core import RaftCore
from resplock.raft.entries import HardState, noop
from resplock.raft.messages import (
    TERM_JUMP_MAX,
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    Message,
    PreVoteReply,
    PreVoteRequest,
    VoteReply,
    VoteRequest,
)
from resplock.raft.roles import LEGAL_TRANSITIONS, Role
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.unit.raft.cluster import N1, N2, N3, N4, Cluster, take_ready
from tests.unit.raft.memory import MemoryLog

# --- campaigning ----------------------------------------------------------------------------------


def test_server_starts_as_follower_with_persisted_term_and_vote() -> None:
    """Section 5.2: servers start up as followers; figure 2: term and vote are durable."""
    disk = MemoryLog(Cluster(3).bootstrap)
    disk.hard_state = HardState(7, "n3")
    core = RaftCore(RaftConfig(N1), disk, random.Random(1))
    assert (core.role, core.term, core.vote, core.leader_id) == (Role.FOLLOWER, 7, "n3", None)
    assert not core.has_ready()


def test_election_timeout_starts_campaign_with_vote_requests_to_all_voters() -> None:
    """Section 5.2: it increments its term, votes for itself, and asks the others in parallel."""
    cluster = Cluster(3, pre_vote=False)
    core = cluster.core("n1")
    for _ in range(core.election_timeout):
        assert core.role is Role.FOLLOWER
        core.tick()
    assert (core.role, core.term, core.vote) == (Role.CANDIDATE, 1, "n1")
    ready = take_ready(cluster, "n1")
    assert ready.hard_state == HardState(1, "n1")
    assert ready.send_now == ()
    assert ready.send_after_persist == (
        VoteRequest(1, N1, N2, 0, 0, voter_uuid="u-n2"),
        VoteRequest(1, N1, N3, 0, 0, voter_uuid="u-n3"),
    )


def test_election_timeout_is_randomized_between_one_and_two_base_timeouts() -> None:
    """Section 5.2 and thesis 3.4: randomized timeouts prevent split votes."""
    core = Cluster(3, election_ticks=10).core("n1")
    drawn = set()
    for _ in range(300):
        core.restart_election_timer()
        drawn.add(core.election_timeout)
    assert drawn == set(range(10, 20))


def test_only_heartbeat_or_granted_vote_resets_election_timer() -> None:
    """Thesis 3.4: a rejected vote request does not reset it, even with a higher term."""
    core = Cluster(3).core("n1")
    core.step(Heartbeat(1, N2, N1, 0, 0, 0, 0))
    core.tick()
    core.step(Heartbeat(1, N2, N1, 0, 0, 0, 0))
    assert core.election_elapsed == 0

    core = Cluster(3).core("n1")
    core.append(noop(Term(0), Index(1), TimestampMs(0)))
    core.tick()
    core.step(VoteRequest(3, N2, N1, 0, 0))  # its log is too short
    assert (core.term, core.vote, core.election_elapsed) == (3, "", 1)
    core.step(VoteRequest(3, N3, N1, 5, 1))
    assert (core.vote, core.election_elapsed) == ("n3", 0)


def test_candidate_wins_only_with_majority() -> None:
    """Section 5.2."""
    core = Cluster(5, pre_vote=False).core("n1")
    core.campaign()
    core.step(VoteReply(1, N2, N1, True))
    core.step(VoteReply(1, N2, N1, True))  # duplicated by the network
    assert core.role is Role.CANDIDATE
    core.step(VoteReply(1, N3, N1, True))
    assert core.role is Role.LEADER
    assert core.leader_id == "n1"


def test_candidate_rejected_by_majority_becomes_follower() -> None:
    """Section 5.2."""
    core = Cluster(3, pre_vote=False).core("n1")
    core.campaign()
    core.step(VoteReply(1, N2, N1, False))
    assert core.role is Role.CANDIDATE
    core.step(VoteReply(1, N3, N1, False))
    assert (core.role, core.term) == (Role.FOLLOWER, 1)


def test_votes_from_non_voters_do_not_count() -> None:
    """Thesis 4.1: the candidate's configuration determines whose votes count."""
    core = Cluster(3, learners=1, pre_vote=False).core("n1")
    core.campaign()
    for stranger in (N4, NodeId("n9")):
        core.step(VoteReply(1, stranger, N1, True))
    assert core.role is Role.CANDIDATE


def test_candidate_yields_to_leader_of_same_term() -> None:
    """Section 5.2."""
    for message in (AppendRequest(1, N2, N1, 0, 0, 0, 0, ()), Heartbeat(1, N2, N1, 0, 0, 0, 0)):
        core = Cluster(3, pre_vote=False).core("n1")
        core.campaign()
        core.step(message)
        assert (core.role, core.term, core.leader_id) == (Role.FOLLOWER, 1, "n2")


def test_split_vote_is_resolved_in_later_term() -> None:
    """Section 5.2: each candidate times out and starts a new election."""
    cluster = Cluster(2, pre_vote=False)
    cluster.core("n1").campaign()
    cluster.core("n2").campaign()
    cluster.settle()
    assert cluster.leaders() == []
    cluster.tick(count=40)
    assert len(cluster.leaders()) == 1
    assert cluster.leader().term > 1


def test_new_leader_commits_noop_entry() -> None:
    """Sections 5.2 and 8."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    assert cluster.shape("n1") == [(1, 1, 1)]
    assert leader.commit_index == 1
    assert {core.leader_id for core in cluster.cores()} == {"n1"}


def test_sole_voter_wins_campaign_immediately() -> None:
    """It needs no message and no tick, but commits nothing before its own sync."""
    core = Cluster(1).core("n1")
    core.campaign()
    assert (core.role, core.term, core.commit_index) == (Role.LEADER, 1, 0)
    core.campaign()
    assert core.term == 1


def test_heartbeats_prevent_elections() -> None:
    """Section 5.2."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.tick(count=100)
    assert [core.term for core in cluster.cores()] == [1, 1, 1]


# --- voting --------------------------------------------------------------------------------------


def test_voter_grants_one_vote_per_term_to_first_candidate() -> None:
    """Section 5.2."""
    cluster = Cluster(3)
    core = cluster.core("n1")
    for candidate in (N2, N3, N2):
        core.step(VoteRequest(1, candidate, N1, 0, 0))
    ready = take_ready(cluster, "n1")
    assert ready.hard_state == HardState(1, "n2")
    assert ready.send_after_persist == (
        VoteReply(1, N1, N2, True),
        VoteReply(1, N1, N3, False),
        VoteReply(1, N1, N2, True),  # granted again, in case the reply was lost
    )


def test_vote_survives_restart() -> None:
    """Section 5.2 and figure 2: otherwise there could be two leaders in a term."""
    cluster = Cluster(3)
    cluster.core("n1").step(VoteRequest(1, N2, N1, 0, 0))
    cluster.work("n1")
    cluster.crash("n1")
    cluster.restart("n1")
    cluster.core("n1").step(VoteRequest(1, N3, N1, 0, 0))
    assert take_ready(cluster, "n1").send_after_persist == (VoteReply(1, N1, N3, False),)


@pytest.mark.parametrize(
    ("last_term", "last_index", "granted"),
    [(2, 5, True), (2, 6, True), (3, 1, True), (2, 4, False), (1, 9, False), (0, 0, False)],
)
def test_vote_is_granted_only_to_up_to_date_log(
    last_term: int, last_index: int, granted: bool
) -> None:
    """Section 5.4.1: the higher last term wins; with equal terms, the longer log wins."""
    for asks, reply in (
        (VoteRequest(3, N2, N1, last_index, last_term), VoteReply(3, N1, N2, granted)),
        (PreVoteRequest(2, N2, N1, last_index, last_term), PreVoteReply(2, N1, N2, 2, granted)),
    ):
        cluster = Cluster(3)
        disk = cluster.disk("n1")
        disk.hard_state = HardState(2)
        disk.kept = [noop(Term(2), Index(index), TimestampMs(0)) for index in range(1, 6)]
        cluster.crash("n1")
        cluster.restart("n1")
        cluster.core("n1").step(asks)
        assert take_ready(cluster, "n1").send_after_persist == (reply,)


@pytest.mark.parametrize(
    "message",
    [
        AppendRequest(5, N2, N1, 0, 0, 0, 0, ()),
        AppendReply(5, N2, N1, True, 0),
        Heartbeat(5, N2, N1, 0, 0, 0, 0),
        HeartbeatReply(5, N2, N1, 0, 0),
        VoteRequest(5, N2, N1, 0, 0, transfer=True),
        VoteReply(5, N2, N1, False),
        PreVoteReply(5, N2, N1, 1, False),
    ],
)
@pytest.mark.parametrize("role", [Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER])
def test_higher_term_converts_every_role_to_follower(role: Role, message: Message) -> None:
    """Section 5.1."""
    cluster = Cluster(3, pre_vote=role is not Role.CANDIDATE)
    core = cluster.elect("n1") if role is Role.LEADER else cluster.core("n1")
    if role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
        core.campaign()
    assert core.role is role
    core.step(message)
    assert (core.role, core.term) == (Role.FOLLOWER, 5)


@pytest.mark.parametrize(
    ("message", "reply"),
    [
        (AppendRequest(2, N2, N1, 4, 1, 0, 0, ()), AppendReply(5, N1, N2, False, 0, 4)),
        (Heartbeat(2, N2, N1, 0, 0, 0, 9), HeartbeatReply(5, N1, N2, 0, 0)),
        (VoteRequest(2, N2, N1, 9, 4), VoteReply(5, N1, N2, False)),
        (PreVoteRequest(2, N2, N1, 9, 4), PreVoteReply(5, N1, N2, 2, False)),
        (AppendReply(2, N2, N1, True, 1), None),
        (HeartbeatReply(2, N2, N1, 1, 1), None),
        (VoteReply(2, N2, N1, True), None),
    ],
)
def test_request_with_stale_term_is_rejected_with_current_term(
    message: Message, reply: Message | None
) -> None:
    """Section 5.1. Replies with a stale term are dropped."""
    cluster = Cluster(3)
    cluster.disk("n1").hard_state = HardState(5)
    cluster.crash("n1")
    cluster.restart("n1")
    core = cluster.core("n1")
    core.step(message)
    assert (core.role, core.term, core.leader_id) == (Role.FOLLOWER, 5, None)
    assert core.to_send_after_persist == ([reply] if reply else [])


def test_misaddressed_message_or_excessive_term_jump_is_ignored() -> None:
    """The causes are a reassigned address, a link back to the same server, and a corrupt term."""
    core = Cluster(3).core("n1")
    core.step(Heartbeat(5, N2, N3, 0, 0, 0, 0))
    core.step(Heartbeat(5, N1, N1, 0, 0, 0, 0))
    core.step(Heartbeat(TERM_JUMP_MAX + 1, N2, N1, 0, 0, 0, 0))
    core.step(PreVoteRequest(TERM_JUMP_MAX + 1, N2, N1, 0, 0))
    assert core.term == 0
    assert not core.has_ready()
    core.step(Heartbeat(TERM_JUMP_MAX, N2, N1, 0, 0, 0, 0))
    assert core.term == TERM_JUMP_MAX


# --- disruption: pre-vote and check-quorum --------------------------------------------------------


def test_voter_in_contact_with_leader_ignores_candidates() -> None:
    """Thesis 4.2.3: until the minimum election timeout has passed since the last contact."""
    cluster = Cluster(3, election_ticks=10)
    cluster.elect("n1")
    for id in ("n1", "n2"):
        core = cluster.core(id)
        core.step(VoteRequest(9, N3, NodeId(id), 99, 9))
        core.step(PreVoteRequest(9, N3, NodeId(id), 99, 9))
        assert (core.term, core.has_ready()) == (1, False)
    follower = cluster.core("n2")
    follower.election_timeout = 99
    for _ in range(10):
        follower.tick()
    follower.step(VoteRequest(9, N3, N2, 99, 9))
    assert (follower.term, follower.vote) == (9, "n3")


def test_transfer_vote_request_is_granted_despite_live_leader() -> None:
    """Thesis 4.2.3 and 3.10."""
    cluster = Cluster(3)
    cluster.elect("n1")
    follower = cluster.core("n2")
    follower.step(VoteRequest(2, N3, N2, 99, 9, transfer=True))
    assert (follower.term, follower.vote) == (2, "n3")


def test_pre_vote_changes_no_term_or_vote() -> None:
    """Thesis 9.6: neither the voter's nor the candidate's."""
    cluster = Cluster(3)
    candidate, voter = cluster.core("n1"), cluster.core("n2")
    candidate.campaign()
    assert (candidate.role, candidate.term, candidate.vote) == (Role.PRE_CANDIDATE, 0, "")
    voter.step(PreVoteRequest(0, N1, N2, 0, 0))
    voter.step(PreVoteRequest(0, N3, N2, 0, 0))
    ready = take_ready(cluster, "n2")
    assert ready.hard_state is None
    assert [reply.granted for reply in ready.send_after_persist] == [True, True]
    assert (voter.term, voter.vote) == (0, "")


def test_pre_candidate_becomes_candidate_after_majority_grants() -> None:
    """Thesis 9.6."""
    core = Cluster(3).core("n1")
    core.campaign()
    core.step(PreVoteReply(0, N2, N1, 7, True))  # a reply to a request of another term
    assert core.role is Role.PRE_CANDIDATE
    core.step(PreVoteReply(0, N2, N1, 0, True))
    assert (core.role, core.term) == (Role.CANDIDATE, 1)


def test_rejected_pre_candidate_becomes_follower_and_adopts_higher_term() -> None:
    """Thesis 9.6, and section 5.1 for the higher term in the rejection."""
    core = Cluster(3).core("n1")
    core.campaign()
    core.step(PreVoteReply(0, N2, N1, 0, False))
    core.step(PreVoteReply(0, N3, N1, 0, False))
    assert core.role is Role.FOLLOWER
    core.campaign()
    core.step(PreVoteReply(4, N2, N1, 0, False))
    assert (core.role, core.term) == (Role.FOLLOWER, 4)


def test_pre_candidate_counts_grants_from_voters_with_lower_term() -> None:
    cluster = Cluster(3)
    cluster.disk("n1").hard_state = HardState(5)
    cluster.crash("n1")
    cluster.restart("n1")
    core = cluster.elect("n1")
    assert core.term == 6


def test_pre_candidate_stops_campaigning_after_voting_for_another_server() -> None:
    """Otherwise it would split the vote in the next term."""
    core = Cluster(3).core("n1")
    core.campaign()
    core.step(VoteRequest(1, N2, N1, 0, 0))
    assert (core.role, core.vote) == (Role.FOLLOWER, "n2")
    core.step(PreVoteReply(1, N3, N1, 0, True))
    assert core.term == 1


def test_partitioned_server_rejoins_without_election() -> None:
    """Thesis 9.6: pre-vote keeps its term from growing."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.isolate("n3")
    cluster.tick(count=100)
    assert cluster.core("n3").term == 1
    cluster.heal()
    cluster.tick(count=5)
    assert [core.term for core in cluster.cores()] == [1, 1, 1]
    assert cluster.core("n3").leader_id == "n1"


def test_server_with_higher_term_rejoins_by_deposing_leader() -> None:
    """Section 5.1: it replies with its higher term, so the leader steps down.

    Otherwise it and the voters that are in contact with the leader would ignore each other forever.
    """
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.crash("n3")
    cluster.disk("n3").hard_state = HardState(8)
    cluster.restart("n3")
    cluster.tick(count=60)
    assert len({(core.term, core.leader_id) for core in cluster.cores()}) == 1
    assert cluster.leader().term > 8


def test_leader_steps_down_after_losing_quorum() -> None:
    """Thesis 6.2: after an election timeout, so that its clients can go elsewhere."""
    cluster = Cluster(3, election_ticks=10)
    leader = cluster.elect("n1")
    cluster.isolate("n2")
    cluster.tick(count=30)
    assert leader.is_leader, "one follower is enough"
    cluster.isolate("n1")
    for _ in range(9):
        leader.tick()
        cluster.work("n1")
        assert leader.is_leader
    leader.tick()
    assert (leader.role, leader.term, leader.leader_id) == (Role.FOLLOWER, 1, None)


def test_leader_waits_in_silence_for_followers_that_may_be_syncing() -> None:
    """Their disks may have slowed down. If they are cut off instead, heartbeats would delay an election."""
    cluster = Cluster(3, election_ticks=10)
    leader = cluster.elect("n1")
    cluster.isolate("n1")
    cluster.propose("n1")
    cluster.tick("n1", count=10)
    heartbeats = len(cluster.sent_messages(Heartbeat))
    cluster.tick("n1", count=19)
    assert leader.is_leader
    assert len(cluster.sent_messages(Heartbeat)) == heartbeats > 0
    cluster.tick("n1")
    assert not leader.is_leader


def test_without_check_quorum_isolated_leader_stays_and_voters_still_vote() -> None:
    """Voters may ignore candidates only if a leader without a quorum steps down."""
    cluster = Cluster(3, check_quorum=False)
    leader = cluster.elect("n1")
    cluster.isolate("n1")
    for _ in range(50):
        leader.tick()
    assert leader.is_leader
    cluster.core("n2").step(VoteRequest(2, N3, N2, 99, 9))
    assert cluster.core("n2").vote == "n3"


def test_step_down_converts_leader_to_follower() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    leader.step_down()
    assert (leader.role, leader.term, leader.leader_id) == (Role.FOLLOWER, 1, None)
    leader.step_down()
    assert cluster.propose("n1") is None


# --- servers that may not campaign ----------------------------------------------------------------


def test_learner_never_campaigns_but_grants_votes() -> None:
    """Thesis 4.1 and 4.2.1: a newer configuration may have made it a voter."""
    cluster = Cluster(3, learners=1)
    learner = cluster.core("n4")
    assert learner.role is Role.LEARNER
    learner.campaign()
    for _ in range(50):
        learner.tick()
    assert (learner.role, learner.term) == (Role.LEARNER, 0)
    take_ready(cluster, "n4")
    learner.step(VoteRequest(1, N2, N4, 0, 0))
    assert take_ready(cluster, "n4").send_after_persist == (VoteReply(1, N4, N2, True),)
    assert learner.role is Role.LEARNER


def test_server_with_lost_entries_cannot_vote_or_campaign_until_caught_up() -> None:
    """Pitfall 26: its log ends before its ack watermark, and the missing entries may be committed."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.commit("n1")
    cluster.commit("n1")
    cluster.crash("n3")
    cluster.disk("n3").cut(Index(3))
    cluster.restart("n3", ack_watermark=(Term(1), Index(3)))
    damaged = cluster.core("n3")
    damaged.step(VoteRequest(5, N2, N3, 99, 4))
    damaged.step(PreVoteRequest(5, N2, N3, 99, 4))
    assert [reply.granted for reply in take_ready(cluster, "n3").send_after_persist] == [
        False,
        False,
    ]
    damaged.campaign()
    assert damaged.role is Role.FOLLOWER

    cluster.core("n1").report_link_up(N3, same_incarnation=False)
    cluster.tick(count=60)
    assert damaged.last_index >= 3
    damaged.step(VoteRequest(damaged.term + 1, N2, N3, 99, 99, transfer=True))
    assert damaged.vote == "n2"


# --- roles, settings -----------------------------------------------------------------------------


def test_set_role_allows_only_legal_transitions() -> None:
    """Figure 4, extended with pre-candidates and learners."""
    for old in Role:
        for new in Role:
            core = Cluster(3).core("n1")
            core.role = old
            if new is old or new in LEGAL_TRANSITIONS[old]:
                core.set_role(new)
            else:
                with pytest.raises(AssertionError, match="from"):
                    core.set_role(new)
    assert [role.display_name for role in Role] == [
        "follower",
        "candidate",
        "candidate",
        "leader",
        "learner",
    ]


@pytest.mark.parametrize(("election", "heartbeat"), [(10, 0), (10, 10), (1, 1)])
def test_config_rejects_invalid_heartbeat_ticks_and_node_id(election: int, heartbeat: int) -> None:
    with pytest.raises(ConfigError, match="heartbeat_ticks"):
        RaftConfig(N1, election_ticks=election, heartbeat_ticks=heartbeat)
    with pytest.raises(ConfigError, match="node ID"):
        RaftConfig(NodeId(""))


# --- the replicated clock ------------------------------------------------------------------------


def test_follower_tracks_replicated_clock_of_latest_leader() -> None:
    """Within a term the clock only advances. A new term's clock replaces it, even if it is behind."""
    core = Cluster(3).core("n1")
    heard = []
    for term, clock_ms in ((1, 500), (1, 700), (1, 600), (2, 300), (2, 350)):
        core.step(Heartbeat(term, N2, N1, 0, 0, clock_ms, 0))
        heard.append((core.leader_clock_term, core.leader_clock_ms))
    assert heard == [(1, 500), (1, 700), (1, 700), (2, 300), (2, 350)]
    core.step(AppendRequest(2, N2, N1, 0, 0, 0, 400, ()))
    assert core.leader_clock_ms == 400


def test_new_leader_resumes_clock_from_last_heartbeat_or_last_entry() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    assert leader.clock_ms == 0
    leader.clock_ms = TimestampMs(1000)
    cluster.commit("n1")
    leader.clock_ms = TimestampMs(1500)
    cluster.tick()
    assert {core.leader_clock_ms for core in cluster.cores() if not core.is_leader} == {1500}
    heard = cluster.elect("n2")
    assert heard.clock_ms == 1500
    assert heard.log.last_timestamp_ms == 1500

    cluster.crash("n3")
    cluster.restart("n3")
    stamped = cluster.elect("n3")
    assert stamped.clock_ms == 1500, "from its log, after a restart"


def test_former_leader_keeps_own_clock_until_it_hears_new_leader() -> None:
    leader = Cluster(3).elect("n1")
    leader.clock_ms = TimestampMs(900)
    leader.step(Heartbeat(1 + leader.term, N2, N1, 0, 0, 200, 0))
    assert (leader.leader_clock_term, leader.leader_clock_ms) == (2, 200)
    leader = Cluster(3).elect("n1")
    leader.clock_ms = TimestampMs(900)
    leader.step_down()
    assert (leader.leader_clock_term, leader.leader_clock_ms) == (1, 900)
