"""Snapshots as the core sees them (Raft paper, section 7; thesis chapter 5)."""

from resplock.raft.entries import Configuration, Entry, EntryKind, Member, SnapshotMeta
from resplock.raft.messages import AppendReply, AppendRequest, Heartbeat
from resplock.raft.progress import PeerState
from resplock.raft.roles import Role
from resplock.types import Index, NodeId
from tests.unit.raft.cluster import N1, N2, N3, Cluster, Snapshot, complete


def cluster_with_lagging_follower() -> Cluster:
    """n3 has only the no-op, and n1 has compacted all later entries."""
    cluster = Cluster(3, tail_bytes_max=1)
    cluster.elect("n1")
    cluster.tick()
    cluster.isolate("n3")
    for _ in range(10):
        cluster.commit("n1", commands=3)
    cluster.compact("n1")
    return cluster


def test_follower_behind_compacted_log_gets_snapshot_then_entries() -> None:
    """Section 7."""
    cluster = cluster_with_lagging_follower()
    leader = cluster.core("n1")
    cluster.commit("n1")
    cluster.heal()
    cluster.tick(count=3)
    assert cluster.servers[N3].received
    assert cluster.core("n3").applied_index == leader.commit_index
    assert cluster.servers[N3].applied == cluster.servers[N1].applied
    assert leader.progress[N3].state is PeerState.REPLICATE
    assert cluster.disk("n3").first_index == leader.log.base.index + 1


def test_leader_sends_retained_entries_instead_of_snapshot() -> None:
    """Section 7. The runtime retains some entries that a snapshot already covers."""
    cluster = Cluster(3, tail_bytes_max=1)
    cluster.elect("n1")
    cluster.isolate("n3")
    for _ in range(10):
        cluster.commit("n1")
    cluster.compact("n1", keep=1000)
    cluster.heal()
    cluster.tick(count=3)
    assert not cluster.servers[N3].received
    assert cluster.core("n3").applied_index == 11


def test_leader_pauses_appends_while_snapshot_is_in_flight() -> None:
    cluster = cluster_with_lagging_follower()
    leader = cluster.core("n1")
    cluster.should_drop = lambda message: isinstance(message, Snapshot)
    cluster._report = lambda snapshot, ok: None  # type: ignore[method-assign]
    cluster.heal()
    cluster.tick(count=3)
    assert leader.status().peers[1].snapshot_in_progress
    sent = len(cluster.sent_messages(AppendRequest, "n1", "n3"))
    cluster.commit("n1")
    cluster.tick(count=3)
    assert len(cluster.sent_messages(AppendRequest, "n1", "n3")) == sent
    assert leader.snapshot_requests == []

    leader.report_snapshot(N2, Index(1), True)  # no snapshot was requested
    leader.report_snapshot(NodeId("n9"), Index(1), True)
    assert leader.progress[N3].state is PeerState.SNAPSHOT


def test_failed_snapshot_is_retried_after_follower_replies() -> None:
    """An immediate retry would fail in a busy loop."""
    cluster = cluster_with_lagging_follower()
    cluster.tick("n1", "n2", count=3)
    leader = cluster.core("n1")
    cluster.should_drop = lambda message: isinstance(message, Snapshot)
    cluster.heal()
    cluster.tick()
    assert leader.progress[N3].state is PeerState.PROBE
    assert not leader.has_ready()
    cluster.should_drop = lambda _: False
    cluster.tick(count=3)
    assert cluster.core("n3").applied_index == leader.commit_index


def test_unreachable_follower_gets_no_snapshot() -> None:
    cluster = cluster_with_lagging_follower()
    leader = cluster.core("n1")
    cluster.tick("n1", "n2", count=20)
    leader.report_link_down(N3)
    cluster.tick("n1", "n2", count=20)
    assert leader.progress[N3].state is PeerState.PROBE
    assert not leader.has_ready()


def test_late_append_reply_at_snapshot_index_cancels_snapshot() -> None:
    """A delayed, pipelined append may still catch the follower up."""
    cluster = cluster_with_lagging_follower()
    leader = cluster.core("n1")
    leader.progress[N3].await_snapshot()
    leader.step(AppendReply(1, N3, N1, True, 4))
    assert leader.progress[N3].state is PeerState.SNAPSHOT, "what follows is gone"
    leader.step(AppendReply(1, N3, N1, True, leader.log.base.index))
    assert leader.progress[N3].state is PeerState.PROBE


# --- the receiving side --------------------------------------------------------------------------


def meta(index: int, term: int, *voters: str) -> SnapshotMeta:
    members = tuple(Member(NodeId(name)) for name in voters or ("n1", "n2", "n3"))
    return SnapshotMeta(index, term, 77, Configuration(members))


def test_installed_snapshot_replaces_log_in_next_ready() -> None:
    """Section 7: the entire log is discarded."""
    cluster = Cluster(3)
    core = cluster.core("n2")
    entries = tuple(Entry(1, index, index, EntryKind.BATCH, 0) for index in (1, 2, 3))
    core.step(AppendRequest(2, N1, N2, 0, 0, 1, 0, entries))
    ready = core.ready()
    cluster.disk("n2").persist(ready)
    complete(core, ready)
    assert core.install_snapshot(meta(10, 2))
    assert (core.commit_index, core.applied_index, core.last_index) == (10, 10, 10)
    assert (core.last_term, core.log.last_timestamp_ms) == (2, 77)
    assert core.log.entry_at(Index(2)) is None, "the reader's old log is not looked at"
    assert core.log.term_at(Index(2)) is None
    assert core.log.first_index == 11
    ready = core.ready()
    assert ready.installed == meta(10, 2)
    assert ready.entries == ()
    assert ready.send_after_persist == (AppendReply(2, N2, N1, True, 10),)
    cluster.disk("n2").persist(ready)
    complete(core, ready)
    assert cluster.disk("n2").last_index == 10
    core.step(AppendRequest(2, N1, N2, 10, 2, 11, 0, (Entry(2, 11, 11, EntryKind.BATCH, 80),)))
    assert core.commit_index == 11


def test_snapshot_at_or_below_commit_index_is_ignored() -> None:
    """Pitfall 20: it would discard committed and applied entries."""
    cluster = Cluster(3)
    cluster.elect("n1")
    for _ in range(4):
        cluster.commit("n1")
    cluster.tick()
    core = cluster.core("n2")
    assert core.commit_index == 5
    for index in (3, 5):
        assert not core.install_snapshot(meta(index, 1))
    assert not core.has_ready()
    assert not cluster.core("n1").install_snapshot(meta(99, 9)), "a leader has everything"


def test_snapshot_that_matches_log_only_advances_commit_index() -> None:
    """Section 7: the entries after the snapshot are retained."""
    cluster = Cluster(3)
    core = cluster.core("n2")
    entries = tuple(Entry(1, index, index, EntryKind.BATCH, 0) for index in (1, 2, 3))
    core.step(AppendRequest(1, N1, N2, 0, 0, 0, 0, entries))
    assert not core.install_snapshot(meta(2, 1))
    assert (core.commit_index, core.last_index) == (2, 3)
    ready = core.ready()
    assert ready.installed is None
    complete(core, ready)
    assert len(core.ready().committed) == 2


def test_newer_snapshot_supersedes_pending_snapshot() -> None:
    """Pitfall 20: both before the Ready is taken and during its sync."""
    cluster = Cluster(3)
    core, disk = cluster.core("n2"), cluster.disk("n2")
    core.step(Heartbeat(3, N1, N2, 0, 0, 0, 0))
    assert core.install_snapshot(meta(10, 1))
    assert core.install_snapshot(meta(20, 2))
    first = core.ready()
    assert first.installed == meta(20, 2)
    disk.persist(first)
    core.advance()
    assert core.install_snapshot(meta(30, 3))
    core.on_synced()
    assert core.log.term_at(Index(20)) is None, "the reader still has the second one"
    second = core.ready()
    assert second.installed == meta(30, 3)
    disk.persist(second)
    complete(core, second)
    assert (disk.snapshot.index, core.applied_index, core.last_term) == (30, 30, 3)
    assert not core.install_snapshot(meta(20, 2))


def test_snapshot_invalidates_entries_being_synced() -> None:
    cluster = Cluster(3)
    core, disk = cluster.core("n2"), cluster.disk("n2")
    entries = tuple(Entry(1, index, index, EntryKind.BATCH, 0) for index in range(1, 7))
    core.step(AppendRequest(1, N1, N2, 0, 0, 2, 0, entries[:3]))
    ready = core.ready()
    disk.persist(ready)
    core.advance()
    assert core.install_snapshot(meta(4, 1))
    core.step(AppendRequest(1, N1, N2, 4, 1, 4, 0, entries[4:]))
    core.on_synced()
    assert (core.log.stable_index, core.applied_index) == (4, 4)
    ready = core.ready()
    assert (ready.installed, ready.entries) == (meta(4, 1), entries[4:])
    disk.persist(ready)
    complete(core, ready)
    assert (core.log.stable_index, disk.last_index) == (6, 6)


def test_snapshot_configuration_takes_effect_on_install() -> None:
    """Thesis 4.1 and pitfall 17."""
    cluster = Cluster(3)
    core = cluster.core("n2")
    assert core.install_snapshot(meta(10, 1, "n1", "n3"))
    assert core.role is Role.LEARNER
    assert core.install_snapshot(meta(12, 1, "n1", "n2", "n3"))
    assert core.role is Role.FOLLOWER
    assert core.configuration == meta(12, 1).configuration


# --- compaction ----------------------------------------------------------------------------------


def test_replication_continues_after_compaction_and_restart() -> None:
    """Section 7: the last included index and term serve the next consistency check."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    for _ in range(4):
        cluster.commit("n1")
    cluster.tick()
    for id in cluster.servers:
        cluster.compact(id)
        cluster.crash(id)
        cluster.restart(id)
    assert cluster.core("n2").status().snapshot_index == 5
    leader = cluster.elect("n2")
    cluster.commit("n2")
    cluster.tick()
    assert [core.applied_index for core in cluster.cores()] == [7, 7, 7]
    assert leader.log.base.index == 5


def test_compacting_to_older_snapshot_has_no_effect() -> None:
    cluster = Cluster(1)
    core = cluster.elect("n1")
    cluster.commit("n1")
    cluster.compact("n1")
    before = core.log.base
    core.compact(SnapshotMeta(1, 1, 0, cluster.bootstrap))
    assert core.log.base == before
