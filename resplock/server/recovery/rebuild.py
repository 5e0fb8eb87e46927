"""Rebuild the state machine from local data after an apply error has left it partially updated.

I/O layer for `resplock.node.recovery.rebuild`. A thread loads the snapshot, and the event loop replays the
later entries in slices. The node does not restart, and continues to vote.
"""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

import structlog

from resplock import limits
from resplock.errors import StorageError
from resplock.node import Node
from resplock.raft.entries import SnapshotMeta
from resplock.server.disk import snapshot_files
from resplock.server.disk.log import Log
from resplock.server.disk.small_files import UNAPPLIED
from resplock.server.process.heap import load_state
from resplock.server.process.tasks import in_thread, start_task
from resplock.state.table import LockTable

logger = structlog.get_logger()

_PAUSE_S = 0.001
_RETRY_DELAY_S = 10


class RebuildJob:
    """Rebuilds the node's state machine when needed, and maintains the `unapplied` file."""

    def __init__(
        self,
        node: Node,
        log: Log,
        schedule: Callable[[], None],
        fatal: Callable[[Exception], None],
    ) -> None:
        """schedule: schedules a turn of the engine.
        fatal: exits the process after a failed write, unless the data directory was deleted.
        """
        self._fatal = fatal
        self._node = node
        self._log = log
        self._schedule = schedule
        self._task: asyncio.Task[None] | None = None
        self._directory: Path | None = None

    def load(self, data_directory: Path) -> None:
        """Load `StateHealth.unapplied_from` from the previous run. Raises StorageError."""
        self._directory = data_directory
        health = self._node.recovery.health
        health.persisted_unapplied_from = UNAPPLIED.read(data_directory) or 0
        health.load_unapplied_from(health.persisted_unapplied_from)

    def persist(self) -> None:
        """Persist `StateHealth.unapplied_from`. Call this after a change, before any reply is sent."""
        health = self._node.recovery.health
        if self._directory is not None:
            health.persisted_unapplied_from = health.unapplied_from
            try:
                UNAPPLIED.write(self._directory, health.unapplied_from)
            except StorageError as error:
                self._fatal(error)

    def poll(self) -> None:
        """Start a rebuild if the node needs one and none is running."""
        if self._node.recovery.needs_rebuild and (self._task is None or self._task.done()):
            self._task = start_task(self._rebuild())

    async def _rebuild(self) -> None:
        """Rebuild the state machine. After a failure, retry later; the leader may resync the node first."""
        meta = self._log.snapshot
        started_s = time.monotonic()
        try:
            table = await in_thread(_load, self._log.snapshot_directory, meta)
            state_rebuild = self._node.recovery.start_rebuild(table, meta.index)
            is_complete = False
            while not is_complete:
                await asyncio.sleep(_PAUSE_S)
                is_complete = state_rebuild.work(_deadline_check(limits.REBUILD_SLICE_MS))
        except Exception:
            logger.exception("failed to rebuild the state")
            await asyncio.sleep(_RETRY_DELAY_S)
            self._node.recovery.abort_rebuild()
            return
        # False if this rebuild has become obsolete in the meantime.
        if self._node.finish_rebuild(state_rebuild):
            logger.info(
                "state rebuilt",
                index=self._node.core.applied_index,
                duration_ms=round(1000 * (time.monotonic() - started_s)),
            )
            self._schedule()


def _load(directory: Path, meta: SnapshotMeta) -> LockTable:
    """Load a snapshot's state, or an empty state if the node has no snapshot (index 0)."""
    return load_state(snapshot_files.read(directory, meta) if meta.index else None)


def _deadline_check(duration_ms: int) -> Callable[[], bool]:
    """Return a function that reports whether `duration_ms` has elapsed."""
    end_ns = time.monotonic_ns() + duration_ms * 1_000_000
    return lambda: time.monotonic_ns() >= end_ns
