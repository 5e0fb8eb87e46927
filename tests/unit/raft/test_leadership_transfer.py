"""Leadership transfer (thesis 3.10)."""

import pytest

from resplock.raft.configurations import ChangeRejection, with_learner, without_member
from resplock.raft.entries import Entry, Member
from resplock.raft.leadership_transfer import TransferRejection
from resplock.raft.messages import AppendRequest, PreVoteRequest, TimeoutNow, VoteRequest
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, TimestampMs
from tests.unit.raft.cluster import N1, N2, N3, N4, Cluster, propose_change


def test_transfer_to_up_to_date_follower_skips_pre_vote() -> None:
    """Thesis 3.10: the target campaigns immediately, and voters do not ignore it."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.commit("n1")
    cluster.tick()
    cluster.sent.clear()
    assert leader.transfer(N2) is None
    assert leader.is_transferring
    assert leader.ready().send_now == (TimeoutNow(1, N1, N2),)
    leader.advance()
    cluster.core("n2").step(TimeoutNow(1, N1, N2))
    cluster.settle()
    assert cluster.core("n2").is_leader
    assert (leader.role, leader.term, leader.is_transferring) == (Role.FOLLOWER, 2, False)
    assert all(request.transfer for request in cluster.sent_messages(VoteRequest, "n2"))
    assert cluster.sent_messages(PreVoteRequest) == []


def test_transfer_waits_for_lagging_target_to_catch_up() -> None:
    """Thesis 3.10, steps 1 and 2: no more proposals, then replication to the end of the log."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.tick()
    cluster.should_drop = lambda message: isinstance(message, AppendRequest) and message.to_id == N2
    cluster.commit("n1")
    assert leader.transfer(N2) is None
    cluster.settle()
    assert cluster.sent_messages(TimeoutNow) == []
    cluster.should_drop = lambda _: False
    cluster.tick(count=3)
    assert cluster.leader().id == "n2"
    assert cluster.core("n2").log.entry_at(Index(2)) in cluster.servers[N2].applied


def test_leader_rejects_proposals_during_transfer() -> None:
    """Thesis 3.10, step 1: otherwise the target might never catch up."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.commit("n1")
    end = leader.last_index
    assert leader.transfer(N2) is None
    assert cluster.propose("n1") is None
    assert leader.propose_clock(TimestampMs(9)) is None
    change_now = without_member(leader.configuration, N3)
    assert leader.propose_configuration(change_now) is ChangeRejection.TRANSFERRING
    assert (leader.last_index, leader.is_busy, leader.is_transferring) == (end, False, True)


def test_failed_transfer_is_aborted_after_election_timeout() -> None:
    """Pitfall 13; thesis 3.10: the leader then accepts proposals again."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.tick()
    cluster.should_drop = lambda message: isinstance(message, TimeoutNow)
    assert leader.transfer(N2) is None
    cluster.tick(count=9)
    assert leader.is_transferring
    assert len(cluster.sent_messages(TimeoutNow)) == 10, (
        "asked again at each tick: messages may be lost"
    )
    cluster.tick()
    assert (leader.is_leader, leader.is_transferring, leader.term) == (True, False, 1)
    cluster.commit("n1")
    cluster.should_drop = lambda _: False
    assert leader.transfer(N2) is None
    cluster.settle()
    assert cluster.leader().id == "n2"


def test_transfer_without_target_picks_most_up_to_date_reachable_voter() -> None:
    cluster = Cluster(5)
    leader = cluster.elect("n1")
    cluster.tick()
    cluster.should_drop = lambda message: message.to_id in (N2, N3)
    cluster.commit("n1")
    leader.report_link_down(N4)
    assert leader.transfer(None) is None
    assert leader.transferee == "n5"
    assert leader.transfer(None) is None, "under way"


def test_transfer_to_ineligible_target_is_rejected_immediately() -> None:
    """A transfer that cannot succeed would block writes for an election timeout."""
    cluster = Cluster(3, learners=1)
    leader = cluster.elect("n1")
    assert cluster.core("n2").transfer(N1) is TransferRejection.NOT_LEADER
    assert leader.transfer(N4) is TransferRejection.NOT_A_VOTER
    assert leader.transfer(NodeId("n9")) is TransferRejection.NOT_A_VOTER
    assert leader.transfer(N1) is None
    assert not leader.is_transferring, "it leads already"
    leader.report_link_down(N2)
    assert leader.transfer(N2) is TransferRejection.UNREACHABLE
    leader.report_link_down(N3)
    assert leader.transfer(None) is TransferRejection.NO_REACHABLE_VOTER
    leader.report_link_up(N2, same_incarnation=True)
    leader.progress[N2].await_snapshot()
    assert leader.transfer(N2) is TransferRejection.NOT_CAUGHT_UP
    leader.report_link_up(N3, same_incarnation=True)
    assert leader.transfer(N3) is None
    assert leader.transfer(N2) is TransferRejection.IN_PROGRESS


def test_sole_voter_rejects_transfer() -> None:
    cluster = Cluster(1)
    assert cluster.elect("n1").transfer(None) is TransferRejection.NO_REACHABLE_VOTER


@pytest.mark.parametrize(
    ("message", "why"),
    [
        (TimeoutNow(1, N3, N2), "not its leader"),
        (TimeoutNow(0, N1, N2), "an earlier term"),
        (TimeoutNow(2, N3, N2), "a later term, whose leader it has not heard"),
    ],
)
def test_timeout_now_is_ignored_unless_from_current_leader(message: TimeoutNow, why: str) -> None:
    """Section 5.1. Only the leader knows that the target has its whole log."""
    cluster = Cluster(3)
    cluster.elect("n1")
    core = cluster.core("n2")
    core.step(message)
    assert core.role is Role.FOLLOWER, why
    assert core.vote in ("", "n1"), why


def test_learner_and_server_with_stale_log_ignore_timeout_now() -> None:
    """Thesis 4.2.1, and pitfall 26."""
    cluster = Cluster(3, learners=1)
    cluster.elect("n1")
    cluster.core("n4").step(TimeoutNow(1, N1, N4))
    assert cluster.core("n4").role is Role.LEARNER
    cluster.core("n3").has_stale_log = True
    cluster.core("n3").step(TimeoutNow(1, N1, N3))
    assert cluster.core("n3").role is Role.FOLLOWER


def test_leader_that_removes_itself_transfers_leadership() -> None:
    """Thesis 4.2.2 and 3.10: the others need not wait for an election timeout."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    propose_change(cluster, "n1", without_member(leader.configuration, N1))
    cluster.settle()
    assert cluster.leader().id in ("n2", "n3")
    assert leader.role is Role.LEARNER
    assert isinstance(cluster.propose(cluster.leader().id), Entry)


def test_uncommitted_configuration_survives_transfer() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.add_server("n4")
    propose_change(cluster, "n1", with_learner(leader.configuration, Member(N4, "u-n4")))
    assert leader.transfer(N3) is None
    cluster.settle()
    assert cluster.core("n3").is_leader
    assert cluster.core("n3").configuration.learners == (Member(N4, "u-n4"),)
