"""What a server may do while a sync is pending, and what waits for that sync or the next one."""

import pytest

from resplock.raft.entries import Entry, EntryKind, HardState, SnapshotMeta
from resplock.raft.messages import (
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    Message,
    VoteReply,
    VoteRequest,
)
from tests.unit.raft.cluster import N1, N2, N3, Cluster, Snapshot


def batch(term: int, index: int) -> Entry:
    return Entry(term, index, index, EntryKind.BATCH, 0)


def append(index: int) -> AppendRequest:
    """Return the request in which n1, the leader of term 1, sends n2 one entry."""
    return AppendRequest(1, N1, N2, index - 1, 1, 1, 0, (batch(1, index),))


def receive(cluster: Cluster, message: Message) -> list[Message]:
    """Let n2 process a message without completing a sync. Return what it sends."""
    cluster.sent.clear()
    cluster.core("n2").step(message)
    while cluster.begin("n2"):
        pass
    return list(cluster.sent)


def finish_sync(cluster: Cluster) -> list[Message]:
    """Complete the pending sync of n2, and let it start the next one. Return what it sends."""
    assert cluster.core("n2").is_syncing
    cluster.sent.clear()
    cluster.finish("n2")
    while cluster.begin("n2"):
        pass
    return list(cluster.sent)


def work_without_sync(cluster: Cluster, id: str, ticks: int = 1) -> None:
    """Run the cluster for some ticks, in which no sync of this server completes."""
    for _ in range(ticks):
        for core in cluster.cores():
            core.tick()
        while True:
            for core in cluster.cores():
                while cluster.begin(core.id):
                    if core.id != id:
                        cluster.finish(core.id)
            if not cluster.in_flight:
                break
            cluster.deliver()


@pytest.fixture
def cluster() -> Cluster:
    """A cluster in term 1, whose follower n2 is syncing entry 2."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.tick()
    assert receive(cluster, append(2)) == []
    return cluster


def test_appends_during_sync_share_next_sync_and_one_acknowledgment(cluster: Cluster) -> None:
    assert receive(cluster, append(3)) == receive(cluster, append(4)) == []
    assert finish_sync(cluster) == [AppendReply(1, N2, N1, True, 2)]
    assert finish_sync(cluster) == [AppendReply(1, N2, N1, True, 4)]
    assert not cluster.core("n2").is_syncing


def test_crash_loses_entries_written_during_completed_sync(cluster: Cluster) -> None:
    receive(cluster, append(3))
    cluster.finish("n2", crash_after="send")
    cluster.restart("n2")
    assert cluster.sent == [AppendReply(1, N2, N1, True, 2)]
    assert cluster.core("n2").last_index == 2


def test_rejection_is_not_replaced_by_later_acknowledgment(cluster: Cluster) -> None:
    for index in (3, 9, 4):
        receive(cluster, append(index))
    finish_sync(cluster)
    assert [reply.accepted for reply in finish_sync(cluster)] == [True, False, True]


def test_heartbeat_reply_is_immediate_and_reports_only_synced_entries(cluster: Cluster) -> None:
    for match_index in (1, 2):
        [reply] = receive(cluster, Heartbeat(1, N1, N2, 1, 1, 0, 7))
        assert (type(reply), reply.match_index, reply.round) == (HeartbeatReply, match_index, 7)
        cluster.finish("n2")


def test_heartbeat_reply_waits_until_its_term_is_durable(cluster: Cluster) -> None:
    heartbeat = Heartbeat(2, N3, N2, 1, 1, 0, 7)
    assert receive(cluster, heartbeat) == []
    assert finish_sync(cluster) == [AppendReply(1, N2, N1, True, 2)]
    assert receive(cluster, heartbeat) == [], "the term is still being synced"
    assert [type(message) for message in finish_sync(cluster)] == [HeartbeatReply]


def test_vote_cast_during_sync_waits_for_next_one(cluster: Cluster) -> None:
    assert receive(cluster, VoteRequest(2, N3, N2, 2, 1, transfer=True)) == []
    assert finish_sync(cluster) == [AppendReply(1, N2, N1, True, 2)]
    assert finish_sync(cluster) == [VoteReply(2, N2, N3, True)]
    cluster.crash("n2")
    assert cluster.disk("n2").hard_state == HardState(2, "n3")


def test_entries_replaced_during_sync_are_acknowledged_only_after_next_one(
    cluster: Cluster,
) -> None:
    core = cluster.core("n2")
    receive(cluster, append(3))
    receive(cluster, AppendRequest(2, N3, N2, 1, 1, 2, 0, (batch(2, 2),)))
    assert finish_sync(cluster) == [AppendReply(1, N2, N1, True, 2)], "entry 3 was never durable"
    assert (core.log.stable_index, core.commit_index, core.applied_index) == (1, 2, 1)
    assert finish_sync(cluster) == [AppendReply(2, N2, N3, True, 2)]
    assert (core.log.stable_index, core.applied_index) == (2, 2)


def test_queued_acknowledgment_is_dropped_when_its_term_ends(cluster: Cluster) -> None:
    """The vote is queued between the two acknowledgments, so the second does not replace the first."""
    receive(cluster, append(3))
    receive(cluster, VoteRequest(2, N3, N2, 1, 1, transfer=True))
    receive(cluster, AppendRequest(2, N3, N2, 1, 1, 2, 0, (batch(2, 2),)))
    finish_sync(cluster)
    assert finish_sync(cluster) == [VoteReply(2, N2, N3, False), AppendReply(2, N2, N3, True, 2)]


def test_snapshot_installed_during_sync_is_acknowledged_after_next_one(cluster: Cluster) -> None:
    core, meta = cluster.core("n2"), SnapshotMeta(9, 1, 0, cluster.bootstrap)
    cluster.in_flight[:] = [Snapshot(N1, N2, meta, ())]
    cluster.should_drop = lambda _: True
    cluster.deliver()
    assert receive(cluster, append(10)) == []
    assert finish_sync(cluster) == [AppendReply(1, N2, N1, True, 2)]
    assert core.log.stable_index == 9
    assert finish_sync(cluster)[-1] == AppendReply(1, N2, N1, True, 10)
    assert core.log.stable_index == 10


def test_stale_follower_is_durably_caught_up_although_later_commits_outrun_its_disk(
    cluster: Cluster,
) -> None:
    core = cluster.core("n2")
    core.mark_stale()
    receive(cluster, Heartbeat(1, N1, N2, 2, 1, 0, 7))
    assert (core.has_stale_log, core.is_durably_caught_up) == (False, False)
    receive(cluster, append(3))
    receive(cluster, Heartbeat(1, N1, N2, 3, 1, 0, 8))
    finish_sync(cluster)
    assert (core.log.stable_index, core.commit_index) == (2, 3)
    assert core.is_durably_caught_up


def test_election_timer_stops_during_sync(cluster: Cluster) -> None:
    core = cluster.core("n2")
    for _ in range(3 * core.config.election_ticks):
        core.tick()
    assert (core.leader_id, core.to_send_after_persist) == (N1, [])
    finish_sync(cluster)
    for _ in range(2 * core.config.election_ticks):
        core.tick()
    assert core.leader_id is None


def test_sole_voter_commits_only_entries_that_completed_sync_covers() -> None:
    cluster = Cluster(1)
    leader = cluster.elect("n1")
    for _ in range(2):
        cluster.propose("n1")
        cluster.begin("n1")
    for commit_index in (1, 2, 3):
        assert leader.commit_index == commit_index
        cluster.finish("n1")
        cluster.begin("n1")


def test_leader_commits_through_followers_and_confirms_reads_during_its_sync() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.propose("n1")
    work_without_sync(cluster, "n1")
    read_id = cluster.read("n1")
    work_without_sync(cluster, "n1")
    assert (leader.log.stable_index, leader.applied_index) == (1, 2)
    assert cluster.servers[N1].answered == {read_id: 2}


def test_read_rounds_during_follower_sync_cause_one_empty_append_per_tick() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.propose("n1")
    work_without_sync(cluster, "n2", ticks=3)
    leader.tick()
    cluster.sent.clear()
    for _ in range(20):
        leader.step(HeartbeatReply(1, N2, N1, 1, 0))
        cluster.begin("n1")
    assert len(cluster.sent_messages(AppendRequest, to_id="n2")) == 1


# --- stalls --------------------------------------------------------------------------------------


def test_stalled_follower_ignores_heartbeats_until_stall_ends(cluster: Cluster) -> None:
    for is_stalled in (True, False):
        cluster.core("n2").is_stalled = is_stalled
        assert bool(receive(cluster, Heartbeat(1, N1, N2, 1, 1, 0, 7))) is not is_stalled


@pytest.fixture
def stalled() -> Cluster:
    """A cluster whose leader n1 has a stalled disk."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.propose("n1")
    work_without_sync(cluster, "n1")
    assert cluster.core("n1").is_syncing
    cluster.core("n1").is_stalled = True
    cluster.sent.clear()
    return cluster


def test_stalled_leader_sends_nothing_and_is_replaced(stalled: Cluster) -> None:
    stalled.propose("n1")
    stalled.read("n1")
    work_without_sync(stalled, "n1", ticks=4 * stalled.core("n1").config.election_ticks)
    assert [message for message in stalled.sent if message.from_id == N1] == []
    assert stalled.leader().id != N1


def test_leader_resumes_after_brief_stall(stalled: Cluster) -> None:
    leader, entry = stalled.core("n1"), stalled.propose("n1")
    work_without_sync(stalled, "n1", ticks=2)
    leader.is_stalled = False
    stalled.tick(count=2)
    assert (leader.is_leader, leader.term) == (True, 1)
    assert [core.applied_index for core in stalled.cores()] == [entry.last] * 3


def test_stalled_leader_transfers_leadership_without_sync(stalled: Cluster) -> None:
    assert stalled.core("n1").transfer(None) is None
    work_without_sync(stalled, "n1", ticks=2)
    assert (stalled.leader().term, stalled.core("n1").is_leader) == (2, False)
