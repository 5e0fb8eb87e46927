"""Leader-side proposals: command batches, clock entries, skips and membership changes.

Pure. A rejected proposal is never appended to the log.
"""

from typing import Final

from resplock import limits
from resplock.raft import replication
from resplock.raft.configurations import ChangeRejection, member_ids, new_voter, validate_change
from resplock.raft.entries import Configuration, Entry, EntryKind, SkippedRange, clock, config, skip
from resplock.raft.messages import PAYLOAD_BYTES_MAX
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.types import Index, TimestampMs

_new_tuple: Final = tuple.__new__
"""Builds a named tuple without its constructor, which is interpreted. Saves 1,000 instructions."""


def is_busy(replica: Replica) -> bool:
    """Return whether too many bytes of this term's entries are not yet committed and applied."""
    return replica.uncommitted_bytes >= replica.config.uncommitted_bytes_max


def propose_batch(
    replica: Replica, payload: bytes, commands: int, stamp_ms: TimestampMs
) -> Entry | None:
    """Append and return one entry for a batch of commands. Return None if the proposal is rejected.

    An entry that does not fit in a message must never enter the log, because no leader could replicate it.
    """
    assert 1 <= commands <= limits.BATCH_COMMANDS_MAX
    if len(payload) > PAYLOAD_BYTES_MAX:
        return None
    if replica.role is not Role.LEADER or replica.transferee is not None or is_busy(replica):
        return None
    first = replica.log.last_index + 1
    fields = replica.term, first, first + commands - 1, EntryKind.BATCH, stamp_ms, payload
    entry = _new_tuple(Entry, fields)
    replication.append(replica, entry)
    return entry


def propose_clock(replica: Replica, stamp_ms: TimestampMs) -> Entry | None:
    """Append and return an entry that only advances the replicated clock. Return None if rejected."""
    if replica.role is not Role.LEADER or replica.transferee is not None or is_busy(replica):
        return None
    entry = clock(replica.term, Index(replica.log.last_index + 1), stamp_ms)
    replication.append(replica, entry)
    return entry


def propose_skip(replica: Replica, skipped: SkippedRange) -> Entry | None:
    """Append and return a SKIP entry. Return None if the proposal is rejected.

    This is allowed while `is_busy`, because the commands to skip may be the cause of the backlog.
    """
    if replica.role is not Role.LEADER or replica.transferee is not None:
        return None
    assert skipped.last <= replica.log.commit_index, "only committed commands can be skipped"
    entry = skip(replica.term, Index(replica.log.last_index + 1), replica.clock_ms, skipped)
    replication.append(replica, entry)
    return entry


def propose_configuration(
    replica: Replica, configuration: Configuration
) -> Entry | ChangeRejection:
    """Append a membership change, which takes effect immediately, or return why it is rejected."""
    rejection = check_change(replica, configuration)
    if rejection is not None:
        return rejection
    index = Index(replica.log.last_index + 1)
    entry = config(replica.term, index, replica.clock_ms, configuration)
    replication.append(replica, entry)
    # If the last follower has just been removed, no heartbeat reply will confirm the pending reads.
    replication.confirm_reads(replica)
    return entry


def check_change(replica: Replica, configuration: Configuration) -> ChangeRejection | None:
    """Return why the membership change cannot be proposed now, or None if it can.

    The TERM_NOT_COMMITTED check is the fix for the known bug in chapter 4 of the thesis: without it, two
    leaders that each make one change could commit with disjoint quorums.
    """
    if replica.role is not Role.LEADER:
        return ChangeRejection.NOT_LEADER
    if replica.transferee is not None:
        return ChangeRejection.TRANSFERRING
    if replica.log.commit_index < replica.term_start:
        return ChangeRejection.TERM_NOT_COMMITTED
    if replica.membership.index > replica.log.commit_index:
        return ChangeRejection.CHANGE_IN_FLIGHT
    return (
        validate_change(replica.membership.configuration, configuration)
        or check_new_voter(replica, configuration)
        or check_new_quorum(replica, configuration)
    )


def check_new_voter(replica: Replica, configuration: Configuration) -> ChangeRejection | None:
    """Reject a new voter that has not caught up, because it could stall commits (thesis 4.2.1).

    A server has caught up if it is active, is close to the commit index, and its log includes both the
    leader's no-op and the active configuration, which lists it as a learner. It would not vote without a
    configuration in its log.
    """
    id = new_voter(replica.membership.configuration, configuration)
    if id is None:
        return None
    progress = replica.progress.get(id)
    if (
        progress is None
        or not replication.is_active(replica, progress)
        or progress.match_index < max(replica.term_start, replica.membership.index)
        or not is_near_commit(replica, progress.match_index)
    ):
        return ChangeRejection.NOT_CAUGHT_UP
    return None


def is_near_commit(replica: Replica, match_index: Index) -> bool:
    """Return whether a log that ends at `match_index` lacks only a few, recent committed commands.

    Both limits are needed: a few commands can be large, and a short burst can have many.
    """
    log, config = replica.log, replica.config
    if match_index >= log.commit_index:
        return True
    if log.commit_index - match_index > limits.PROMOTION_LAG_MAX:
        return False
    oldest, newest = log.entry_at(Index(match_index + 1)), log.entry_at(log.commit_index)
    if oldest is None or newest is None:
        return False  # compacted, so the server needs a snapshot first
    return newest.stamp_ms - oldest.stamp_ms < config.election_ticks * config.tick_ms


def check_new_quorum(replica: Replica, configuration: Configuration) -> ChangeRejection | None:
    """Reject a change that would leave too few live voters to commit or revert it.

    A change takes effect immediately, so losing the quorum would halt the cluster permanently. To notice a
    recent crash quickly, a voter counts as live only if it has at most one unanswered heartbeat.
    """
    voters = member_ids(configuration.voters)
    if voters == member_ids(replica.membership.configuration.voters):
        return None
    live = {replica.id}
    for peer in replica.progress.values():
        if replication.is_reachable(replica, peer) and peer.unacked_heartbeats <= 1:
            live.add(peer.id)
    return ChangeRejection.NO_QUORUM if len(live.intersection(voters)) <= len(voters) // 2 else None
