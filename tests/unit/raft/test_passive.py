"""Passive servers, which are in no configuration because they are new or their directory was wiped.

They accept what a leader sends, but neither campaign nor vote until the log or a snapshot adds them.
"""

import random

from resplock.raft.config import RaftConfig
from resplock.raft.configurations import with_learner, with_replacement, with_voter, without_member
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Entry, EntryKind, HardState, Member, SnapshotMeta
from resplock.raft.messages import (
    AppendRequest,
    Heartbeat,
    PreVoteReply,
    PreVoteRequest,
    VoteReply,
    VoteRequest,
)
from resplock.raft.roles import Role
from resplock.types import Index
from tests.unit.raft.cluster import N1, N2, N3, N4, Cluster, complete, propose_change
from tests.unit.raft.memory import MemoryLog


def test_server_without_configuration_neither_campaigns_nor_votes() -> None:
    """Pitfall 19: a wiped directory has lost its vote."""
    core = RaftCore(RaftConfig(N1, "u"), MemoryLog(), random.Random(1))
    core.campaign()
    for _ in range(100):
        core.tick()
    assert (core.role, core.term, core.is_voter, core.has_ready()) == (
        Role.LEARNER,
        0,
        False,
        False,
    )
    core.step(VoteRequest(1, N2, N1, 9, 9))
    core.step(VoteRequest(1, N3, N1, 9, 9, transfer=True))
    core.step(PreVoteRequest(1, N2, N1, 9, 9))
    assert core.ready().send_after_persist == (
        VoteReply(1, N1, N2, False),
        VoteReply(1, N1, N3, False),
        PreVoteReply(1, N1, N2, 1, False),
    )
    assert core.vote == ""


def test_joiner_becomes_learner_then_voter_through_log_entries() -> None:
    """Thesis 4.2.1."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.commit("n1")
    cluster.add_server("n4")
    joiner = cluster.core("n4")
    cluster.tick(count=50)
    assert (joiner.role, joiner.last_index, joiner.configuration) == (
        Role.LEARNER,
        0,
        Configuration(),
    )
    propose_change(cluster, "n1", with_learner(leader.configuration, Member(N4, "u-n4")))
    cluster.tick(count=2)
    assert (joiner.role, joiner.is_voter, joiner.commit_index) == (
        Role.LEARNER,
        False,
        leader.commit_index,
    )
    propose_change(cluster, "n1", with_voter(leader.configuration, N4))
    cluster.tick(count=2)
    assert (joiner.role, joiner.is_voter) == (Role.FOLLOWER, True)


def test_joiner_gets_its_configuration_from_snapshot() -> None:
    """Thesis 4.1 and 5: the configuration in effect is part of a snapshot."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    for _ in range(3):
        cluster.commit("n1")
    cluster.add_server("n4")
    propose_change(cluster, "n1", with_learner(leader.configuration, Member(N4, "u-n4")))
    cluster.isolate("n4")
    cluster.settle()
    cluster.compact("n1")
    cluster.heal()
    cluster.commit("n1")
    cluster.tick(count=3)
    assert cluster.servers[N4].received, "it came by snapshot"
    assert cluster.servers[N4].applied == cluster.servers[N1].applied
    assert cluster.core("n4").configuration.learners == (Member(N4, "u-n4"),)


def test_passive_server_forgets_silent_leader() -> None:
    """It does not campaign, and its clients must learn that there is no leader."""
    core = RaftCore(RaftConfig(N1, "u"), MemoryLog(), random.Random(1))
    core.step(Heartbeat(1, N2, N1, 0, 0, 0, 0))
    assert core.leader_id == N2
    for _ in range(20):
        core.tick()
    assert (core.leader_id, core.role, core.term) == (None, Role.LEARNER, 1)
    core.step(Heartbeat(1, N2, N1, 0, 0, 0, 0))
    assert core.leader_id == N2


def test_wiped_server_does_not_inherit_voter_status_of_its_id() -> None:
    """Pitfall 19: its restored log lists its ID as a voter, but it has lost its earlier votes."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    propose_change(cluster, "n1", with_learner(leader.configuration, Member(N4, "u-n4")))
    cluster.settle()
    cluster.wipe("n3")
    leader.report_link_up(N3, same_incarnation=False)
    cluster.commit("n1")
    cluster.tick(count=3)
    wiped = cluster.core("n3")
    assert wiped.commit_index == leader.commit_index
    assert N3 in wiped.membership.voter_ids
    assert (wiped.role, wiped.is_voter) == (Role.LEARNER, False)
    wiped.step(VoteRequest(5, N2, N3, 99, 9, transfer=True))
    assert wiped.to_send_after_persist == [VoteReply(5, N3, N2, False)]


def test_vote_request_for_previous_uuid_is_rejected() -> None:
    """Pitfall 19: the wiped server (u-n3+) must not vote in place of its predecessor (u-n3).

    This holds even if its log has the replacement, which may be uncommitted and unknown to the
    candidate.
    """
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.wipe("n3")
    leader.report_link_up(N3, same_incarnation=False)
    cluster.should_drop = lambda message: message.to_id == N2
    propose_change(cluster, "n1", with_replacement(leader.configuration, Member(N3, "u-n3+")))
    cluster.settle()
    wiped = cluster.core("n3")
    assert wiped.configuration.learners == (Member(N3, "u-n3+"),)
    assert leader.commit_index < 2
    wiped.step(VoteRequest(7, N2, N3, 99, 9, True, "u-n3"))
    wiped.step(PreVoteRequest(7, N2, N3, 99, 9, "u-n3"))
    assert wiped.vote == ""
    wiped.step(VoteRequest(8, N2, N3, 99, 9, True, "u-n3+"))
    assert wiped.vote == N2


def test_passive_server_grants_vote_request_that_names_its_uuid() -> None:
    """The entry that made it a voter may still be in flight, and the quorum may need its vote."""
    core = RaftCore(RaftConfig(N1, "u"), MemoryLog(), random.Random(1))
    core.step(VoteRequest(1, N2, N1, 9, 9, False, "u"))
    assert core.vote == N2


def test_wiped_server_rejoins_as_learner_and_is_promoted() -> None:
    """Pitfall 19: one entry removes the old UUID permanently, and another adds the new one."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.wipe("n3")
    leader.report_link_up(N3, same_incarnation=False)
    propose_change(cluster, "n1", without_member(leader.configuration, N3))
    cluster.settle()
    propose_change(cluster, "n1", with_learner(leader.configuration, Member(N3, "u-n3+")))
    cluster.tick(count=2)
    wiped = cluster.core("n3")
    assert (wiped.role, wiped.configuration) == (Role.LEARNER, leader.configuration)
    propose_change(cluster, "n1", with_voter(leader.configuration, N3))
    cluster.tick(count=2)
    assert (wiped.role, wiped.is_voter) == (Role.FOLLOWER, True)
    assert leader.configuration.removed == ("n3/u-n3",)
    cluster.crash("n1")
    assert cluster.elect("n3").is_leader


def test_replacing_server_resets_its_match_index() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.commit("n1")
    cluster.tick()
    known = leader.progress[N2]
    assert leader.progress[N3].match_index == 2
    propose_change(cluster, "n1", with_replacement(leader.configuration, Member(N3, "u-n3+")))
    assert leader.progress[N3].match_index == 0
    assert leader.progress[N2] is known


def test_member_matches_by_id_alone_if_uuid_is_unknown() -> None:
    """A cluster string has only addresses, so the UUIDs are learned later."""
    for uuid, of_member in (("", "u"), ("u", ""), ("", "")):
        disk = MemoryLog(Configuration((Member(N1, of_member),)))
        core = RaftCore(RaftConfig(N1, uuid), disk, random.Random(1))
        assert core.is_voter
    assert not RaftCore(
        RaftConfig(N1, "v"), MemoryLog(Configuration((Member(N1, "u"),))), random.Random(1)
    ).is_voter


def test_installing_snapshot_raises_current_term() -> None:
    """Section 5.1: if the log ended in a future term, that term could get two leaders."""
    core = RaftCore(RaftConfig(N1, "u"), MemoryLog(), random.Random(1))
    voters = Configuration((Member(N1, "u"), Member(N2, "v")))
    assert core.install_snapshot(SnapshotMeta(9, 4, 0, voters))
    assert (core.term, core.vote, core.role) == (4, "", Role.FOLLOWER)
    ready = core.ready()
    assert (ready.installed, ready.hard_state) == (SnapshotMeta(9, 4, 0, voters), HardState(4))


def test_restart_raises_stale_term_to_snapshot_term() -> None:
    """The runtime installs a snapshot before it saves the hard state, and may crash in between."""
    disk = MemoryLog()
    disk.hard_state = HardState(2, N2)
    disk.snapshot = SnapshotMeta(9, 4, 0, Configuration((Member(N1, "u"), Member(N2, "v"))))
    core = RaftCore(RaftConfig(N1, "u"), disk, random.Random(1))
    assert (core.term, core.vote) == (4, "")
    assert core.ready().hard_state == HardState(4)


def test_snapshot_and_following_entries_share_one_ready() -> None:
    disk = MemoryLog()
    core = RaftCore(RaftConfig(N1, "u"), disk, random.Random(1))
    meta = SnapshotMeta(9, 4, 0, Configuration((Member(N1, "u"), Member(N2, "v"))))
    run = Entry(4, 10, 12, EntryKind.BATCH, 0, b"abc")
    core.step(Heartbeat(4, N2, N1, 0, 0, 0, 0))
    assert core.install_snapshot(meta)
    core.step(AppendRequest(4, N2, N1, 9, 4, 12, 0, (run,)))
    ready = core.ready()
    assert (ready.installed, ready.entries, ready.committed) == (meta, (run,), ())
    disk.persist(ready)
    complete(core, ready)
    assert core.ready().committed == (run,)
    core.advance()
    assert (core.applied_index, core.log.stable_index, core.log.term_at(Index(9))) == (12, 12, 4)
    assert (disk.first_index, disk.last_index) == (10, 12)


def test_second_snapshot_supersedes_sync_in_progress() -> None:
    """Pitfall 20."""
    disk = MemoryLog()
    core = RaftCore(RaftConfig(N1, "u"), disk, random.Random(1))
    configuration = Configuration((Member(N1, "u"), Member(N2, "v")))
    first, second = (SnapshotMeta(index, 4, 0, configuration) for index in (9, 20))
    core.step(Heartbeat(4, N2, N1, 0, 0, 0, 0))
    core.install_snapshot(first)
    run = Entry(4, 10, 12, EntryKind.BATCH, 0, b"abc")
    core.step(AppendRequest(4, N2, N1, 9, 4, 12, 0, (run,)))
    disk.persist(core.ready())
    core.advance()
    assert core.install_snapshot(second)
    later = Entry(4, 21, 21, EntryKind.BATCH, 0, b"d")
    core.step(AppendRequest(4, N2, N1, 20, 4, 21, 0, (later,)))
    core.on_synced()
    assert (core.applied_index, core.log.stable_index) == (20, 20)
    ready = core.ready()
    assert (ready.installed, ready.entries, ready.committed) == (second, (later,), ())
    disk.persist(ready)
    complete(core, ready)
    assert core.ready().committed == (later,)
    core.advance()
    assert (disk.first_index, disk.last_index, core.applied_index) == (21, 21, 21)
    assert core.log.entry_at(Index(21)) == later
