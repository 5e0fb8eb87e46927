"""A cluster with a single voter."""

from resplock.raft.entries import HardState
from resplock.raft.messages import AppendReply, Heartbeat, PreVoteRequest, VoteRequest
from resplock.raft.ready import Ready
from resplock.raft.roles import Role
from resplock.types import Index, TimestampMs
from tests.unit.raft.cluster import N1, N2, Cluster, complete


def work_of(ready: Ready) -> dict[str, object]:
    """Return the non-empty fields of a Ready."""
    names = (
        *("send_now", "installed", "hard_state", "entries", "sync", "send_after_persist"),
        *("committed", "reads", "reads_lost", "snapshot_requests"),
    )
    return {name: getattr(ready, name) for name in names if getattr(ready, name)}


def test_entry_is_persisted_in_one_ready_and_committed_in_next() -> None:
    cluster = Cluster(1)
    core = cluster.elect("n1")
    entry = core.propose(b"abc", 3, TimestampMs(0))
    assert core.has_ready()
    assert work_of(core.ready()) == {"entries": (entry,), "sync": True}
    core.advance()
    assert core.commit_index == 1
    core.on_synced()
    assert core.commit_index == 4
    assert work_of(core.ready()) == {"committed": (entry,)}
    core.advance()
    assert core.applied_index == 4
    assert not core.has_ready()


def test_new_and_committed_entries_share_one_ready() -> None:
    cluster = Cluster(1)
    core = cluster.elect("n1")
    previous = core.propose(b"1", 1, TimestampMs(0))
    complete(core, core.ready())
    for number in range(5):
        entry = core.propose(b"%d" % number, 1, TimestampMs(0))
        expected = {"entries": (entry,), "committed": (previous,), "sync": True}
        assert work_of(core.ready()) == expected
        core.on_synced()
        core.advance()
        previous = entry


def test_sole_voter_applies_entries_without_reading_disk() -> None:
    cluster = Cluster(1, tail_bytes_max=1000)
    cluster.elect("n1")
    disk = cluster.disk("n1")
    disk.reads = 0
    for _ in range(100):
        cluster.propose("n1", size=50)
        cluster.work("n1")
    assert disk.reads == 0
    assert len(cluster.core("n1").log.tail) < 20
    assert len(cluster.servers[N1].applied) == 101


def test_sole_voter_commits_nothing_before_sync() -> None:
    """Pitfall 2."""
    cluster = Cluster(1)
    core = cluster.elect("n1")
    cluster.propose("n1")
    cluster.begin("n1")
    for _ in range(50):
        core.tick()
    assert core.commit_index == 1
    cluster.crash("n1")
    cluster.restart("n1")
    assert cluster.core("n1").last_index == 1


def test_sole_voter_reapplies_log_after_crash() -> None:
    cluster = Cluster(1)
    cluster.elect("n1")
    for _ in range(5):
        cluster.commit("n1", commands=3)
    before = list(cluster.servers[N1].applied)
    cluster.crash("n1")
    cluster.restart("n1")
    core = cluster.elect("n1")
    assert (core.term, core.commit_index) == (2, 17)
    assert cluster.servers[N1].applied[:-1] == before


def test_sole_voter_ignores_messages_from_non_members() -> None:
    cluster = Cluster(1)
    core = cluster.elect("n1")
    core.step(AppendReply(1, N2, N1, True, 99))
    core.step(VoteRequest(3, N2, N1, 99, 3))
    core.step(PreVoteRequest(3, N2, N1, 99, 3))
    core.step(Heartbeat(1, N2, N1, 1, 1, 0, 0))
    for _ in range(50):
        core.tick()
    assert (core.role, core.term, core.status().peers) == (Role.LEADER, 1, ())


def test_sole_voter_persists_term_before_sending_to_learner() -> None:
    """Otherwise it could forget the term in a crash, and lead it again with different entries."""
    cluster = Cluster(1, learners=1)
    core = cluster.core("n1")
    core.campaign()
    ready = core.ready()
    assert ready.hard_state == HardState(1, "n1")
    assert ready.send_now == ()
    assert [message.to_id for message in ready.send_after_persist] == ["n2"]
    cluster.disk("n1").persist(ready)
    complete(core, ready)
    core.propose(b"", 1, TimestampMs(0))
    assert core.ready().send_now == (), "a probe is under way"
    core.on_synced()
    core.advance()
    core.step(AppendReply(1, N2, N1, True, 1))
    assert core.commit_index == Index(2), "the learner is not waited for"
    assert [message.to_id for message in core.ready().send_now] == ["n2"]
