"""The follower's side of log replication: handle appends and heartbeats from the leader.

Pure. Invariants:

- The log is truncated only at an entry with a conflicting term, never because of a short or delayed message,
  and never at or below the commit index (Raft paper, 5.3).
- The match index in a reply was verified against the current leader's log, and is durable before the reply is
  sent.
- The commit index never advances beyond the verified prefix.
"""

from collections.abc import Sequence

from resplock.raft import stale_disk
from resplock.raft.entries import Entry
from resplock.raft.messages import AppendReply, AppendRequest, Heartbeat, HeartbeatReply
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, Term, TimestampMs


def on_heartbeat(replica: Replica, message: Heartbeat) -> None:
    """Advance the commit index from a heartbeat, and reply with the match index and lease promise."""
    if not _accept_leader(replica, message):
        return
    end, term = Index(message.commit_index), Term(message.commit_term)
    # A log that has the leader's last committed entry matches the leader's log up to that entry.
    if end > replica.log.commit_index and replica.log.matches(end, term):
        commit(replica, end, end)
    # Stale disk detection needs to know when this server first has, or again has, all committed entries.
    if not replica.was_caught_up or replica.has_stale_log:
        stale_disk.on_leader_commit(replica, end, term)
    if replica.is_silent:
        return
    # The reply does not wait for a sync, so neither do reads and leases.
    replica.send_now(
        HeartbeatReply(
            replica.term,
            replica.id,
            message.from_id,
            min(replica.verified_index, replica.log.stable_index),
            message.round,
            replica.config.promise_ms if replica.config.lease else 0,
        )
    )


def on_append(replica: Replica, message: AppendRequest) -> None:
    """Handle AppendEntries: append the entries if the log matches at `prev_index`, or reject them."""
    if not _accept_leader(replica, message):
        return
    log = replica.log
    prev_index = Index(message.prev_index)
    if prev_index == log.last_index and message.prev_term == log.last_term:
        _extend(replica, message)
        return
    # Committed entries match every leader's log, so skip the committed part of a delayed message.
    matched_index = max(prev_index, log.commit_index)
    if matched_index == prev_index and not log.matches(prev_index, Term(message.prev_term)):
        _reject(replica, message)
        return
    entries = [entry for entry in message.entries if entry.last > matched_index]
    # Only a faulty leader sends such entries, so the message is dropped without a reply.
    if entries and not _can_append_after(replica, matched_index, entries[0]):
        return
    _merge_entries(replica, entries)
    verified = Index(entries[-1].last) if entries else matched_index
    commit(replica, Index(message.commit_index), verified)
    _acknowledge(replica, message.from_id)


def _extend(replica: Replica, message: AppendRequest) -> None:
    """Handle the common case, in which the new entries start right after the end of the log."""
    for entry in message.entries:
        if not _can_append_after(replica, replica.log.last_index, entry):
            return
        replica.append(entry)
    commit(replica, Index(message.commit_index), replica.log.last_index)
    _acknowledge(replica, message.from_id)


def _acknowledge(replica: Replica, leader_id: NodeId) -> None:
    """Acknowledge the verified prefix after the next sync. One reply covers all appends until then."""
    queued = replica.to_send_after_persist
    if queued and isinstance(last := queued[-1], AppendReply) and last.accepted:
        queued.pop()
    replica.send(AppendReply(replica.term, replica.id, leader_id, True, replica.verified_index))


def _can_append_after(replica: Replica, matched_index: Index, entry: Entry) -> bool:
    """Return whether `entry` can directly follow the index `matched_index`. Always true for a
    correct leader.
    """
    term = replica.log.term_at(matched_index)
    assert term is not None, "entries after the commit index must not be compacted"
    return entry.first == matched_index + 1 and entry.term >= term


def _accept_leader(replica: Replica, message: AppendRequest | Heartbeat) -> bool:
    """Accept the sender as this term's leader. Return False if the term already has a different leader."""
    # The passive role is follower or learner. A candidate yields to the leader of its own term.
    if replica.leader_id is None or replica.role is not replica.passive_role:
        if replica.role is Role.LEADER:
            return False
        replica.become_follower(replica.term, message.from_id)
    elif replica.leader_id != message.from_id:
        return False
    replica.election_elapsed = 0
    replica.last_leader_contact = replica.now
    replica.leader_commit_index = Index(message.commit_index)
    _record_leader_clock(replica, Term(message.term), TimestampMs(message.clock_ms))
    return True


def _record_leader_clock(replica: Replica, term: Term, clock_ms: TimestampMs) -> None:
    """Record the latest clock of the latest leader. A higher term wins even if its clock is behind."""
    if term > replica.leader_clock_term:
        replica.leader_clock_term, replica.leader_clock_ms = term, clock_ms
    elif term == replica.leader_clock_term:
        replica.leader_clock_ms = TimestampMs(max(replica.leader_clock_ms, clock_ms))


def _merge_entries(replica: Replica, entries: Sequence[Entry]) -> None:
    """Truncate any conflicting entries, then append the missing ones."""
    position = first_missing(replica, entries)
    if position == len(entries):
        return
    first = Index(entries[position].first)
    if first <= replica.log.last_index:
        replica.truncate(first)
    for entry in entries[position:]:
        replica.append(entry)


def first_missing(replica: Replica, entries: Sequence[Entry]) -> int:
    """Return the position of the first entry that is not in the log, or `len(entries)` if all are."""
    log = replica.log
    for position, entry in enumerate(entries):
        if not log.matches(Index(entry.last), Term(entry.term)):
            return position
    return len(entries)


def commit(replica: Replica, leader_commit: Index, verified: Index) -> None:
    """Advance the commit index to `leader_commit`, capped at `verified`, the end of the matching prefix."""
    log = replica.log
    replica.verified_index = Index(max(replica.verified_index, verified))
    end = Index(min(leader_commit, verified))
    # The commit index must never split an entry, even if a faulty leader asks for that.
    if end > log.commit_index and log.is_entry_end(end):
        replica.commit_to(end)


def _reject(replica: Replica, message: AppendRequest) -> None:
    """Reject an append, with a hint of how far the leader should back up (Raft paper, end of 5.3).

    The hint is the first index of the conflicting term, or the index after the log's end if the log is too
    short. It is always above the commit index, because committed entries cannot conflict.
    """
    log = replica.log
    prev_index = Index(message.prev_index)
    conflict_index, conflict_term = Index(log.last_index + 1), Term(0)
    if prev_index <= log.last_index:
        found = log.term_at(prev_index)
        assert found is not None, "entries after the commit index must not be compacted"
        conflict_term = found
        older = log.last_index_with_term_at_most(Term(found - 1), log.commit_index, prev_index)
        conflict_index = Index(older + 1)
    replica.send(
        AppendReply(
            term=replica.term,
            from_id=replica.id,
            to_id=message.from_id,
            accepted=False,
            match_index=0,
            prev_index=prev_index,
            conflict_index=conflict_index,
            conflict_term=conflict_term,
        )
    )
