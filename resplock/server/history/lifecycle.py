"""`History`: the lock history's part in a server's startup, polling and shutdown. I/O layer."""

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import structlog

from resplock.config import Settings
from resplock.node import Node
from resplock.server.clients.registry import Clients
from resplock.server.clocks import unix_ms
from resplock.server.history.files import delete_files, sqlite_problem

if TYPE_CHECKING:
    from resplock.server.history.recorder import Recorder

logger = structlog.get_logger()


class History:
    """Runs a recorder, unless the history is disabled or SQLite is unusable."""

    def __init__(self, node: Node, settings: Settings, data_path: Path, uuid: str) -> None:
        """Start recording, or delete a disabled history. Call this before the node applies any entry."""
        self.recorder: Recorder | None = None
        directory = data_path / "history"
        if not settings.history_days:
            with suppress(OSError):
                delete_files(directory)
                directory.rmdir()
        elif problem := sqlite_problem():
            # An existing file is kept, for a later start with a working SQLite.
            logger.warning(
                "running without a lock history",
                reason=problem,
                hint="use a Python with a working sqlite3 module, or set --history-days 0",
            )
        else:
            from resplock.server.history.recorder import Recorder  # these two import sqlite3
            from resplock.server.history.worker import Worker

            worker = Worker(directory, uuid, settings.history_days, settings.history_max_size)
            self.recorder = Recorder(node, worker, settings.history_sample_rate, unix_ms())

    def attach(self, clients: Clients) -> None:
        """Subscribe to the clients' events. Call this before the first client connects."""
        if self.recorder is not None:
            clients.on_closed = self.recorder.on_connection_closed
            self.recorder.connections = clients
            self.recorder.poll()

    def on_resync(self) -> None:
        if self.recorder is not None:
            self.recorder.on_resync()

    def poll(self) -> None:
        if self.recorder is not None:
            self.recorder.poll()

    def stop(self) -> None:
        if self.recorder is not None:
            self.recorder.stop()
