"""Membership changes (thesis chapter 4)."""

import random

import pytest

from resplock.limits import BATCH_COMMANDS_MAX, TOMBSTONES_MAX
from resplock.raft import configurations
from resplock.raft.config import RaftConfig
from resplock.raft.configurations import (
    ChangeRejection,
    with_addresses,
    with_learner,
    with_replacement,
    with_voter,
    without_member,
)
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Member, SnapshotMeta, config
from resplock.raft.membership import Membership, read_membership
from resplock.raft.messages import AppendRequest, Heartbeat, PreVoteReply, PreVoteRequest
from resplock.raft.roles import Role
from resplock.raft.skips import SkipTracker
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.unit.raft.cluster import N1, N2, N3, N4, Cluster, propose_change
from tests.unit.raft.memory import MemoryLog


def member(id: str) -> Member:
    return Member(NodeId(id), f"u-{id}")


def voters(*names: str) -> Configuration:
    return Configuration(tuple(member(name) for name in names))


# --- applying a change ----------------------------------------------------------------------------


def test_server_joins_as_learner_and_is_promoted_after_catching_up() -> None:
    """Thesis 4.2.1: a server with an empty log must not delay commits."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    for _ in range(5):
        cluster.commit("n1")
    cluster.add_server("n4")
    newcomer = cluster.core("n4")
    assert (newcomer.role, newcomer.configuration) == (Role.LEARNER, Configuration())
    propose_change(cluster, "n1", with_learner(leader.configuration, member("n4")))
    assert leader.propose_configuration(with_voter(leader.configuration, N4)) is not None
    cluster.settle()
    cluster.tick()
    assert (newcomer.role, newcomer.applied_index) == (Role.LEARNER, leader.commit_index)
    assert leader.membership.quorum == 2

    propose_change(cluster, "n1", with_voter(leader.configuration, N4))
    assert leader.membership.quorum == 3
    cluster.settle()
    cluster.tick()
    assert newcomer.role is Role.FOLLOWER
    assert cluster.elect("n4").is_leader


def test_configuration_takes_effect_on_append_before_commit() -> None:
    """Thesis 4.1."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    new = without_member(leader.configuration, N3)
    cluster.partition(["n1", "n2"])
    cluster.should_drop = lambda message: message.from_id == N2
    propose_change(cluster, "n1", new)
    assert leader.configuration == new
    assert list(leader.progress) == ["n2"]
    cluster.settle()
    assert cluster.core("n2").configuration == new
    assert leader.commit_index < leader.last_index


def test_truncated_configuration_is_reverted() -> None:
    """Thesis 4.1, and pitfall 15."""
    cluster = Cluster(3, learners=1)
    old = cluster.elect("n1")
    before = old.configuration
    cluster.partition(["n1", "n4"])
    propose_change(cluster, "n1", without_member(before, N4))
    cluster.work("n1")
    assert old.configuration != before
    cluster.elect("n2")
    cluster.commit("n2")
    cluster.heal()
    cluster.tick(count=3)
    assert old.configuration == before
    assert old.role is Role.FOLLOWER
    assert cluster.core("n4").applied_index == cluster.core("n2").commit_index


def test_restart_restores_configuration_history_from_log() -> None:
    """The older configuration is needed in case the newest is truncated."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.tick()
    propose_change(cluster, "n1", without_member(leader.configuration, N3))
    cluster.settle()
    now = leader.configuration
    cluster.crash("n2")
    cluster.restart("n2")
    assert cluster.core("n2").configuration == now
    assert [index for index, _ in cluster.core("n2").membership.history] == [0, 2]


def test_bootstrap_configuration_is_ignored_if_disk_has_one() -> None:
    """Pitfall 18."""
    disk = MemoryLog()
    core = RaftCore(RaftConfig(N1), disk, random.Random(1), configuration=voters("n1", "n2"))
    assert core.configuration == voters("n1", "n2")
    disk.kept.append(config(Term(1), Index(1), TimestampMs(0), voters("n1", "n2", "n3")))
    core = RaftCore(RaftConfig(N1), disk, random.Random(1), configuration=voters("n1"))
    assert core.configuration == voters("n1", "n2", "n3")
    disk = MemoryLog(voters("n1", "n2", "n3"))
    core = RaftCore(RaftConfig(N1), disk, random.Random(1), configuration=voters("n1"))
    assert core.configuration == voters("n1", "n2", "n3")


# --- removal -------------------------------------------------------------------------------------


def test_leader_steps_down_once_its_removal_is_committed() -> None:
    """Thesis 4.2.2: until then it leads, but does not count itself toward the quorum."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    propose_change(cluster, "n1", without_member(leader.configuration, N1))
    assert (leader.is_leader, leader.is_voter) == (True, False)
    cluster.partition(["n1", "n2"])
    cluster.settle()
    assert leader.is_leader, "n2 alone is no majority of n2 and n3"
    cluster.heal()
    cluster.tick(count=2)
    assert (leader.role, leader.leader_id) == (Role.LEARNER, None)
    cluster.tick("n2", "n3", count=40)
    assert cluster.leader().id in ("n2", "n3")
    assert cluster.leader().commit_index > 2


def test_server_with_uncommitted_removal_still_campaigns() -> None:
    """Thesis 4.2.2, figure 4.6: it may have the only log that is new enough to win."""
    cluster = Cluster(2)
    leader = cluster.elect("n2")
    propose_change(cluster, "n2", without_member(leader.configuration, N2))
    cluster.work("n2")
    cluster.in_flight.clear()
    cluster.crash("n2")
    cluster.restart("n2")
    assert (cluster.core("n2").is_voter, cluster.core("n2").role) == (False, Role.FOLLOWER)
    cluster.core("n1").election_elapsed = 99
    for _ in range(60):
        cluster.tick()
    assert cluster.leader().id == "n1"
    assert cluster.core("n1").configuration.voters == (member("n1"),)
    assert cluster.core("n2").role is Role.LEARNER


def test_removed_server_does_not_disrupt_leader() -> None:
    """Pitfall 17; thesis 4.2.3: voters in contact with a leader ignore it, whatever its term."""
    cluster = Cluster(3, pre_vote=False)
    leader = cluster.elect("n1")
    cluster.isolate("n3")
    propose_change(cluster, "n1", without_member(leader.configuration, N3))
    cluster.settle()
    cluster.heal()
    cluster.tick(count=100)
    assert cluster.core("n3").term > 1, "it stands again and again"
    assert (leader.is_leader, leader.term) == (True, 1)


def test_removed_server_is_notified_when_removal_commits() -> None:
    """It gets no more entries, so otherwise it would not find out until its next campaign."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.partition(["n1", "n3"])
    propose_change(cluster, "n1", without_member(leader.configuration, N3))
    cluster.settle()
    removed = cluster.core("n3")
    assert not removed.status().removed, "n1 alone is no majority of n1 and n2"
    cluster.heal()
    cluster.tick("n1", count=2)
    assert (removed.role, removed.status().removed) == (Role.LEARNER, True)
    assert removed.configuration.voters[2] == member("n3"), "its own log does not say so"


def test_removal_notice_for_other_uuid_is_ignored() -> None:
    """Pitfall 19."""
    cluster = Cluster(3)
    cluster.elect("n1")
    other = cluster.core("n3")
    other.step(PreVoteReply(1, N1, N3, 1, False, removed=True, uuid="u-n3-"))
    assert not other.status().removed
    other.step(PreVoteReply(1, N1, N3, 1, False, removed=True, uuid="u-n3"))
    assert other.status().removed


def test_partitioned_server_learns_of_removal_when_it_campaigns() -> None:
    """Pitfall 17: any server that knows of the committed removal reports it in its pre-vote reply."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.isolate("n3")
    propose_change(cluster, "n1", without_member(leader.configuration, N3))
    cluster.settle()
    removed = cluster.core("n3")
    cluster.tick(count=30)
    assert (removed.role, removed.status().removed) == (Role.PRE_CANDIDATE, False)
    cluster.heal()
    cluster.tick(count=30)
    assert (removed.role, removed.status().removed) == (Role.LEARNER, True)
    assert removed.configuration.voters[2] == member("n3"), "its own log does not say so"
    cluster.sent.clear()
    cluster.tick(count=100)
    assert cluster.sent_messages(PreVoteRequest) == []
    cluster.crash("n3")
    cluster.restart("n3")
    cluster.tick(count=30)
    assert cluster.core("n3").status().removed, "told again after a restart"


def test_partitioned_learner_learns_of_removal_without_raising_term() -> None:
    cluster = Cluster(3, learners=1)
    leader = cluster.elect("n1")
    cluster.isolate("n4")
    propose_change(cluster, "n1", without_member(leader.configuration, N4))
    cluster.settle()
    cluster.heal()
    learner = cluster.core("n4")
    cluster.tick(count=30)
    assert (learner.role, learner.term, learner.status().removed) == (Role.LEARNER, 1, True)
    assert leader.term == 1


def test_server_learns_of_removal_from_its_log_once_committed() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.tick()
    entry = propose_change(cluster, "n1", without_member(leader.configuration, N3))
    removed = cluster.core("n3")
    removed.step(AppendRequest(1, N1, N3, 1, 1, 1, 0, (entry,)))
    assert (removed.is_voter, removed.role) == (False, Role.FOLLOWER)
    assert not removed.status().removed
    removed.step(Heartbeat(1, N1, N3, 2, 1, 0, 0))
    assert (removed.role, removed.status().removed) == (Role.LEARNER, True)


def test_uncommitted_removal_is_not_reported() -> None:
    """It may be reverted, and the server may still be needed (thesis 4.2.2, figure 4.6)."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.isolate("n1")
    propose_change(cluster, "n1", without_member(leader.configuration, N3))
    cluster.work("n1")
    leader.step(PreVoteRequest(1, N3, N1, 9, 9, uuid="u-n3"))
    leader.step(PreVoteRequest(1, N3, N1, 9, 9))
    assert not any(isinstance(message, PreVoteReply) for message in leader.to_send_after_persist)


def test_new_server_with_removed_id_gets_no_removal_notice() -> None:
    """Pitfall 19: it started on an empty directory, so it has a new UUID and may join."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    propose_change(cluster, "n1", without_member(leader.configuration, N3))
    cluster.settle()
    leader.step(PreVoteRequest(1, N3, N1, 9, 9, uuid="u-n3+"))
    assert leader.to_send_after_persist == []
    leader.step(PreVoteRequest(1, N3, N1, 9, 9, uuid="u-n3"))
    assert leader.to_send_after_persist == [
        PreVoteReply(1, N1, N3, 1, False, removed=True, uuid="u-n3")
    ]


def test_tombstone_limit_evicts_oldest_removed_server() -> None:
    """Each wiped directory leaves a tombstone, so rejecting changes at the limit would block them forever."""
    configuration = voters("a")
    for number in range(TOMBSTONES_MAX + 2):
        added = with_learner(configuration, Member(NodeId("b"), f"u{number}"))
        configuration = without_member(added, NodeId("b"))
        assert configurations.validate_change(added, configuration) is None
    assert len(configuration.removed) == TOMBSTONES_MAX
    assert (configuration.removed[0], configuration.removed[-1]) == (
        "b/u2",
        f"b/u{TOMBSTONES_MAX + 1}",
    )
    forgotten = Configuration(configuration.voters, (), configuration.removed[1:])
    again = with_learner(forgotten, member("c"))
    assert configurations.validate_change(configuration, again) is ChangeRejection.REMOVED
    too_many = Configuration(configuration.voters, (), ("x/x", *configuration.removed))
    assert not configurations.is_well_formed(too_many)


def test_follower_accepts_entries_from_unknown_leader() -> None:
    """Thesis 4.1: the entries may include the configuration that adds that leader."""
    core = RaftCore(RaftConfig(N1), MemoryLog(), random.Random(1))
    core.step(Heartbeat(1, NodeId("n8"), N1, 0, 0, 0, 0))
    new = voters("n1", "n8")
    entry = config(Term(1), Index(1), TimestampMs(0), new)
    core.step(AppendRequest(1, NodeId("n8"), N1, 0, 0, 0, 0, (entry,)))
    assert (core.leader_id, core.configuration, core.role) == ("n8", new, Role.FOLLOWER)


# --- rejected changes -----------------------------------------------------------------------------


def test_change_is_rejected_while_another_is_uncommitted() -> None:
    """Thesis 4.1: the quorums of configurations that are two changes apart may not overlap."""
    cluster = Cluster(4)
    leader = cluster.elect("n1")
    cluster.isolate("n1")
    propose_change(cluster, "n1", without_member(leader.configuration, N4))
    again = without_member(leader.configuration, N3)
    assert leader.propose_configuration(again) is ChangeRejection.CHANGE_IN_FLIGHT
    cluster.heal()
    cluster.tick(count=2)
    propose_change(cluster, "n1", again)


def test_change_is_rejected_until_leader_commits_in_its_term() -> None:
    """Pitfall 14: this fixes a known bug in the thesis's single-server changes."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.should_drop = lambda message: isinstance(message, AppendRequest)
    leader = cluster.elect("n2")
    new = without_member(leader.configuration, N3)
    assert leader.propose_configuration(new) is ChangeRejection.TERM_NOT_COMMITTED
    cluster.should_drop = lambda _: False
    cluster.tick(count=2)
    propose_change(cluster, "n2", new)


def test_follower_rejects_membership_change() -> None:
    cluster = Cluster(3)
    cluster.elect("n1")
    core = cluster.core("n2")
    new = without_member(core.configuration, N3)
    assert core.propose_configuration(new) is ChangeRejection.NOT_LEADER


def test_only_caught_up_learner_can_become_voter() -> None:
    """Pitfall 16."""
    cluster = Cluster(3, learners=1)
    leader = cluster.elect("n1")
    cluster.isolate("n4")
    old = leader.configuration
    at_once = configurations.replace(old, voters=(*old.voters, member("n5")))
    assert leader.propose_configuration(at_once) is ChangeRejection.NOT_CAUGHT_UP
    leader.progress[N4].probe_from(Index(1))
    leader.progress[N4].match_index = Index(0)
    assert leader.propose_configuration(with_voter(old, N4)) is ChangeRejection.NOT_CAUGHT_UP
    cluster.heal()
    cluster.tick(count=2)
    propose_change(cluster, "n1", with_voter(old, N4))


@pytest.mark.parametrize(
    ("commands", "interval_ms", "is_promoted"),
    [(1, 100, True), (1_000, 0, True), (BATCH_COMMANDS_MAX, 0, False), (1, 200, False)],
)
def test_learner_is_promoted_only_close_to_commit_index(
    commands: int, interval_ms: int, is_promoted: bool
) -> None:
    """The learner is active and has the configuration, but lacks the last four entries."""
    cluster = Cluster(1, learners=1)
    leader = cluster.elect("n1")
    cluster.commit("n1")
    cluster.isolate("n2")
    for _ in range(4):
        cluster.advance_clocks(interval_ms)
        cluster.commit("n1", commands)
    promoted = with_voter(leader.configuration, N2)
    if not is_promoted:
        assert leader.propose_configuration(promoted) is ChangeRejection.NOT_CAUGHT_UP
        cluster.heal()
        cluster.tick(count=3)
    propose_change(cluster, "n1", promoted)


def test_appends_to_learner_are_not_deferred() -> None:
    """Otherwise it would lag by a whole tick whenever the leader considers its promotion."""
    cluster = Cluster(1, learners=1)
    leader = cluster.elect("n1")
    leader.quorum_first = True
    cluster.tick(count=2)
    entry = cluster.commit("n1")
    assert leader.progress[N2].match_index == entry.last


def test_change_that_leaves_no_reachable_quorum_is_rejected() -> None:
    """A change takes effect immediately, so this one could be neither committed nor reverted."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    leader.report_link_down(N3)
    assert (
        leader.propose_configuration(without_member(leader.configuration, N2))
        is ChangeRejection.NO_QUORUM
    )
    assert (
        leader.propose_configuration(without_member(leader.configuration, N1))
        is ChangeRejection.NO_QUORUM
    )
    propose_change(cluster, "n1", without_member(leader.configuration, N3))
    cluster.settle()
    propose_change(cluster, "n1", without_member(leader.configuration, N2))


OLD = Configuration((member("a"), member("b"), member("c")), (member("d"),), ("x/u-x",))


@pytest.mark.parametrize(
    ("new", "refusal"),
    [
        (with_learner(OLD, member("e")), None),
        (with_voter(OLD, NodeId("d")), None),
        (without_member(OLD, NodeId("a")), None),
        (without_member(OLD, NodeId("d")), None),
        (with_learner(OLD, Member(NodeId("d"), "u-d", "new:1")), None),
        (OLD, ChangeRejection.NOT_ONE_SERVER),
        (with_learner(with_learner(OLD, member("e")), member("f")), ChangeRejection.NOT_ONE_SERVER),
        (
            without_member(without_member(OLD, NodeId("a")), NodeId("b")),
            ChangeRejection.NOT_ONE_SERVER,
        ),
        (with_learner(OLD, Member(NodeId("d"), "another")), ChangeRejection.REMOVED),
        (with_replacement(OLD, Member(NodeId("d"), "another")), None),
        (with_replacement(OLD, Member(NodeId("a"), "another")), None),
        (with_addresses(OLD, Member(NodeId("a"), "u-a", "new:1")), None),
        (
            with_voter(with_replacement(OLD, Member(NodeId("a"), "another")), NodeId("a")),
            ChangeRejection.NOT_ONE_SERVER,
        ),
        (with_learner(OLD, member("x")), ChangeRejection.REMOVED),
        (with_learner(OLD, Member(NodeId("x"), "another")), None),
        (Configuration(OLD.voters[1:], OLD.learners, OLD.removed), ChangeRejection.REMOVED),
        (Configuration(OLD.voters, (*OLD.learners, member("e"))), ChangeRejection.REMOVED),
        (Configuration((), OLD.learners, OLD.removed), ChangeRejection.NO_VOTER),
        (Configuration(OLD.voters[::-1], OLD.learners, OLD.removed), ChangeRejection.MALFORMED),
        (Configuration(OLD.voters, (member("a"),), OLD.removed), ChangeRejection.MALFORMED),
        (Configuration(OLD.voters, (member("d"),) * 2, OLD.removed), ChangeRejection.MALFORMED),
        (Configuration((member(""), *OLD.voters), (), OLD.removed), ChangeRejection.MALFORMED),
    ],
)
def test_validate_change_allows_only_well_formed_single_server_changes(
    new: Configuration, refusal: ChangeRejection | None
) -> None:
    """Thesis 4.1. A removed pair of ID and UUID can never be added again."""
    assert configurations.validate_change(OLD, new) is refusal


def test_promoting_or_removing_unknown_member_raises_key_error() -> None:
    for make in (with_voter, without_member):
        with pytest.raises(KeyError):
            make(OLD, NodeId("nobody"))
    assert without_member(OLD, NodeId("a")).removed == ("x/u-x", "a/u-a")


# --- configuration history ------------------------------------------------------------------------


def test_membership_history_follows_truncation_compaction_and_reset() -> None:
    membership = Membership(Index(0), voters("a"))
    for index, names in ((3, "ab"), (5, "abc"), (9, "bc")):
        membership.append(Index(index), voters(*names))
    assert (membership.quorum, membership.index) == (2, 9)
    membership.truncate(Index(10))
    assert membership.index == 9
    membership.truncate(Index(4))
    assert (membership.voter_ids, membership.quorum, membership.index) == (("a", "b"), 2, 3)
    membership.append(Index(6), voters("b"))
    membership.compact(Index(5))
    assert [index for index, _ in membership.history] == [3, 6]
    assert membership.may_be_voter(NodeId("a"), "u-a", Index(5))
    assert not membership.may_be_voter(NodeId("a"), "u-a", Index(6))
    membership.reset(Index(20), voters("z"))
    assert membership.history == [(20, voters("z"))]


def test_read_membership_starts_at_snapshot_configuration() -> None:
    disk = MemoryLog()
    disk.snapshot = SnapshotMeta(4, 1, 0, voters("a", "b"))
    disk.kept = [
        config(Term(1), Index(4), TimestampMs(0), voters("a", "b")),  # kept for slow followers
        config(Term(1), Index(5), TimestampMs(0), voters("a", "b", "c")),
    ]
    membership = read_membership(disk, None, SkipTracker())
    assert [index for index, _ in membership.history] == [4, 5]
