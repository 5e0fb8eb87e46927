"""`RecoveryJobs`: the engine's only way into this package.

I/O layer. The package docstring describes the interface.
"""

from collections.abc import Callable
from pathlib import Path

from resplock.node import Node
from resplock.raft.entries import SnapshotMeta
from resplock.server.disk.log import Log
from resplock.server.disk.snapshot_job import SnapshotJob
from resplock.server.process.heap import drop_tracebacks, poll_states
from resplock.server.recovery.consistency_log import ConsistencyLog
from resplock.server.recovery.hashing import HashingJob
from resplock.server.recovery.rebuild import RebuildJob
from resplock.server.recovery.resync import ResyncJob
from resplock.state.table import LockTable


class RecoveryJobs:
    """Does the background work and the disk I/O that a node's `Recovery` needs."""

    def __init__(
        self,
        node: Node,
        log: Log,
        snapshots: SnapshotJob,
        schedule: Callable[[], None],
        fatal: Callable[[Exception], None],
    ) -> None:
        """schedule: schedules a turn of the engine.
        fatal: exits the process after a failed write.
        """
        self._node = node
        self._resync = ResyncJob(node, log, snapshots, schedule)
        self._rebuild = RebuildJob(node, log, schedule, fatal)
        self._hashing = HashingJob(node.recovery, schedule)
        self._consistency_log = ConsistencyLog(node.recovery)

    def load(self, data_directory: Path) -> None:
        """Restore the recovery state that the previous process persisted. Raises StorageError."""
        self._resync.load(data_directory)
        self._rebuild.load(data_directory)

    def poll(self) -> None:
        """Free a replaced state, log new events, delete an obsolete marker file, and start a due rebuild."""
        self._consistency_log.poll()
        drop_tracebacks(self._node.recovery.health.error)  # it has been logged by now
        poll_states(self._node.table)
        self._resync.poll()
        self._rebuild.poll()

    def flush_log(self) -> None:
        """Log the remaining events, without starting any work."""
        self._consistency_log.poll()

    def persist_unapplied(self) -> None:
        """Persist the first index of a failed entry. Call this after a change, before any reply is sent."""
        self._rebuild.persist()

    def start_hashing(self) -> None:
        """Hash the state in the background, unless that is already scheduled."""
        self._hashing.poll()

    def mark_unverified_copy(self) -> None:
        """Persist that the state is about to be copied from a peer's snapshot. Raises StorageError."""
        self._resync.mark_unverified_copy()

    def start_resync(self, meta: SnapshotMeta, table: LockTable) -> None:
        """Start replacing the state machine with `table`, from a received snapshot that is durable."""
        self._resync.start(meta, table)

    def finish_resync(self, meta: SnapshotMeta) -> None:
        """Finish a resync: make `meta` the log's current snapshot, and delete the older ones."""
        self._resync.finish(meta)
