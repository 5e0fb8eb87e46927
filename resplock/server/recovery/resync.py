"""Resync this node by replacing its unusable state machine with the leader's snapshot.

I/O layer for `resplock.node.recovery.state_health`. Before a diverged state is replaced, the old and new
values of the differing keys are saved. Afterward, the snapshots of the old state are deleted, so that a
restart cannot bring it back.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import structlog

from resplock.errors import StorageError
from resplock.node import Node
from resplock.raft.entries import SnapshotMeta
from resplock.server.clocks import now_ms, unix_ms
from resplock.server.disk import snapshot_files
from resplock.server.disk.log import Log
from resplock.server.disk.small_files import COPIED
from resplock.server.disk.snapshot_job import SnapshotJob
from resplock.server.process.tasks import in_thread, start_task
from resplock.server.recovery import differences
from resplock.state.table import LockTable
from resplock.types import Index

logger = structlog.get_logger()


class ResyncJob:
    """Performs the node's resyncs, one at a time."""

    def __init__(
        self, node: Node, log: Log, snapshots: SnapshotJob, schedule: Callable[[], None]
    ) -> None:
        """schedule: schedules a turn of the engine."""
        self._node = node
        self._log = log
        self._snapshots = snapshots
        self._schedule = schedule
        self._tasks: set[asyncio.Task[None]] = set()
        self._has_copy_marker = False
        """Whether the `copied` marker file exists, which flags the state as an unverified copy."""

    def load(self, data_directory: Path) -> None:
        """Load the time of the last resync, and whether the state is a copy. Raises StorageError."""
        self._has_copy_marker = COPIED.read(data_directory) is not None
        self._node.recovery.health.is_unverified_copy = self._has_copy_marker
        last_unix_ms = differences.last_unix_ms(data_directory)
        if last_unix_ms:
            # Convert to the monotonic clock, so that the cooldown between resyncs survives a restart.
            self._node.recovery.health.resynced_ms = now_ms() - max(unix_ms() - last_unix_ms, 0)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = start_task(work)
        self._tasks.add(task)  # the event loop keeps only a weak reference
        task.add_done_callback(self._tasks.discard)

    def start(self, meta: SnapshotMeta, table: LockTable) -> None:
        """Start replacing the state machine with `table`, from a received snapshot that is durable."""
        self._node.recovery.health.on_snapshot_arrived()
        self._spawn(self._replace(meta, table))

    async def _replace(self, meta: SnapshotMeta, table: LockTable) -> None:
        if self._snapshots.is_writing:
            written = asyncio.get_running_loop().create_future()
            # Wait for the running snapshot: it has the old state, and must not overwrite the new one.
            self._snapshots.start(written.set_result)
            await written
        node = self._node
        if node.recovery.health.divergence_reason:
            await self._save_differences(table)
        node.snapshots.on_received(meta, table)
        self._schedule()

    async def _save_differences(self, table: LockTable) -> None:
        directory = self._log.snapshot_directory.parent
        try:
            path = await in_thread(differences.save, directory, self._node.table, table, unix_ms())
            logger.warning("saved the diverged keys", path=str(path))
        except StorageError as error:
            logger.error("failed to save the diverged keys", reason=str(error))
        except Exception:  # a diverged state can fail in any way
            logger.exception("failed to find the diverged keys")

    def finish(self, meta: SnapshotMeta) -> None:
        """Finish a resync: make `meta` the log's snapshot, and delete the older snapshots."""
        # Compact as after a local snapshot, because a node that keeps getting stuck may never take one.
        self._log.compact(meta, through=Index(self._log.snapshot.index))
        logger.warning("resynced the state from the leader's snapshot", index=meta.index)
        directory = self._log.snapshot_directory
        self._spawn(in_thread(snapshot_files.remove_before, directory, meta))

    # --- the `copied` marker file ----------------------------------------------------------------

    def mark_unverified_copy(self) -> None:
        """Persist that the state is about to be copied from a peer's snapshot. Raises StorageError."""
        self._node.recovery.health.mark_copied()
        if not self._has_copy_marker:
            COPIED.write(self._log.snapshot_directory.parent, b"")
            self._has_copy_marker = True

    def poll(self) -> None:
        """Delete the `copied` marker file once `StateHealth.is_unverified_copy` is false."""
        if self._has_copy_marker and not self._node.recovery.health.is_unverified_copy:
            self._has_copy_marker = False
            # A leftover marker is harmless: the first consistency check after a restart clears it.
            with contextlib.suppress(StorageError):
                COPIED.remove(self._log.snapshot_directory.parent)
