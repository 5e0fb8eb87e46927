"""The contents and order of a Ready."""

import pytest

from resplock.raft.entries import Entry, EntryKind, HardState
from resplock.raft.messages import (
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    VoteReply,
    VoteRequest,
)
from resplock.types import Index
from tests.unit.raft.cluster import N1, N2, N3, Cluster, complete


def batch(term: int, first: int, last: int | None = None) -> Entry:
    return Entry(term, first, last or first, EntryKind.BATCH, 0)


def test_ready_and_advance_must_alternate() -> None:
    core = Cluster(1).core("n1")
    with pytest.raises(AssertionError, match="ready"):
        core.advance()
    core.campaign()
    assert core.has_ready()
    core.ready()
    assert not core.has_ready(), "nothing more is given out before this is done"
    with pytest.raises(AssertionError, match="advance"):
        core.ready()
    core.advance()


def test_leader_sends_appends_before_persisting_them() -> None:
    """Thesis 10.2.1."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    entry = cluster.propose("n1")
    ready = leader.ready()
    assert [message.entries for message in ready.send_now] == [(entry,), (entry,)]
    assert ready.entries == (entry,)
    assert (ready.hard_state, ready.send_after_persist, ready.committed) == (None, (), ())


def test_follower_acknowledges_entries_after_persisting_them() -> None:
    """Pitfall 2, and figure 2."""
    core = Cluster(3).core("n1")
    core.step(AppendRequest(1, N2, N1, 0, 0, 0, 0, (batch(1, 1, 4),)))
    ready = core.ready()
    assert ready.hard_state == HardState(1, "")
    assert ready.entries == (batch(1, 1, 4),)
    assert ready.send_now == ()
    assert ready.send_after_persist == (AppendReply(1, N1, N2, True, 4),)


def test_vote_reply_is_sent_after_persisting_vote() -> None:
    """Pitfall 2."""
    core = Cluster(3).core("n1")
    core.step(VoteRequest(4, N2, N1, 0, 0))
    ready = core.ready()
    assert ready.hard_state == HardState(4, "n2")
    assert (ready.send_now, ready.send_after_persist) == ((), (VoteReply(4, N1, N2, True),))


def test_unchanged_hard_state_is_not_returned_again() -> None:
    cluster = Cluster(3)
    core = cluster.core("n1")
    core.step(Heartbeat(3, N2, N1, 0, 0, 0, 0))
    assert core.ready().hard_state == HardState(3, "")
    core.advance()
    core.step(Heartbeat(3, N2, N1, 0, 0, 0, 0))
    assert core.ready().hard_state is None


def test_follower_applies_committed_entry_only_after_syncing_it() -> None:
    core = Cluster(3).core("n1")
    core.step(AppendRequest(1, N2, N1, 0, 0, 4, 0, (batch(1, 1, 4), batch(1, 5))))
    ready = core.ready()
    assert (len(ready.entries), ready.committed) == (2, ())
    core.advance()
    assert not core.has_ready()
    core.on_synced()
    assert core.ready().committed == (batch(1, 1, 4),)
    assert core.applied_index == 0
    core.advance()
    assert core.applied_index == 4


def test_ready_entries_can_overwrite_end_of_durable_log() -> None:
    cluster = Cluster(3)
    core = cluster.core("n1")
    core.step(AppendRequest(1, N2, N1, 0, 0, 0, 0, (batch(1, 1), batch(1, 2, 5))))
    cluster.work("n1")
    core.step(AppendRequest(2, N3, N1, 1, 1, 0, 0, (batch(2, 2),)))
    ready = core.ready()
    assert ready.entries == (batch(2, 2),)
    cluster.disk("n1").persist(ready)
    complete(core, ready)
    assert cluster.disk("n1").kept == [batch(1, 1), batch(2, 2)]
    assert core.log.stable_index == 2


def test_entries_replaced_during_sync_are_not_marked_stable() -> None:
    """Pitfall 5."""
    cluster = Cluster(3)
    core, disk = cluster.core("n1"), cluster.disk("n1")
    core.step(AppendRequest(1, N2, N1, 0, 0, 0, 0, (batch(1, 1), batch(1, 2))))
    first = core.ready()
    disk.persist(first)
    core.advance()
    core.step(AppendRequest(2, N3, N1, 0, 0, 0, 0, (batch(2, 1), batch(2, 2))))
    core.on_synced()
    assert core.log.stable_index == 0
    second = core.ready()
    assert second.hard_state == HardState(2, "")
    assert second.entries == (batch(2, 1), batch(2, 2))
    assert second.send_after_persist == (AppendReply(2, N1, N3, True, 2),)
    disk.persist(second)
    complete(core, second)
    assert core.log.stable_index == 2
    assert disk.kept == [batch(2, 1), batch(2, 2)]


def test_deposed_leader_does_not_mark_replaced_entries_stable() -> None:
    """Pitfall 5, on a leader that is deposed during a slow write."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.propose("n1")
    cluster.begin("n1")
    cluster.begin("n1")
    assert leader.is_syncing
    cluster.in_flight.clear()
    leader.step(AppendRequest(2, N2, N1, 1, 1, 0, 0, (batch(2, 2),)))
    leader.step(VoteRequest(3, N3, N1, 0, 0, transfer=True))
    leader.campaign()
    leader.step(HeartbeatReply(3, N2, N1, 0, 0))
    cluster.finish("n1")
    assert leader.log.stable_index == 1
    assert cluster.shape("n1") == [(1, 1, 1), (2, 2, 2)]
    cluster.work("n1")
    assert leader.log.stable_index == 2


def test_committed_entries_are_returned_in_bounded_batches() -> None:
    """Applying them must not stall the event loop, even after a restart."""
    cluster = Cluster(1, committed_bytes_max=100)
    cluster.elect("n1")
    for _ in range(10):
        cluster.propose("n1", size=10)
    cluster.begin("n1")
    cluster.finish("n1")
    core = cluster.core("n1")
    portions = []
    while core.has_ready():
        portions.append(len(core.ready().committed))
        core.advance()
    assert portions == [2] * 5
    cluster.crash("n1")
    cluster.restart("n1")
    cluster.elect("n1")
    assert cluster.core("n1").applied_index == 12


def test_entries_left_unapplied_by_advance_are_returned_again() -> None:
    cluster = Cluster(1)
    cluster.elect("n1")
    for _ in range(5):
        cluster.propose("n1", size=10)
    cluster.begin("n1")
    cluster.finish("n1")
    core = cluster.core("n1")
    assert core.read_index(7)
    first = core.ready()
    assert len(first.committed) == 5
    assert not first.reads, "those that are behind all of it wait"
    core.advance(2)
    second = core.ready()
    assert second.committed == first.committed[2:]
    core.advance()
    assert [read.read_id for read in core.ready().reads] == [7]
    core.advance()
    assert core.uncommitted_bytes == 0
    assert not core.has_ready()


def test_entries_overwritten_before_persisting_are_not_acknowledged() -> None:
    """Pitfall 2: after a stall, the core may get appends from two leaders before it writes anything."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.tick()
    core = cluster.core("n2")
    core.step(AppendRequest(1, N1, N2, 1, 1, 1, 0, (batch(1, 2), batch(1, 3))))
    core.step(AppendRequest(2, N3, N2, 1, 1, 1, 0, (batch(2, 2),)))
    ready = core.ready()
    assert ready.entries == (batch(2, 2),)
    assert ready.send_after_persist == (AppendReply(2, N2, N3, True, 2),)


def test_idle_core_has_no_ready() -> None:
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.tick()
    assert not any(core.has_ready() for core in cluster.cores())


def test_crashed_follower_never_acknowledges_unpersisted_entries() -> None:
    """The follower crashes before the write, after the write, or after the send."""
    for moment, durable in (("", False), ("persist", True), ("send", True)):
        cluster = Cluster(3)
        leader = cluster.elect("n1")
        cluster.tick()
        cluster.propose("n1")
        cluster.begin("n1")
        cluster.deliver()
        cluster.begin("n2")
        cluster.in_flight.clear()
        if moment:
            cluster.finish("n2", crash_after=moment)
        else:
            cluster.crash("n2")
        sent = len(cluster.in_flight)
        cluster.restart("n2")
        assert (cluster.core("n2").last_index == 2) is durable
        assert sent == (moment == "send")
        assert leader.is_leader
        assert cluster.core("n2").commit_index == Index(0)
