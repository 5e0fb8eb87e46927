"""Handle files that are deleted from the data directory of a running node.

I/O layer. A file that the next start needs is written again if the node has its contents in memory: the
identity, the cluster file, the current snapshot and RocksDB's write-ahead log.

Any other file of the log cannot be replaced, and neither can the whole directory. The node's writes would
then be lost at its next start, so it must neither vote nor acknowledge entries. It transfers leadership and
then disconnects from its peers. Its clients get an error with the reason.

The process keeps running: if a script has deleted the directories of all nodes, their memory is the last copy
of the data, and `resplock backup` can still save it.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

import structlog

from resplock import limits
from resplock.errors import StorageError
from resplock.node import NotReadyReason, NotReadySource
from resplock.server.clocks import now_ms
from resplock.server.disk.files import is_missing
from resplock.server.disk.log import log_replaced_file
from resplock.server.disk.snapshot_files import snapshot_path
from resplock.server.engine import Engine
from resplock.server.process.tasks import start_task

logger = structlog.get_logger()

type Writers = dict[Path, Callable[[], None]]
"""Files that must exist, each with the function that writes it again."""


class DataDirectoryWatcher:
    """Replaces deleted files, or withdraws the node from its cluster if that is impossible."""

    def __init__(
        self,
        engine: Engine,
        directory: Path,
        state_files: Callable[[], Writers],
        fatal: Callable[[Exception], None],
    ) -> None:
        """state_files: returns the files outside the log and the snapshots that the next start needs."""
        self._engine = engine
        self._directory = directory
        self._state_files = state_files
        self._fatal = fatal
        self._task: asyncio.Task[None] | None = None
        self._next_check_ms = 0
        self._missing: list[Path] = []
        """The files that were missing at the last check."""

    def poll(self) -> None:
        """Replace deleted files, or start the withdrawal."""
        log = self._engine.log
        if log.missing is None:
            try:
                if log.may_lack_wal:
                    log.replace_deleted_wal()
                if now_ms() >= self._next_check_ms:
                    self._next_check_ms = now_ms() + limits.WATERMARK_SYNC_INTERVAL_MS
                    self._replace_deleted_files()
            except StorageError as error:
                self._fatal(error)
        elif self._task is None:
            self._task = start_task(self._take_out_of_service())

    def _replace_deleted_files(self) -> None:
        log, snapshots = self._engine.log, self._engine.snapshots
        writers = self._state_files()
        if log.snapshot.index and not snapshots.running:
            writers[snapshot_path(log.snapshot_directory, log.snapshot)] = snapshots.start
        missed_before, self._missing = self._missing, list(filter(is_missing, writers))
        for path in self._missing:
            # Wait for a second check, or a new file would make `rm -r` of the whole directory fail.
            if path in missed_before:
                log_replaced_file(path)
                writers[path]()

    async def _take_out_of_service(self) -> None:
        engine, id = self._engine, self._engine.node.core.id
        engine.log.abandon_lost_files()
        missing = engine.log.missing
        assert missing is not None
        what = f"the data directory of {id}"
        if not is_missing(self._directory):
            what = f"{missing.relative_to(self._directory)} in {what}"
        not_ready_reason = NotReadyReason(
            "deleted",
            f"{what} was deleted or moved while {id} was running, so nothing is durable here",
            f"if no other node has the data, first save it with `resplock backup`. Then stop {id}, and "
            "start it with an empty directory and --join, or with a directory that `resplock restore` "
            "creates from the backup",
        )
        engine.node.readiness.set(NotReadySource.DATA_DIRECTORY, not_ready_reason)
        logger.error(not_ready_reason.message, missing=str(missing), advice=not_ready_reason.advice)
        await engine.transfer_leadership()
        engine.peers.retire(not_ready_reason.message)
