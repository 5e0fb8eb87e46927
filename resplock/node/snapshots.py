"""`SnapshotManager`: decides when to take a snapshot, and tracks the ones that are sent and received.

Pure. The runtime writes, reads and transfers the files, and reports each step here. `Node` switches to the
state of a received snapshot during a turn.
"""

from typing import final

from resplock import limits
from resplock.node.applier import Applier
from resplock.node.cluster.peers import PeerLinks
from resplock.node.log_retention import LogRetention
from resplock.node.recovery import Recovery
from resplock.node.settings import NodeSettings
from resplock.raft.core import RaftCore
from resplock.raft.entries import (
    SnapshotMeta,
)
from resplock.state.snapshots import TableSnapshot
from resplock.state.table import LockTable
from resplock.types import Index, NodeId


@final
class SnapshotManager:
    """The snapshots of one node."""

    def __init__(
        self,
        core: RaftCore,
        peers: PeerLinks,
        settings: NodeSettings,
        newest: SnapshotMeta,
        applier: Applier,
        recovery: Recovery,
    ) -> None:
        self.core = core
        self._every_entries = settings.snapshot_entries
        """The number of commands between snapshots; 0 to derive it from the size of the state."""
        self._commands_min = limits.SNAPSHOT_COMMANDS_MIN
        self._interval_bytes_min = limits.SNAPSHOT_LOG_BYTES_MIN
        self._interval_bytes_max = settings.log_interval_bytes_max
        self._applier = applier
        self._recovery = recovery
        self._retention = LogRetention(core, peers, settings.log_interval_bytes_max)
        self.newest = newest
        """The newest durable snapshot."""
        self._newest_bytes = 0
        """The size of the last snapshot that this process took."""
        self._applied_bytes_before = 0
        """`Applier.applied_bytes` when the last snapshot was started or loaded."""
        self._installing: list[tuple[SnapshotMeta, LockTable]] = []
        """The received snapshots that the core has accepted, until a `Ready` installs them."""

    # --- taking -----------------------------------------------------------------------------------

    @property
    def is_due(self) -> bool:
        """Whether a snapshot should be taken: a resync needs one, or enough was applied since the last.

        The thresholds scale with the size of the state, so that snapshots never cost more than the commands
        did. The default command threshold is ignored while a long log is replayed at startup, because a
        snapshot would delay the replay.
        """
        # The state is partially modified, or has diverged and is about to be replaced.
        if self.core.is_suspended and not self._recovery.health.has_valid_state:
            return False
        if self._recovery.needs_snapshot:
            return True
        if self.logged_bytes >= self.interval_bytes:
            return True
        applied = self.core.applied_index - self.newest.index
        if self._every_entries:
            return applied >= self._every_entries
        if applied < self._commands_min or self.core.apply_lag > limits.APPLY_LAG_MAX:
            return False
        # The official clients add a cached reply per lock cycle. Counting each one three times saves CPU time
        # under load, and the cache's size limit bounds the longer replay at startup.
        table = self._applier.table
        return applied >= table.record_count + 2 * len(table.reply_cache)

    @property
    def logged_bytes(self) -> int:
        """The bytes applied since the last snapshot was started or loaded."""
        return self._applier.applied_bytes - self._applied_bytes_before

    @property
    def interval_bytes(self) -> int:
        """The value of `logged_bytes` at which a snapshot is due."""
        return min(max(self._interval_bytes_min, self._newest_bytes), self._interval_bytes_max)

    @property
    def can_start(self) -> bool:
        """Whether the state matches `applied_index` and is not tainted, so that a snapshot can start."""
        # The core's applied index moves to a received snapshot a turn before the state does.
        if self._installing:
            return False
        return not self._applier.has_long_entry and self._recovery.may_take_snapshot

    def start(self) -> tuple[SnapshotMeta, TableSnapshot]:
        """Freeze the current state for a snapshot. Call `on_taken` once the snapshot is durable."""
        assert self.can_start, "the state is unusable, or does not match the applied index"
        assert self.core.applied_index >= self.newest.index, "the state is older than its snapshot"
        meta = SnapshotMeta(
            self.core.applied_index,
            self._applier.applied_term,
            self._applier.table.clock_ms,
            self._applier.applied_configuration,
        )
        self._retention.on_snapshot_started(meta.index, self.logged_bytes)
        self._applied_bytes_before = self._applier.applied_bytes
        self._recovery.on_snapshot_started()
        return meta, TableSnapshot(self._applier.table)

    @property
    def compactable_index(self) -> Index:
        """The index up to which the log may be compacted once a newer snapshot is durable.

        Entries after the current snapshot are kept, so the state is recoverable if the new file is corrupt.
        """
        index = self._retention.compactable_index(self.newest.index, self.interval_bytes)
        assert index <= self.newest.index, "a rebuild needs the entries after the current snapshot"
        return index

    def on_taken(self, meta: SnapshotMeta, length: int) -> None:
        """Record that a snapshot of `length` bytes is durable, and report the compaction to the core."""
        assert meta.index <= self.core.applied_index, "a snapshot covers only applied entries"
        # A peer's newer snapshot may have been installed while this one was being written.
        if meta.index > self.newest.index:
            self.newest = meta
            self._newest_bytes = length
            self._recovery.on_snapshot_taken(meta.index)
            self.core.compact(meta)

    # --- sending ----------------------------------------------------------------------------------

    def start_send(self, id: NodeId) -> SnapshotMeta:
        """Return the snapshot to send to a member. Call `on_sent` when the transfer ends."""
        self._retention.on_transfer_started(id, self.newest.index)
        return self.newest

    def on_sent(self, id: NodeId, index: Index, ok: bool) -> None:
        """Record that a snapshot transfer to a member has succeeded or failed."""
        self._retention.on_transfer_ended(id)
        self.core.report_snapshot(id, index, ok)
        if ok:
            self._recovery.on_snapshot_sent(id)

    # --- receiving --------------------------------------------------------------------------------

    def wants(self, meta: SnapshotMeta) -> bool:
        """Return whether this node needs the snapshot that a peer offers."""
        return meta.index > self.core.commit_index or self._recovery.health.needs_snapshot(meta)

    def on_received(self, meta: SnapshotMeta, table: LockTable) -> bool:
        """Accept a verified, durable snapshot from a peer. Return False if it is no longer needed.

        The next `Ready` normally lists it as `installed`. If the log already covers the snapshot but this
        node awaits a resync, the next turn replaces only the state, and
        `Recovery.take_resynced_snapshot` reports that.
        """
        if self.core.install_snapshot(meta):
            self._installing.append((meta, table))
            return True
        return self._recovery.offer_snapshot(meta, table)

    def take_installed(self, meta: SnapshotMeta) -> LockTable:
        """Return the state of the received snapshot that a `Ready` lists as `installed`."""
        # If several snapshots were accepted before one `Ready`, only the last is installed.
        while self._installing[0][0] != meta:
            del self._installing[0]
        return self._installing.pop(0)[1]

    def on_loaded(self, meta: SnapshotMeta) -> None:
        """Record that the node has switched to a peer's snapshot, which is now its newest one."""
        self.newest = meta
        self._applied_bytes_before = self._applier.applied_bytes
