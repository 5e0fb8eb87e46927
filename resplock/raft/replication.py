"""The leader's side of log replication: send appends and heartbeats, process replies, and commit.

Pure. `flush` builds the messages when the next `Ready` is created, so everything proposed in one event-loop
turn is sent together.

Invariants:

- An entry is committed once it is durable on a quorum AND is from the leader's own term. Entries of earlier
  terms are committed with it, never by counting replicas (Raft paper, 5.4.2, figure 8).
- The leader counts toward the quorum only for entries that it has synced (`RaftLog.stable_index`).
"""

from resplock import limits
from resplock.raft import stale_disk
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


def start_term(replica: Replica) -> None:
    """Append the no-op of a new leader (Raft paper, section 8)."""
    append(replica, noop(replica.term, replica.term_start, replica.clock_ms))


def append(replica: Replica, entry: Entry) -> None:
    """Append an entry of the leader's own term."""
    assert replica.role is Role.LEADER
    assert entry.term == replica.term
    assert entry.stamp_ms >= replica.log.last_timestamp_ms, (
        "the replicated clock must not go backward"
    )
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
            progress.unacked_heartbeats += 1
    if replica.quorum_first:
        choose_eager_followers(replica)
    if replica.transferee is not None:
        continue_transfer(replica)
    if replica.config.check_quorum and not _has_quorum_contact(replica):
        # The first slow sync of a fast disk blocks its follower, which can announce it only afterward.
        if _has_quorum_contact(replica, sync_ticks=2 * replica.config.election_ticks):
            replica.is_muted = True
        else:
            replica.become_follower(replica.term, None)


def _has_quorum_contact(replica: Replica, sync_ticks: int = 0) -> bool:
    """Return whether the leader has heard from a quorum, counting itself, within an election timeout.

    sync_ticks: the least additional time for each connected follower that has entries to sync.
    """
    contacts = []
    for peer in replica.voting_peers:
        grace = replica.grace_ticks.get(peer.id, 0)
        if peer.match_index < replica.log.last_index and peer.id not in replica.links_down:
            grace = max(grace, sync_ticks)
        contacts.append(peer.last_active + grace)
    last_contact = replica.quorum_value(replica.now, contacts)
    return replica.now - last_contact < replica.config.election_ticks


def is_active(replica: Replica, progress: Progress) -> bool:
    """Return whether the leader has heard from the server within an election timeout."""
    return replica.now - progress.last_active < replica.config.election_ticks


def is_reachable(replica: Replica, progress: Progress) -> bool:
    """Return whether the follower is active (`is_active`) and connected."""
    return is_active(replica, progress) and progress.id not in replica.links_down


# --- eager followers -----------------------------------------------------------------------------


def choose_eager_followers(replica: Replica) -> None:
    """Pick the most up-to-date followers to get new entries immediately, and flush to all followers."""
    reachable = [
        peer
        for peer in replica.voting_peers
        if peer.state is PeerState.REPLICATE and is_reachable(replica, peer)
    ]
    # On a tie, keep the current eager followers, so that the choice does not alternate.
    reachable.sort(
        key=lambda peer: (-peer.match_index, peer.id not in replica.eager_followers, peer.id)
    )
    replica.eager_followers = frozenset(
        peer.id for peer in reachable[: replica.membership.quorum - 1]
    )
    replica.lazy_appends_due = replica.appends_due = True


def _can_defer_appends(replica: Replica, progress: Progress) -> bool:
    """Return whether appends to this follower can be deferred to the next tick.

    This requires that the eager followers form a quorum with the leader, and that no leadership transfer is
    in progress. Appends to a learner are never deferred, because its lag decides when it is promoted.
    """
    eager, down = replica.eager_followers, replica.links_down
    return (
        replica.quorum_first
        and not replica.lazy_appends_due
        and progress.id not in eager
        and progress.state is PeerState.REPLICATE
        and replica.transferee is None
        and len(eager - down if down else eager) >= replica.membership.quorum - 1
        and any(peer is progress for peer in replica.voting_peers)
    )


def followers_are_quorum(replica: Replica) -> bool:
    """Return whether the followers that get entries immediately form a quorum without the leader."""
    peers, quorum = replica.voting_peers, replica.membership.quorum
    # With `quorum_first`, the eager followers are one short of a quorum by design.
    if replica.quorum_first or len(peers) < quorum:
        return False
    return sum(is_reachable(replica, peer) for peer in peers) >= quorum


# --- transfers (see `leadership_transfer`) --------------------------------------------------------


def best_transferee(replica: Replica) -> Progress | None:
    """Return the most up-to-date reachable voter other than the leader, preferring a fast disk."""
    reachable = [peer for peer in replica.voting_peers if is_reachable(replica, peer)]
    grace = replica.grace_ticks
    return max(reachable, key=lambda peer: (peer.match_index, -grace.get(peer.id, 0)), default=None)


def send_timeout_now(replica: Replica) -> None:
    """Send TimeoutNow to the transferee if it has the whole log (thesis 3.10)."""
    assert replica.transferee is not None
    if replica.progress[replica.transferee].match_index == replica.log.last_index:
        replica.send_now(TimeoutNow(replica.term, replica.id, replica.transferee))


def continue_transfer(replica: Replica) -> None:
    """Resend TimeoutNow on each tick in case it was lost. Abort the transfer after an election timeout."""
    assert replica.transferee is not None
    # A slow transferee must catch up and then persist its vote. New entries would make it lose the election.
    grace = 2 * replica.grace_ticks.get(replica.transferee, 0)
    if replica.now - replica.transfer_started_at >= replica.config.election_ticks + grace:
        replica.transferee = None
    else:
        send_timeout_now(replica)


# --- sending -------------------------------------------------------------------------------------


def flush(replica: Replica) -> None:
    """Queue the heartbeats and appends that are due, for the next `Ready`."""
    if replica.reads.has_queued and not _confirm_by_lease(replica):
        start_read_round(replica)
    elif replica.heartbeat_due and replica.lease is not None:
        start_read_round(replica)  # the round ties each reply to a send time
    if replica.is_muted or replica.is_stalled:
        # Drop what is due, or send everything that was dropped.
        was_muted = replica.is_muted
        replica.is_muted = replica.is_silent or (was_muted and not _has_quorum_contact(replica))
        if was_muted or replica.is_muted:
            replica.heartbeat_due = replica.appends_due = not replica.is_muted
    if replica.heartbeat_due:
        replica.heartbeat_due = False
        _send_heartbeats(replica)
    if replica.appends_due:
        replica.appends_due = False
        for progress in replica.progress.values():
            if not _can_defer_appends(replica, progress):
                _send_appends(replica, progress)
        replica.lazy_appends_due = False


def _confirm_by_lease(replica: Replica) -> bool:
    """Confirm the waiting reads if the lease is valid (thesis 6.4.1). Return whether it was valid."""
    if replica.lease is None or not replica.lease.is_valid(replica.clock_ms):
        return False
    replica.reads.confirm_by_lease(replica.log.commit_index)
    return True


def start_read_round(replica: Replica) -> None:
    """Start a round of heartbeats, which confirms the leader and the waiting reads."""
    replica.reads.start_round(replica.log.commit_index)
    if replica.lease is not None:
        replica.lease.record_round(replica.reads.round, replica.clock_ms)
    confirm_reads(replica)  # a sole voter is its own quorum
    replica.heartbeat_due = True


def schedule_appends(replica: Replica, progress: Progress) -> None:
    """Schedule appends for the next `Ready` if this follower needs entries and is not paused."""
    if replica.role is Role.LEADER and not progress.is_paused:
        if progress.needs_append(replica.log.last_index):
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
                unix_offset_ms=replica.unix_offset_ms,
            )
        )


def _send_appends(replica: Replica, progress: Progress) -> None:
    """Send entries until the follower has been sent all of them, or flow control pauses it."""
    log, sent_bytes = replica.log, 0
    while not progress.is_paused and progress.needs_append(log.last_index):
        # Reading a whole window from disk can outlast an election timeout. Each reply schedules more.
        if progress.next_index < log.tail_first and sent_bytes >= limits.CATCH_UP_BYTES_PER_READY:
            return
        prev_index = Index(progress.next_index - 1)
        prev_term = log.term_at(prev_index)
        entries = log.entries_from(progress.next_index, replica.config.append_bytes_max)
        # The entries that the follower needs were compacted.
        if prev_term is None or entries is None:
            _request_snapshot(replica, progress)
            return
        _send_append(replica, progress, prev_term, entries)
        last = Index(entries[-1].last) if entries else prev_index
        size = sum(entry_bytes(entry) for entry in entries)
        progress.on_sent(last, size)
        sent_bytes += size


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


def _request_snapshot(replica: Replica, progress: Progress) -> None:
    """Request a snapshot for a follower whose next entries were compacted, or pause it if it is inactive."""
    if is_active(replica, progress):
        progress.await_snapshot()
        replica.snapshot_requests.append(progress.id)
    else:
        progress.pause()


# --- replies ---------------------------------------------------------------------------------


def on_append_reply(replica: Replica, message: AppendReply) -> None:
    """Update a follower's progress from an accepted or rejected append."""
    progress = replica.progress.get(message.from_id)
    if progress is None:
        return
    progress.record_activity(replica.now)
    if message.accepted:
        _on_match(replica, progress, Index(message.match_index))
    else:
        _on_conflict(replica, progress, message)


def on_heartbeat_reply(replica: Replica, message: HeartbeatReply) -> None:
    """Process a heartbeat reply: confirm reads, update the match index, and recover from lost messages."""
    progress = replica.progress.get(message.from_id)
    if progress is None:
        return
    progress.record_activity(replica.now)
    # A faulty peer must not be able to confirm a round that has not started.
    round = min(message.round, replica.reads.round)
    progress.acked_round = max(progress.acked_round, round)
    # The reply extends the lease only if the voter ignores candidates for as long as the lease assumes.
    if message.promise_ms >= replica.config.promise_ms:
        progress.leased_round = max(progress.leased_round, round)
    confirm_reads(replica)
    if message.match_index > progress.match_index:
        _on_match(replica, progress, Index(message.match_index))
    # `_on_match` may have committed this leader's own removal, which makes it step down.
    # Reads can start many rounds during one sync of the follower, so the check runs only once per tick.
    if replica.role is Role.LEADER and progress.checked_at < replica.now:
        progress.checked_at = replica.now
        _recover_lost_messages(replica, progress, Index(message.match_index))


def confirm_reads(replica: Replica) -> None:
    """Confirm the ReadIndex rounds that a quorum acknowledged, and extend the lease if it also promised."""
    rounds = [peer.acked_round for peer in replica.voting_peers]
    replica.reads.confirm(replica.quorum_value(replica.reads.round, rounds))
    if replica.lease is not None:
        rounds = [peer.leased_round for peer in replica.voting_peers]
        replica.lease.confirm(replica.quorum_value(replica.reads.round, rounds))


def _recover_lost_messages(replica: Replica, progress: Progress, match_index: Index) -> None:
    """Check with an empty append whether an unanswered probe or a stalled pipeline has lost a message.

    match_index: the match index in the follower's heartbeat reply.
    """
    match progress.state:
        case PeerState.PROBE:
            # The probe may still be in transit on a slow link, so do not repeat its entries.
            if progress.probe_sent:
                _send_empty_append(replica, progress)
            schedule_appends(replica, progress)
        case PeerState.REPLICATE:
            if progress.on_heartbeat_reply(match_index):
                _send_empty_append(replica, progress)
        case PeerState.SNAPSHOT:
            pass


def _send_empty_append(replica: Replica, progress: Progress) -> None:
    """Send an empty append at `next_index`, which the follower rejects if it lacks any earlier entry."""
    prev_term = replica.log.term_at(Index(progress.next_index - 1))
    # That entry was compacted. Probing from the match index leads to a snapshot.
    if prev_term is None:
        progress.probe_from(Index(progress.match_index + 1))
        schedule_appends(replica, progress)
    else:
        _send_append(replica, progress, prev_term, ())


def _on_match(replica: Replica, progress: Progress, match_index: Index) -> None:
    """Record that the follower has durably replicated up to `match_index`, and try to commit."""
    if not _is_valid_match_index(replica, match_index):
        return
    if progress.on_accepted(match_index):
        # The follower can now continue from the retained log, so it need not wait for the snapshot.
        if progress.state is PeerState.SNAPSHOT and match_index + 1 >= replica.log.first_index:
            progress.probe_from(Index(match_index + 1))
        if replica.transferee == progress.id:
            send_timeout_now(replica)
        if match_index > replica.log.commit_index:
            advance_commit(replica)
    schedule_appends(replica, progress)


def _is_valid_match_index(replica: Replica, index: Index) -> bool:
    """Validate an index from a peer: return whether it is the last index of an entry, or was compacted."""
    log = replica.log
    if index >= log.last_index:
        return index == log.last_index
    entry = log.entry_at(index)
    return entry is None or entry.last == index


def _on_conflict(replica: Replica, progress: Progress, message: AppendReply) -> None:
    """Back up `next_index` after the follower rejected an append at `prev_index`."""
    if message.prev_index <= progress.match_index:
        _on_rejected_match(replica, progress, message)
        return
    match progress.state:
        case PeerState.REPLICATE:
            progress.probe_from(Index(progress.match_index + 1))
        case PeerState.PROBE:
            if message.prev_index != progress.next_index - 1:
                return  # a delayed reply to an earlier probe
            progress.probe_from(_next_probe_index(replica, progress, message))
        case PeerState.SNAPSHOT:
            return
    schedule_appends(replica, progress)


def _on_rejected_match(replica: Replica, progress: Progress, message: AppendReply) -> None:
    """Handle a follower that rejects an append at an index that it has already acknowledged.

    The reply is usually just delayed, so the leader asks again. A second rejection means that the follower
    has lost entries, because its VM was resumed from an old memory image.
    """
    # A later acknowledgment has superseded this rejection, or a snapshot is on its way anyway.
    if message.prev_index < progress.match_index or progress.state is PeerState.SNAPSHOT:
        return
    if progress.is_verifying_match:
        on_peer_restarted(replica, progress.id)
    else:
        progress.verify_match()
        _send_empty_append(replica, progress)


def _next_probe_index(replica: Replica, progress: Progress, message: AppendReply) -> Index:
    """Return the next index to probe, backing up a whole term at a time (Raft paper, end of 5.3).

    The result follows the leader's last entry of the conflicting term, if it has one. Otherwise it is the
    follower's first index of that term. That index may fall inside one of the leader's entries, which are
    never split, so it is rounded down to the start of the entry.
    """
    log = replica.log
    rejected = Index(message.prev_index)
    next_index = Index(message.conflict_index)
    if message.conflict_term:
        low, term = progress.match_index, Term(message.conflict_term)
        last = log.last_index_with_term_at_most(term, low, Index(rejected - 1))
        if log.term_at(last) == term:
            next_index = Index(last + 1)
    # Whatever the hint says, back up by at least one index, but never into the part that is known to match.
    next_index = Index(max(min(next_index, rejected), progress.match_index + 1))
    return log.start_of(next_index)


def on_link_down(replica: Replica, id: NodeId) -> None:
    """Probe a follower whose connection broke, because in-flight messages may be lost."""
    progress = replica.progress.get(id)
    if progress is not None and progress.state is PeerState.REPLICATE:
        progress.probe_from(Index(progress.match_index + 1))
        schedule_appends(replica, progress)


def on_link_up(replica: Replica, id: NodeId) -> None:
    """Resend the probe after a reconnect, because messages sent while disconnected were lost."""
    progress = replica.progress.get(id)
    if progress is not None and progress.state is PeerState.PROBE:
        progress.probe_sent = False
        schedule_appends(replica, progress)


def on_peer_restarted(replica: Replica, id: NodeId) -> None:
    """Probe a restarted follower from the end of the log, since it may have lost acknowledged entries."""
    progress = replica.progress.get(id)
    if progress is not None:
        # Remember what the follower has acknowledged before resetting it, to detect a stale disk.
        replica.update_watermarks()
        progress.reset(Index(replica.log.last_index + 1))
        schedule_appends(replica, progress)


# --- committing ----------------------------------------------------------------------------------


def advance_commit(replica: Replica) -> None:
    """Commit the entries that are durable on a quorum. Step down if this commits the leader's removal."""
    log = replica.log
    index = quorum_match_index(replica)
    if index <= log.commit_index or not may_commit_by_count(replica, index):
        return
    # This commits the active configuration, which may remove a server.
    if log.commit_index < replica.membership.index <= index:
        _notify_removed(replica)
    replica.commit_to(index)
    if not replica.was_caught_up or replica.has_stale_log:
        stale_disk.mark_caught_up(replica)
    if not replica.is_voter and replica.membership.index <= index:
        _send_heartbeats(replica)  # announce the commit before the next election
        transferee = best_transferee(replica)
        if transferee is not None:
            replica.send_now(TimeoutNow(replica.term, replica.id, transferee.id))
        replica.become_follower(replica.term, None)


def _notify_removed(replica: Replica) -> None:
    """Notify the servers whose removal is being committed.

    They receive no more entries. A server that misses the notice gets it in reply to its next pre-vote
    request.
    """
    membership = replica.membership
    before = membership.committed(replica.log.commit_index).removed
    for tombstone in membership.configuration.removed:
        id, _, uuid = tombstone.rpartition("/")
        if tombstone not in before and id != replica.id:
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


def quorum_match_index(replica: Replica) -> Index:
    """Return the highest index that is durable on a quorum."""
    if replica.is_voter and not replica.voting_peers:
        return replica.log.stable_index
    matches: list[int] = [peer.match_index for peer in replica.voting_peers]
    return Index(replica.quorum_value(replica.log.stable_index, matches))


def may_commit_by_count(replica: Replica, index: Index) -> bool:
    """Return whether the entry at `index` is from the leader's term (Raft paper, 5.4.2)."""
    return index >= replica.term_start
