"""Log replication. Section numbers refer to the Raft paper (extended version), unless marked as the
thesis.
"""

import pytest

from resplock.limits import INTEGER_MAX
from resplock.raft.codec import encode
from resplock.raft.core import RaftCore
from resplock.raft.entries import Entry, EntryKind, noop
from resplock.raft.log import entry_bytes
from resplock.raft.messages import (
    MESSAGE_BYTES_MAX,
    NODE_ID_CHARACTERS_MAX,
    PAYLOAD_BYTES_MAX,
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
)
from resplock.raft.progress import InflightWindow, PeerState, Progress
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.unit.raft.cluster import N1, N2, N3, Cluster


def entry(term: int, first: int, last: int | None = None, payload: bytes = b"") -> Entry:
    return Entry(term, first, last or first, EntryKind.BATCH, 0, payload)


def entries(*terms: int) -> list[Entry]:
    """Return a log of single-command entries with the given terms."""
    return [entry(term, index) for index, term in enumerate(terms, 1)]


def with_logs(**logs: list[Entry]) -> Cluster:
    """A cluster whose servers have these logs on disk, and the term of the last entry."""
    cluster = Cluster(len(logs))
    for id, log in logs.items():
        cluster.crash(id)
        cluster.disk(id).kept = list(log)
        cluster.disk(id).hard_state = type(cluster.disk(id).hard_state)(log[-1].term if log else 0)
        cluster.restart(id)
    return cluster


def follower(log: list[Entry], leader_term: int = 9) -> RaftCore:
    """n1 with a log, following n2."""
    cluster = with_logs(n1=log, n2=[], n3=[])
    core = cluster.core("n1")
    core.step(Heartbeat(leader_term, N2, N1, 0, 0, 0, 0))
    core.to_send_after_persist.clear()
    return core


def append(core: RaftCore, prev: tuple[int, int], *new: Entry, commit: int = 0) -> AppendReply:
    """Send n1 an append from its leader n2, and return the reply."""
    core.step(AppendRequest(core.term, N2, N1, prev[0], prev[1], commit, 0, new))
    reply = core.to_send_after_persist.pop()
    assert isinstance(reply, AppendReply)
    return reply


def shape(core: RaftCore) -> list[tuple[int, int]]:
    """(term, last) of all entries."""
    log, shape = core.log, []
    index = 1
    while (found := log.entry_at(Index(index))) is not None:
        shape.append((found.term, found.last))
        index = found.last + 1
    return shape


# --- the leader commits --------------------------------------------------------------------------


def test_entry_is_committed_by_majority_and_applied_everywhere() -> None:
    """Section 5.3."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    proposed = cluster.propose("n1", commands=5)
    assert proposed is not None
    assert (proposed.first, proposed.last, proposed.kind) == (2, 6, EntryKind.BATCH)
    assert (leader.last_index, leader.commit_index) == (6, 1)
    cluster.settle()
    cluster.tick()
    for id in cluster.servers:
        assert cluster.core(id).applied_index == 6
        assert cluster.servers[id].applied[-1] == proposed


def test_proposals_in_one_ready_share_one_append_message() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.propose("n1")
    cluster.propose("n1")
    ready = leader.ready()
    assert [len(message.entries) for message in ready.send_now] == [2, 2]
    assert len(ready.entries) == 2


def test_minority_cannot_commit() -> None:
    """Section 5.3; thesis 3.3."""
    cluster = Cluster(5)
    leader = cluster.elect("n1")
    cluster.partition(["n1", "n2"])
    cluster.propose("n1")
    cluster.settle()
    assert cluster.core("n2").last_index == 2
    assert leader.commit_index == 1


def test_leader_counts_itself_toward_quorum_only_after_sync() -> None:
    """Thesis 10.2.1: it sends before it writes, and may even commit before it has written."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.propose("n1")
    cluster.begin("n1")
    cluster.begin("n1")
    assert leader.is_syncing
    cluster.cut = {("n1", "n3")}
    cluster.deliver()
    cluster.work("n2")
    while cluster.in_flight:
        cluster.deliver()
    assert leader.progress[N2].match_index == 2
    assert leader.commit_index == 1, "one disk is no majority of three"
    cluster.finish("n1")
    assert leader.commit_index == 2

    cluster.heal()
    cluster.tick(count=2)
    cluster.propose("n1")
    cluster.begin("n1")
    for id in ("n2", "n3"):
        cluster.deliver()
        cluster.work(id)
    while cluster.in_flight:
        cluster.deliver()
    assert leader.commit_index == 3, "the two others are a majority"
    assert leader.log.stable_index == 2


def test_announce_commit_sends_commit_index_immediately() -> None:
    """Section 5.3: otherwise followers learn it from the next append or heartbeat."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.tick()
    cluster.commit("n1")
    assert (leader.commit_index, cluster.core("n2").commit_index) == (2, 1)
    leader.announce_commit()
    cluster.settle()
    assert cluster.core("n2").commit_index == 2
    cluster.core("n2").announce_commit()
    assert not cluster.core("n2").has_ready()


def test_leader_proposes_clock_entry_and_rejects_decreasing_timestamp() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    assert cluster.core("n2").propose_clock(TimestampMs(5)) is None
    leader.clock_ms = TimestampMs(70)
    proposed = leader.propose_clock(TimestampMs(70))
    assert proposed == Entry(1, 2, 2, EntryKind.CLOCK, 70)
    with pytest.raises(AssertionError, match="clock"):
        leader.propose(b"", 1, TimestampMs(69))


def test_leader_rejects_proposals_at_uncommitted_bytes_limit() -> None:
    """Pitfall 30."""
    cluster = Cluster(3, uncommitted_bytes_max=1000)
    leader = cluster.elect("n1")
    cluster.isolate("n1")
    accepted = 0
    while cluster.propose("n1", size=100):
        accepted += 1
    assert accepted == 8
    assert leader.is_busy
    assert leader.propose_clock(leader.clock_ms) is None
    cluster.heal()
    cluster.tick(count=3)
    assert (leader.is_busy, leader.uncommitted_bytes) == (False, 0)
    assert cluster.propose("n1") is not None


def test_leader_rejects_payload_too_large_for_append_message() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    assert leader.propose(bytes(PAYLOAD_BYTES_MAX + 1), 1, leader.clock_ms) is None
    largest = leader.propose(bytes(PAYLOAD_BYTES_MAX), 1, leader.clock_ms)
    assert largest is not None
    longest = NodeId("\N{LOCK}" * NODE_ID_CHARACTERS_MAX)
    most = INTEGER_MAX
    message = AppendRequest(most, longest, longest, most, most, most, most, (largest,))
    assert len(encode(message)) < MESSAGE_BYTES_MAX


# --- the follower appends -------------------------------------------------------------------------


def test_follower_rejects_append_without_matching_previous_entry() -> None:
    """Section 5.3: the consistency check."""
    core = follower(entries(1, 1, 2))
    assert append(core, (3, 2), entry(3, 4)) == AppendReply(9, N1, N2, True, 4)
    assert append(core, (6, 3), entry(3, 7)) == AppendReply(9, N1, N2, False, 0, 6, 5, 0)
    assert append(core, (3, 3), entry(3, 4)) == AppendReply(9, N1, N2, False, 0, 3, 3, 2)
    assert shape(core) == [(1, 1), (1, 2), (2, 3), (3, 4)]


def test_conflict_truncates_entry_and_all_later_entries() -> None:
    """Section 5.3."""
    core = follower(entries(1, 2, 2, 2))
    assert append(core, (1, 1), entry(1, 2), entry(3, 3)).match_index == 3
    assert shape(core) == [(1, 1), (1, 2), (3, 3)]
    assert core.log.stable_index == 1


def test_duplicate_append_does_not_truncate_log() -> None:
    """Figure 2, AppendEntries 3: only a conflict truncates."""
    core = follower(entries(1, 1, 1, 1))
    assert append(core, (0, 0), entry(1, 1), entry(1, 2)).match_index == 2
    assert append(core, (2, 1)).match_index == 2
    assert len(shape(core)) == 4
    assert core.log.stable_index == 4


def test_follower_commits_only_up_to_last_matched_entry() -> None:
    """Figure 2, AppendEntries 5, with "last new entry" read as "last entry compared"."""
    core = follower(entries(1, 1, 2))
    append(core, (1, 1), entry(1, 2), commit=3)
    assert core.commit_index == 2, "the third may not be the leader's"
    append(core, (2, 1), entry(3, 3), commit=9)
    assert core.commit_index == 3


def test_heartbeat_commits_only_if_index_and_term_match() -> None:
    """By log matching, an index and a term identify an entry and all entries before it."""
    core = follower(entries(1, 1, 2))
    for end, term, commit_index in ((3, 3, 0), (4, 2, 0), (2, 1, 2), (1, 1, 2)):
        core.step(Heartbeat(9, N2, N1, end, term, 0, 7))
        assert core.commit_index == commit_index
    reply = core.to_send_now.pop()
    assert reply == HeartbeatReply(9, N1, N2, 2, 7)


def test_append_that_starts_below_commit_index_skips_committed_entries() -> None:
    core = follower(entries(1, 1, 2))
    append(core, (3, 2), commit=3)
    assert append(core, (0, 0), entry(1, 1)).match_index == 3
    assert append(core, (1, 1), entry(1, 2), entry(2, 3), entry(3, 4)).match_index == 4
    assert core.commit_index == 3


def test_append_with_prev_index_inside_batch_is_rejected() -> None:
    """Entries are never split, so the conflict hint gives the start and term of the entry."""
    core = follower([entry(1, 1, 4), entry(2, 5, 9)])
    assert append(core, (7, 3)) == AppendReply(9, N1, N2, False, 0, 7, 5, 2)
    assert append(core, (7, 2)) == AppendReply(9, N1, N2, False, 0, 7, 5, 2)
    assert append(core, (2, 1)) == AppendReply(9, N1, N2, False, 0, 2, 1, 1)


def test_second_leader_in_same_term_is_ignored() -> None:
    """Section 5.2, election safety."""
    core = follower(entries(1))
    core.step(AppendRequest(9, N3, N1, 1, 1, 0, 0, (entry(9, 2),)))
    core.step(Heartbeat(9, N3, N1, 0, 0, 0, 0))
    assert (core.leader_id, core.last_index, core.has_ready()) == ("n2", 1, True)
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    leader.step(AppendRequest(1, N2, N1, 0, 0, 0, 0, ()))
    assert leader.is_leader
    assert not leader.has_ready()


# --- log repair -----------------------------------------------------------------------------------


FIGURE_7 = {
    "leader": entries(1, 1, 1, 4, 4, 5, 5, 6, 6, 6),
    "a": entries(1, 1, 1, 4, 4, 5, 5, 6, 6),
    "b": entries(1, 1, 1, 4),
    "c": entries(1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6),
    "d": entries(1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7),
    "e": entries(1, 1, 1, 4, 4, 4, 4),
    "f": entries(1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3),
}


@pytest.mark.parametrize("name", "abcdef")
def test_figure_7_follower_logs_converge_to_leader_log(name: str) -> None:
    """Section 5.3 and figure 7: missing entries, extra entries, or both, over several terms."""
    cluster = with_logs(n1=FIGURE_7["leader"], n2=FIGURE_7["a"], n3=FIGURE_7[name])
    cluster.core("n1").term = Term(7)
    cluster.partition(["n1", "n2"])
    cluster.elect("n1")
    cluster.heal()
    cluster.tick(count=3)
    assert cluster.shape("n3") == cluster.shape("n1")
    assert cluster.core("n3").commit_index == 11


def test_log_repair_needs_one_rejection_per_conflicting_term() -> None:
    """End of section 5.3."""
    cluster = with_logs(
        n1=entries(1, 1, *[4] * 300),
        n2=entries(1, 1, *[4] * 300),
        n3=entries(1, 1, *[2] * 100, *[3] * 200),
    )
    cluster.elect("n1")
    cluster.tick(count=3)
    assert cluster.shape("n3") == cluster.shape("n1")
    rejections = [m for m in cluster.sent_messages(AppendReply, "n3") if not m.accepted]
    assert len(rejections) <= 3


def test_leader_backs_up_to_its_last_entry_of_conflicting_term() -> None:
    """End of section 5.3: if both logs have that term, they match up to the leader's last entry in it."""
    cluster = with_logs(
        n1=entries(1, *[2] * 50, *[3] * 20),
        n2=entries(1, *[2] * 50, *[3] * 20),
        n3=entries(1, *[2] * 100),
    )
    cluster.elect("n1")
    cluster.tick(count=3)
    appends = cluster.sent_messages(AppendRequest, "n1", "n3")
    assert 51 in [message.prev_index for message in appends]
    assert min(message.prev_index for message in appends) == 51
    assert cluster.shape("n3") == cluster.shape("n1")


def test_conflict_hint_inside_batch_is_rounded_down_to_its_start() -> None:
    """The follower's batches may have different boundaries, and entries are never split."""
    cluster = with_logs(
        n1=[entry(1, 1, 3), entry(3, 4, 9), entry(3, 10, 20)],
        n2=[entry(1, 1, 3), entry(3, 4, 9), entry(3, 10, 20)],
        n3=[entry(1, 1, 3), entry(2, 4, 5), entry(2, 6, 7), entry(2, 8, 14)],
    )
    cluster.elect("n1")
    cluster.tick(count=3)
    assert cluster.shape("n3") == cluster.shape("n1")


# --- flow control --------------------------------------------------------------------------------


def test_inflight_appends_are_limited_by_message_count() -> None:
    """Thesis 10.2.1, and pitfall 30."""
    cluster = Cluster(3, inflight_messages_max=3, append_bytes_max=1)
    leader = cluster.elect("n1")
    for _ in range(9):
        cluster.propose("n1")
    ready = leader.ready()
    assert sum(message.to_id == N2 for message in ready.send_now) == 3
    cluster.disk("n1").persist(ready)
    leader.advance()
    assert not [m for m in leader.ready().send_now if m.to_id == N2], "the window is full"
    leader.advance()
    leader.step(AppendReply(1, N2, N1, True, 3))
    assert sum(message.to_id == N2 for message in leader.ready().send_now) == 2
    assert leader.status().peers[0].inflight_messages == 3


def test_inflight_appends_are_limited_by_bytes() -> None:
    cluster = Cluster(3, inflight_bytes_max=500, append_bytes_max=200)
    leader = cluster.elect("n1")
    for _ in range(20):
        cluster.propose("n1", size=100)
    ready = leader.ready()
    to_n2 = [message for message in ready.send_now if message.to_id == N2]
    sizes = [sum(map(entry_bytes, message.entries)) for message in to_n2]
    assert max(sizes) <= 200
    assert 500 <= sum(sizes) < 700
    cluster.disk("n1").persist(ready)
    cluster.send(ready.send_now)
    leader.advance()
    cluster.settle()
    assert cluster.core("n2").last_index == leader.last_index


def test_entry_larger_than_byte_limits_is_still_replicated() -> None:
    cluster = Cluster(3, append_bytes_max=100, inflight_bytes_max=100)
    cluster.elect("n1")
    cluster.propose("n1", size=5000)
    cluster.commit("n1")
    assert cluster.core("n2").last_index == 3


def test_leader_sends_one_probe_until_follower_replies() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.isolate("n3")
    leader.report_link_down(N3)
    leader.report_link_down(N3)
    assert leader.progress[N3].state is PeerState.PROBE
    for _ in range(5):
        cluster.commit("n1")
    assert len(cluster.sent_messages(AppendRequest, "n1", "n3")) == 2, "the no-op's, and one probe"
    cluster.heal()
    cluster.tick(count=2)
    assert leader.progress[N3].state is PeerState.REPLICATE
    assert cluster.core("n3").last_index == leader.last_index


def test_heartbeat_replies_repeat_probe_without_its_entries() -> None:
    """On a slow link, replies to earlier heartbeats keep arriving while the probe is in transit."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    sent = len(cluster.sent_messages(AppendRequest, "n1", "n3"))
    cluster.should_drop = lambda message: isinstance(message, AppendRequest) and message.to_id == N3
    leader.report_link_down(N3)
    cluster.commit("n1")
    cluster.tick(count=3)
    probes = cluster.sent_messages(AppendRequest, "n1", "n3")[sent:]
    assert [len(probe.entries) for probe in probes] == [1, 0, 0, 0]
    cluster.should_drop = lambda _: False
    cluster.tick()
    assert leader.progress[N3].match_index == leader.last_index


def test_heartbeats_detect_lost_append_and_trigger_resend() -> None:
    """Two heartbeats that find no progress reveal the loss. The leader retries indefinitely (section 5.3)."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.should_drop = lambda message: isinstance(message, AppendRequest) and message.to_id == N3
    for _ in range(3):
        cluster.commit("n1")
    cluster.should_drop = lambda _: False
    cluster.tick(count=3)
    assert cluster.core("n3").last_index == leader.last_index == leader.progress[N3].match_index


def test_heartbeats_do_not_resend_appends_while_follower_progresses() -> None:
    """Reads can trigger a heartbeat in every event-loop iteration, which must not double the appends."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    sent = len(cluster.sent_messages(AppendRequest, "n1", "n2"))
    for _ in range(10):
        cluster.read("n1")
        cluster.propose("n1")
        cluster.settle()
    assert leader.commit_index == 11
    assert len(cluster.sent_messages(AppendRequest, "n1", "n2")) == sent + 10


def test_next_heartbeat_recovers_from_lost_append_reply() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.should_drop = lambda message: isinstance(message, AppendReply)
    cluster.propose("n1")
    cluster.settle()
    assert leader.commit_index == 1
    cluster.tick()
    assert leader.commit_index == 2


def test_stale_and_invalid_replies_do_not_change_progress() -> None:
    """Pitfall 4."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.commit("n1", commands=5)
    cluster.commit("n1", commands=5)
    progress = leader.progress[N2]

    def state() -> tuple[object, ...]:
        return progress.match_index, progress.next_index, progress.state, leader.commit_index

    before = state()
    assert before == (11, 12, PeerState.REPLICATE, 11)
    for reply in (
        AppendReply(1, N2, N1, True, 6),  # late
        AppendReply(1, N2, N1, True, 99),  # beyond the end of the log
        AppendReply(1, N2, N1, False, 0, 6, 2, 0),  # late: the logs match there by now
        AppendReply(1, NodeId("n9"), N1, True, 11),  # unknown server
        HeartbeatReply(1, NodeId("n9"), N1, 11, 5),
        HeartbeatReply(1, N2, N1, 8, 2**60),
    ):
        leader.step(reply)
        assert state() == before
    cluster.settle()
    entry = cluster.propose("n1", commands=5)
    assert entry is not None
    leader.step(AppendReply(1, N2, N1, True, entry.first))  # inside an entry
    assert progress.match_index == 11
    progress.probe_from(Index(12))
    leader.step(AppendReply(1, N2, N1, False, 0, 14, 13, 0))  # not the probed index
    assert progress.next_index == 12


def test_rejected_append_resets_pipeline_to_match_index() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    for _ in range(3):
        cluster.propose("n1")
        cluster.begin("n1")
        cluster.finish("n1")
    progress = leader.progress[N2]
    assert (progress.next_index, len(progress.window)) == (5, 3)
    leader.step(AppendReply(1, N2, N1, False, 0, 3, 2, 0))
    assert (progress.state, progress.next_index, len(progress.window)) == (PeerState.PROBE, 2, 0)
    cluster.settle()
    assert progress.match_index == 4


def test_follower_that_restarts_with_truncated_log_catches_up() -> None:
    """Pitfall 26: the follower's log was corrupt, and the leader has not changed."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    for _ in range(5):
        cluster.commit("n1")
    cluster.crash("n3")
    cluster.disk("n3").cut(Index(3))
    cluster.restart("n3", ack_watermark=(Term(1), Index(6)))
    leader.report_link_up(N3, same_incarnation=False)
    assert leader.progress[N3].match_index == 0
    cluster.commit("n1")
    assert cluster.core("n3").last_index == leader.last_index == 7
    assert leader.progress[N3].match_index == 7


def test_status_shows_every_peer() -> None:
    cluster = Cluster(3, learners=1)
    leader = cluster.elect("n1")
    cluster.isolate("n3")
    for _ in range(3):
        cluster.tick("n1")
    cluster.commit("n1")
    status = leader.status()
    assert (status.role, status.leader_id, status.term) == ("leader", "n1", 1)
    assert (status.last_log_index, status.last_log_term, status.commit_index) == (2, 1, 2)
    assert (status.last_applied, status.snapshot_index, status.snapshot_term) == (2, 0, 0)
    n2, n3, n4 = status.peers
    assert (n2.id, n2.is_voter, n2.match_index, n2.next_index) == ("n2", True, 2, 3)
    assert (n2.state, n2.is_active, n2.replication_lag) == ("replicate", True, 0)
    assert (n3.last_active, n3.replication_lag, n3.consecutive_failures) == (3, 1, 2)
    assert (n4.id, n4.is_voter) == ("n4", False)
    assert cluster.core("n2").status().peers == ()
    assert cluster.core("n4").status().role == "learner"


# --- Progress and InflightWindow ------------------------------------------------------------------


def test_inflight_window_frees_acknowledged_messages() -> None:
    window = InflightWindow(bytes_max=100, messages_max=3)
    window.add(Index(5), 60)
    window.add(Index(9), 60)
    assert window.is_full
    window.free(Index(8))
    assert (len(window), window.bytes, window.is_full) == (1, 60, False)
    with pytest.raises(AssertionError):
        window.add(Index(9), 1)
    window.clear()
    assert (len(window), window.bytes) == (0, 0)


def test_sending_while_progress_is_paused_fails_assertion() -> None:
    progress = Progress(N2, Index(4), 0, InflightWindow(10, 1))
    progress.on_sent(Index(6), 5)
    with pytest.raises(AssertionError):
        progress.on_sent(Index(6), 5)
    progress.await_snapshot()
    assert progress.is_paused
    assert noop(Term(1), Index(1), TimestampMs(0)).last == 1
