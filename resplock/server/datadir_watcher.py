"""Take a node out of service after its data directory was deleted or moved.

I/O layer. Such a node's writes would be lost at its next start, so it must neither vote nor acknowledge
entries. It transfers leadership and then disconnects from its peers. Its clients get an error with the
reason.

The process keeps running: if a script has deleted the directories of all nodes, their memory is the last copy
of the data, and `resplock backup` can still save it.
"""

from __future__ import annotations

import asyncio

import structlog

from resplock.node import NotReadyReason, NotReadySource
from resplock.server.engine import Engine
from resplock.server.tasks import raise_task_error

logger = structlog.get_logger()


class DataDirectoryWatcher:
    """Withdraws the node from its cluster when its data directory disappears."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._task: asyncio.Task[None] | None = None

    def poll(self) -> None:
        """Start the withdrawal if the log's files are missing."""
        if self._task is None and self._engine.log.missing is not None:
            self._task = asyncio.get_running_loop().create_task(self._take_out_of_service())
            self._task.add_done_callback(raise_task_error)

    async def _take_out_of_service(self) -> None:
        engine, id = self._engine, self._engine.node.core.id
        engine.log.abandon_lost_files()
        not_ready_reason = NotReadyReason(
            "deleted",
            f"the data directory of {id} was deleted or moved while {id} was running, so nothing is durable "
            "here",
            f"if no other node has the data, first save it with `resplock backup`. Then stop {id}, and "
            "start it with an empty directory and --join, or with a directory that `resplock restore` "
            "creates from the backup",
        )
        engine.node.readiness.set(NotReadySource.DATA_DIRECTORY, not_ready_reason)
        logger.error(
            not_ready_reason.message,
            missing=str(engine.log.missing),
            advice=not_ready_reason.advice,
        )
        await engine.transfer_leadership()
        engine.peers.retire(not_ready_reason.message)
