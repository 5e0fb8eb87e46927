"""Snapshot installation and log compaction. The core sees only a snapshot's log position and configuration.

Pure. The runtime creates, sends, receives and verifies snapshots (Raft paper, section 7; thesis 5). A
snapshot covers only committed entries, so it is valid no matter which leader it came from.

`install` installs a snapshot that is beyond the commit index. An older snapshot is useful only to resync a
faulty state machine: `resume_applying` handles that case, and keeps the log.
"""

from resplock.raft import replication
from resplock.raft.entries import SnapshotMeta
from resplock.raft.messages import AppendReply
from resplock.raft.progress import PeerState
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, Term


def compact(replica: Replica, meta: SnapshotMeta) -> None:
    """Compact the log up to the durable local snapshot `meta`, unless it is already compacted that far."""
    if meta.index <= replica.log.base.index:
        return
    assert replica.log.term_at(Index(meta.index)) in (meta.term, None), (
        "the snapshot does not match this log"
    )
    replica.log.compact(meta)
    replica.membership.compact(Index(meta.index))
    replica.skips.compact(Index(meta.index))


def install(replica: Replica, meta: SnapshotMeta) -> bool:
    """Install a snapshot that the runtime has received, verified and synced.

    Return True if the log and the state machine must be replaced; the next `Ready` then has `installed` set.
    Return False if the snapshot is not newer than the commit index, or if the log already has its entries.
    """
    index = Index(meta.index)
    # A leader's log already has every committed entry, and must never be replaced.
    if replica.role is Role.LEADER or index <= replica.log.commit_index:
        return False
    if meta.term > replica.term:
        replica.become_follower(Term(meta.term), None)  # the term must not lag the log's last term
    replaces = not replica.log.matches(index, Term(meta.term))
    if replaces:
        _replace_log(replica, meta)
    else:
        replica.commit_to(index)
    _acknowledge(replica, index)
    return replaces


def resume_applying(replica: Replica, meta: SnapshotMeta) -> bool:
    """Resume applying entries after a snapshot has replaced the state; see `RaftCore.resume_applying`."""
    assert replica.outstanding_ready is None, (
        "the previous Ready is outstanding: call advance() first"
    )
    log, index = replica.log, Index(meta.index)
    if not log.applied_index <= index <= log.commit_index or not log.matches(
        index, Term(meta.term)
    ):
        return False
    log.skip_to(index)
    compact(replica, meta)
    return True


def _replace_log(replica: Replica, meta: SnapshotMeta) -> None:
    """Replace the log with the snapshot."""
    replica.log.reset_to_snapshot(meta)
    replica.membership.reset(Index(meta.index), meta.configuration)
    # Drop all SKIP entries, along with the log that held them.
    replica.skips.truncate(Index(0))
    replica.installed = meta
    replica.configuration_changed()


def _acknowledge(replica: Replica, index: Index) -> None:
    """Acknowledge the snapshot, which is durable, and matches any leader's log because it is committed."""
    replica.verified_index = Index(max(replica.verified_index, index))
    if replica.leader_id is not None:
        replica.send(
            AppendReply(replica.term, replica.id, replica.leader_id, True, replica.verified_index)
        )


def on_transfer_result(replica: Replica, id: NodeId, index: Index, ok: bool) -> None:
    """Record whether the snapshot at `index` was delivered to a follower.

    After a failure, the next attempt waits for a heartbeat reply from the follower.
    """
    progress = replica.progress.get(id)
    # The result is obsolete, or the snapshot was sent for a resync and not for replication.
    if progress is None or progress.state is not PeerState.SNAPSHOT:
        return
    if ok:
        progress.probe_from(Index(index + 1))
        replication.schedule_appends(replica, progress)
    else:
        progress.probe_from(Index(progress.match_index + 1))
        progress.pause()
