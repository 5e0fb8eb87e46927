"""The leader's side of log replication: send appends and heartbeats, process replies, and commit.

Pure. `flush` builds the messages when the next `Ready` is created, so everything proposed in one event-loop
turn is sent together.

Invariants:

- An entry is committed once it is durable on a quorum AND is from the leader's own term. Entries of earlier
  terms are committed with it, never by counting replicas (Raft paper, 5.4.2, figure 8).
- The leader counts toward the quorum only for entries that it has synced (`RaftLog.stable_index`).
"""

from __future__ import annotations

from resplock.raft import recollection
from resplock.raft.entries import Entry, noop
from resplock.raft.log import entry_bytes
from resplock.raft.messages import (
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    PreVoteReply,
    TimeoutNow,
)
from resplock.raft.progress import PeerState, Progress
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, Term

# --- appending -----------------------------------------------------------------------------------


def begin_term(replica: Replica) -> None:
    """Append the no-op of a new leader (Raft paper, section 8)."""
    append(replica, noop(replica.term, replica.term_start, replica.clock_ms))


def append(replica: Replica, entry: Entry) -> None:
    """Append an entry of the leader's own term."""
    assert replica.role is Role.LEADER
    assert entry.term == replica.term
    assert entry.stamp_ms >= replica.log.last_stamp_ms, "the replicated clock must not go backward"
    replica.append(entry)
    replica.uncommitted_bytes += entry_bytes(entry)
    if replica.progress:
        replica.appends_due = True


# --- time ----------------------------------------------------------------------------------------


def tick(replica: Replica) -> None:
    """Advance the leader's timers: schedule heartbeats, and step down without a quorum (thesis 6.2)."""
    replica.heartbeat_elapsed += 1
    if replica.heartbeat_elapsed >= replica.config.heartbeat_ticks:
        replica.heartbeat_elapsed = 0
        replica.heartbeat_due = True
        for progress in replica.progress.values():
            progress.unanswered += 1
    if replica.quorum_first:
        choose_eager_followers(replica)
    if replica.transferee is not None:
        continue_transfer(replica)
    if replica.config.check_quorum and not _has_quorum_contact(replica):
        replica.become_follower(replica.term, None)


def _has_quorum_contact(replica: Replica) -> bool:
    now = replica.now
    heard = replica.reached_by_majority(now, [peer.last_active for peer in replica.voting_peers])
    return now - heard < replica.config.election_ticks


def is_active(replica: Replica, progress: Progress) -> bool:
    """Return whether the leader has heard from the server within an election timeout."""
    return replica.now - progress.last_active < replica.config.election_ticks


def is_reachable(replica: Replica, progress: Progress) -> bool:
    """Return whether the follower is active (`is_active`) and connected."""
    return is_active(replica, progress) and progress.id not in replica.links_down


# --- eager followers -----------------------------------------------------------------------------


def choose_eager_followers(replica: Replica) -> None:
    """Pick the most up-to-date followers to get new entries immediately, and flush to all followers."""
    there = [
        peer
        for peer in replica.voting_peers
        if peer.state is PeerState.REPLICATE and is_reachable(replica, peer)
    ]
    there.sort(
        key=lambda peer: (-peer.match_index, peer.id not in replica.eager_followers, peer.id)
    )
    replica.eager_followers = frozenset(peer.id for peer in there[: replica.membership.quorum - 1])
    replica.lazy_appends_due = replica.appends_due = True


def _may_wait(replica: Replica, progress: Progress) -> bool:
    """Return whether appends to this follower can be deferred to the next tick.

    This requires that the eager followers form a quorum with the leader, and that no leadership transfer is
    in progress.
    """
    return (
        replica.quorum_first
        and not replica.lazy_appends_due
        and progress.id not in replica.eager_followers
        and progress.state is PeerState.REPLICATE
        and replica.transferee is None
        and len(replica.eager_followers - replica.links_down) >= replica.membership.quorum - 1
    )


def followers_are_quorum(replica: Replica) -> bool:
    """Return whether the followers that get entries immediately form a quorum without the leader."""
    peers, quorum = replica.voting_peers, replica.membership.quorum
    if replica.quorum_first or len(peers) < quorum:
        return False
    return sum([is_reachable(replica, peer) for peer in peers]) >= quorum


# --- transfers (see `leadership_transfer`) --------------------------------------------------------


def successor(replica: Replica) -> Progress | None:
    """Return the most up-to-date reachable voter other than the leader."""
    there = [peer for peer in replica.voting_peers if is_reachable(replica, peer)]
    return max(there, key=lambda peer: peer.match_index, default=None)


def hand_over(replica: Replica) -> None:
    """Send TimeoutNow to the transferee if it has the whole log (thesis 3.10)."""
    assert replica.transferee is not None
    if replica.progress[replica.transferee].match_index == replica.log.last_index:
        replica.send_now(TimeoutNow(replica.term, replica.id, replica.transferee))


def continue_transfer(replica: Replica) -> None:
    """Resend TimeoutNow on each tick in case it was lost. Abort the transfer after an election timeout."""
    if replica.now - replica.transfer_began >= replica.config.election_ticks:
        replica.transferee = None
    else:
        hand_over(replica)


# --- sending -------------------------------------------------------------------------------------


def flush(replica: Replica) -> None:
    """Queue the heartbeats and appends that are due, for the next `Ready`."""
    if replica.reads.is_asked and not _answer_by_lease(replica):
        _begin_round(replica)
    elif replica.heartbeat_due and replica.lease is not None:
        _begin_round(replica)  # the round ties each reply to a send time
    if replica.heartbeat_due:
        replica.heartbeat_due = False
        _send_heartbeats(replica)
    if replica.appends_due:
        replica.appends_due = False
        for progress in replica.progress.values():
            if not _may_wait(replica, progress):
                _send_appends(replica, progress)
        replica.lazy_appends_due = False


def _answer_by_lease(replica: Replica) -> bool:
    """Confirm the waiting reads if the lease is valid (thesis 6.4.1). Return whether it was valid."""
    if replica.lease is None or not replica.lease.holds(replica.clock_ms):
        return False
    replica.reads.answer_asked(replica.log.commit_index)
    return True


def _begin_round(replica: Replica) -> None:
    replica.reads.begin_round(replica.log.commit_index)
    if replica.lease is not None:
        replica.lease.sent(replica.reads.round, replica.clock_ms)
    confirm_reads(replica)  # a sole voter is its own quorum
    replica.heartbeat_due = True


def schedule_appends(replica: Replica, progress: Progress) -> None:
    """Schedule appends for the next `Ready` if this follower needs entries and is not paused."""
    if replica.role is Role.LEADER and not progress.is_paused:
        if progress.has_to_send(replica.log.last_index):
            replica.appends_due = True


def _send_heartbeats(replica: Replica) -> None:
    if not replica.progress:
        return
    commit_index = replica.log.commit_index
    commit_term = replica.log.term_at(commit_index)
    assert commit_term is not None
    for id in replica.progress:
        replica.send_now(
            Heartbeat(
                term=replica.term,
                from_id=replica.id,
                to_id=id,
                commit_index=commit_index,
                commit_term=commit_term,
                clock_ms=replica.clock_ms,
                round=replica.reads.round,
            )
        )


def _send_appends(replica: Replica, progress: Progress) -> None:
    """Send entries until the follower has been sent all of them, or flow control pauses it."""
    log = replica.log
    while not progress.is_paused and progress.has_to_send(log.last_index):
        prev_index = Index(progress.next_index - 1)
        prev_term = log.term_at(prev_index)
        entries = log.entries_from(progress.next_index, replica.config.append_bytes_max)
        if prev_term is None or entries is None:
            _want_snapshot(replica, progress)
            return
        _send_append(replica, progress, prev_term, entries)
        last = Index(entries[-1].last) if entries else prev_index
        progress.sent(last, sum(map(entry_bytes, entries)))


def _send_append(
    replica: Replica, progress: Progress, prev_term: Term, entries: tuple[Entry, ...]
) -> None:
    replica.send_now(
        AppendRequest(
            term=replica.term,
            from_id=replica.id,
            to_id=progress.id,
            prev_index=progress.next_index - 1,
            prev_term=prev_term,
            commit_index=replica.log.commit_index,
            clock_ms=replica.clock_ms,
            entries=entries,
        )
    )


def _want_snapshot(replica: Replica, progress: Progress) -> None:
    """Request a snapshot for a follower whose next entries were compacted, or pause it if it is inactive."""
    if is_active(replica, progress):
        progress.await_snapshot()
        replica.snapshots_wanted.append(progress.id)
    else:
        progress.pause()


# --- replies ---------------------------------------------------------------------------------


def on_append_reply(replica: Replica, message: AppendReply) -> None:
    """Update a follower's progress from an accepted or rejected append."""
    progress = replica.progress.get(message.from_id)
    if progress is None:
        return
    progress.heard(replica.now)
    if message.accepted:
        _on_match(replica, progress, Index(message.match_index))
    else:
        _on_conflict(replica, progress, message)


def on_heartbeat_reply(replica: Replica, message: HeartbeatReply) -> None:
    """Process a heartbeat reply: confirm reads, update the match index, and recover from lost messages."""
    progress = replica.progress.get(message.from_id)
    if progress is None:
        return
    progress.heard(replica.now)
    round = min(message.round, replica.reads.round)
    progress.acked_round = max(progress.acked_round, round)
    if message.promise_ms >= replica.config.promise_ms:
        progress.leased_round = max(progress.leased_round, round)
    confirm_reads(replica)
    if message.match_index > progress.match_index:
        _on_match(replica, progress, Index(message.match_index))
    if replica.role is Role.LEADER:
        _make_up_for_loss(replica, progress, Index(message.match_index))


def confirm_reads(replica: Replica) -> None:
    """Confirm the ReadIndex rounds that a quorum acknowledged, and extend the lease if it also promised."""
    rounds = [peer.acked_round for peer in replica.voting_peers]
    replica.reads.confirm(replica.reached_by_majority(replica.reads.round, rounds))
    if replica.lease is not None:
        rounds = [peer.leased_round for peer in replica.voting_peers]
        replica.lease.confirm(replica.reached_by_majority(replica.reads.round, rounds))


def _make_up_for_loss(replica: Replica, progress: Progress, match_index: Index) -> None:
    """Recover from possible message loss: resend the probe, or check a stalled pipeline.

    match_index: the match index in the follower's heartbeat reply.
    """
    match progress.state:
        case PeerState.PROBE:
            progress.probe_sent = False
            if progress.is_doubted:
                _ask_where(replica, progress)
            schedule_appends(replica, progress)
        case PeerState.REPLICATE:
            if progress.answered_heartbeat(match_index):
                _ask_where(replica, progress)
        case PeerState.SNAPSHOT:
            pass


def _ask_where(replica: Replica, progress: Progress) -> None:
    """Send an empty append at `next_index`, which the follower rejects if it lacks any earlier entry."""
    prev_term = replica.log.term_at(Index(progress.next_index - 1))
    if prev_term is None:
        progress.probe_from(Index(progress.match_index + 1))
        schedule_appends(replica, progress)
    else:
        _send_append(replica, progress, prev_term, ())


def _on_match(replica: Replica, progress: Progress, match_index: Index) -> None:
    """Record that the follower has durably replicated up to `match_index`, and try to commit."""
    if not _may_be_end(replica, match_index):
        return
    if progress.accepted(match_index):
        if progress.state is PeerState.SNAPSHOT and match_index + 1 >= replica.log.first_index:
            progress.probe_from(Index(match_index + 1))
        if replica.transferee == progress.id:
            hand_over(replica)
        if match_index > replica.log.commit_index:
            advance_commit(replica)
    schedule_appends(replica, progress)


def _may_be_end(replica: Replica, index: Index) -> bool:
    """Validate an index from a peer: return whether it is the last index of an entry, or was compacted."""
    log = replica.log
    if index >= log.last_index:
        return index == log.last_index
    entry = log.entry_at(index)
    return entry is None or entry.last == index


def _on_conflict(replica: Replica, progress: Progress, message: AppendReply) -> None:
    """Back up `next_index` after the follower rejected an append at `prev_index`."""
    if message.prev_index <= progress.match_index:
        _on_contradiction(replica, progress, message)
        return
    match progress.state:
        case PeerState.REPLICATE:
            progress.probe_from(Index(progress.match_index + 1))
        case PeerState.PROBE:
            if message.prev_index != progress.next_index - 1:
                return  # a delayed reply to an earlier probe
            progress.probe_from(_backed_up(replica, progress, message))
        case PeerState.SNAPSHOT:
            return
    schedule_appends(replica, progress)


def _on_contradiction(replica: Replica, progress: Progress, message: AppendReply) -> None:
    """Handle a follower that rejects an append at an index that it has already acknowledged.

    The reply is usually just delayed, so the leader asks again. A second rejection means that the follower
    has lost entries, because its VM was resumed from an old memory image.
    """
    if message.prev_index < progress.match_index or progress.state is PeerState.SNAPSHOT:
        return
    if progress.is_doubted:
        peer_restarted(replica, progress.id)
    else:
        progress.doubt()
        _ask_where(replica, progress)


def _backed_up(replica: Replica, progress: Progress, message: AppendReply) -> Index:
    """Return the next index to probe, backing up a whole term at a time (Raft paper, end of 5.3).

    The result follows the leader's last entry of the conflicting term, if it has one. Otherwise it is the
    follower's first index of that term. That index may fall inside one of the leader's entries, which are
    never split, so it is rounded down to the start of the entry.
    """
    log = replica.log
    rejected = Index(message.prev_index)
    behind = Index(message.conflict_index)
    if message.conflict_term:
        low, term = progress.match_index, Term(message.conflict_term)
        last = log.last_of_terms_up_to(term, low, Index(rejected - 1))
        if log.term_at(last) == term:
            behind = Index(last + 1)
    behind = Index(max(min(behind, rejected), progress.match_index + 1))
    return log.start_of(behind)


def lost_link(replica: Replica, id: NodeId) -> None:
    """Probe a follower whose connection broke, because in-flight messages may be lost."""
    progress = replica.progress.get(id)
    if progress is not None and progress.state is PeerState.REPLICATE:
        progress.probe_from(Index(progress.match_index + 1))
        schedule_appends(replica, progress)


def link_is_back(replica: Replica, id: NodeId) -> None:
    """Resend the probe after a reconnect, because messages sent while disconnected were lost."""
    progress = replica.progress.get(id)
    if progress is not None and progress.state is PeerState.PROBE:
        progress.probe_sent = False
        schedule_appends(replica, progress)


def peer_restarted(replica: Replica, id: NodeId) -> None:
    """Probe a restarted follower from the end of the log, since it may have lost acknowledged entries."""
    progress = replica.progress.get(id)
    if progress is not None:
        replica.note_marks()
        progress.restarted(Index(replica.log.last_index + 1))
        schedule_appends(replica, progress)


# --- committing ----------------------------------------------------------------------------------


def advance_commit(replica: Replica) -> None:
    """Commit the entries that are durable on a quorum. Step down if this commits the leader's removal."""
    log = replica.log
    index = majority_match(replica)
    if index <= log.commit_index or not may_commit_by_count(replica, index):
        return
    if log.commit_index < replica.membership.index <= index:
        _tell_removed(replica)
    replica.commit_to(index)
    if not replica.has_had_all or replica.has_forgotten:
        recollection.has_all(replica)
    if not replica.is_voter and replica.membership.index <= index:
        _send_heartbeats(replica)  # announce the commit before the next election
        heir = successor(replica)
        if heir is not None:
            replica.send_now(TimeoutNow(replica.term, replica.id, heir.id))
        replica.become_follower(replica.term, None)


def _tell_removed(replica: Replica) -> None:
    """Notify the servers whose removal is being committed.

    They receive no more entries. A server that misses the notice gets it in reply to its next pre-vote
    request.
    """
    membership = replica.membership
    before = membership.committed(replica.log.commit_index).removed
    for gone in membership.configuration.removed:
        id, _, uuid = gone.rpartition("/")
        if gone not in before and id != replica.id:
            replica.send_now(
                PreVoteReply(
                    replica.term,
                    replica.id,
                    NodeId(id),
                    replica.term,
                    granted=False,
                    removed=True,
                    uuid=uuid,
                )
            )


def majority_match(replica: Replica) -> Index:
    """Return the highest index that is durable on a quorum."""
    if replica.is_voter and not replica.voting_peers:
        return replica.log.stable_index
    matches = [peer.match_index for peer in replica.voting_peers]
    return Index(replica.reached_by_majority(replica.log.stable_index, matches))


def may_commit_by_count(replica: Replica, index: Index) -> bool:
    """Return whether the entry at `index` is from the leader's term (Raft paper, 5.4.2)."""
    return index >= replica.term_start
