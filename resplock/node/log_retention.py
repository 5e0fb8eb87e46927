"""Limits log compaction on the leader, to keep the entries that lagging members still need.

Pure. A member that receives a snapshot then needs all entries logged during the transfer. If those were
compacted, it would need another snapshot, and on a busy cluster with a slow network it would never catch up.

Invariant: the retained log is at most `limits.LOG_RETENTION_FACTOR` times the bytes logged between two
snapshots. A member whose transfer takes longer than that could not keep up anyway. On a small disk, the
bound is lower.
"""

from collections import deque

from resplock import limits
from resplock.node.cluster.peers import PeerLinks
from resplock.raft.core import RaftCore
from resplock.raft.progress import PeerState, Progress
from resplock.raft.replication import is_active
from resplock.types import Index, NodeId


class LogRetention:
    """Computes how far one node's log may be compacted."""

    __slots__ = ("_bytes", "_bytes_max", "_core", "_peers", "_recent_snapshots", "_transfers")

    def __init__(self, core: RaftCore, peers: PeerLinks, interval_bytes_max: int) -> None:
        """interval_bytes_max: the most bytes to log between two snapshots, so that the log fits on disk."""
        self._core = core
        self._peers = peers
        self._bytes_max = interval_bytes_max * 5 // 2  # two intervals, each slightly overshot
        self._transfers: dict[NodeId, Index] = {}
        """The index of the snapshot that is being sent to each member."""
        self._recent_snapshots: deque[tuple[int, int]] = deque([(core.applied_index, 0)])
        """The index of each recent local snapshot, with the total bytes logged up to it. The first is the one
        from which this process started.
        """
        self._bytes = 0
        """The total bytes that this process had logged when it started its last snapshot."""

    def on_transfer_started(self, id: NodeId, index: int) -> None:
        """Record the start of a snapshot transfer. A transfer in progress continues and keeps its index."""
        self._transfers.setdefault(id, Index(index))

    def on_transfer_ended(self, id: NodeId) -> None:
        """Record the end of a snapshot transfer."""
        self._transfers.pop(id, None)

    def on_snapshot_started(self, index: int, logged_bytes: int) -> None:
        """Record the start of a snapshot at `index`, `logged_bytes` after the previous one."""
        self._bytes += logged_bytes
        self._recent_snapshots.append((index, self._bytes))

    def compactable_index(self, snapshot: int, interval_bytes: int) -> Index:
        """Return the index up to which the log may be compacted once a newer snapshot is durable.

        snapshot: the index of the current snapshot.
        interval_bytes: the bytes logged between two snapshots.
        """
        bytes_max = min(limits.LOG_RETENTION_FACTOR * interval_bytes, self._bytes_max)
        while self._recent_snapshots and self._bytes - self._recent_snapshots[0][1] > bytes_max:
            self._recent_snapshots.popleft()
        # `first` is the oldest position within the byte limit. A member that is further behind holds nothing
        # back, and gets a snapshot instead.
        first = self._recent_snapshots[0][0] if self._recent_snapshots else snapshot
        needed = [self._needed_after(progress) for progress in self._core.progress.values()]
        end = min([index for index in needed if index >= first], default=snapshot + 1)
        # Keep the entry at `end`: its term is needed for the log matching check.
        return Index(max(min(snapshot, end - 1), 0))

    def _needed_after(self, progress: Progress) -> Index:
        """Return the index after which a member needs entries; the last index if the member is gone."""
        if progress.id in self._transfers:
            return self._transfers[progress.id]
        # A connected member may be silent only because a large entry is in transit, or its sync is slow.
        if progress.id not in self._peers.links and not is_active(self._core, progress):
            return self._core.last_index
        if progress.state is PeerState.REPLICATE:
            return progress.match_index
        # After an election or a snapshot, the match index is outdated, so use the position being probed.
        return Index(progress.next_index - 1)
