"""`History`: the lock history's part in a server's startup, polling and shutdown. I/O layer."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from resplock.config import Settings
from resplock.node import Node
from resplock.server.clients.registry import Clients
from resplock.server.engine import Engine
from resplock.server.history.recorder import Recorder
from resplock.server.history.store import delete_files
from resplock.server.history.worker import Worker


class History:
    """Runs a recorder, unless the history is disabled."""

    def __init__(self, node: Node, settings: Settings, data_path: Path, uuid: str) -> None:
        """Start recording, or delete a disabled history. Call this before the node applies any entry."""
        self.recorder: Recorder | None = None
        directory = data_path / "history"
        if settings.history_days:
            worker = Worker(directory, uuid, settings.history_days, settings.history_max_size)
            self.recorder = Recorder(node, worker)
            return
        with suppress(OSError):
            delete_files(directory)
            directory.rmdir()

    def attach(self, engine: Engine, clients: Clients) -> None:
        """Subscribe to the server's events. Call this before the first client connects."""
        if self.recorder is not None:
            engine.on_resync = self.recorder.on_resync
            clients.on_closed = self.recorder.on_connection_closed
            self.recorder.connections = clients
            self.recorder.poll()

    def poll(self) -> None:
        if self.recorder is not None:
            self.recorder.poll()

    def stop(self) -> None:
        if self.recorder is not None:
            self.recorder.stop()
