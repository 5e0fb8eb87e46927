"""The server's own client layer on a simulated process: the parser, connections, waits and notifications."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from resplock.config import Settings
from resplock.server.clients.connection import Connection
from resplock.server.clients.registry import Clients
from resplock.server.handlers import LocalHandlers, ServerContext
from resplock.server.reporting.observer import Observer
from tests.sim.environment.host import Process
from tests.sim.environment.world import S

PORT = 7379
_SETTINGS = Settings(data_dir=Path("data"))


class _ProcessLoop:
    """The part of an event loop that `Clients` uses. Callbacks wait while the process is suspended."""

    def __init__(self, process: Process) -> None:
        self._process = process

    def call_soon(self, callback: Callable[..., None], *arguments: Any) -> None:
        self._process.world.after(0, self._process.call, callback, *arguments)

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        self._process.world.after(round(delay_s * S), self._process.call, callback)


class Frontend(Clients):
    """The client connections of one process."""

    def __init__(self, process: Process) -> None:
        self._process = process
        node = process.node
        # Unlike `Engine`, this schedules no turn, because `Process.call` runs one after each event.
        engine: Any = SimpleNamespace(
            node=node,
            observer=Observer(),
            submit=node.submit,
            submit_waiting=node.submit_waiting,
            submit_query=node.submit_query,
            disconnect=node.disconnect,
            release_undelivered=node.release_undelivered,
        )
        with mock.patch.object(asyncio, "get_running_loop", return_value=_ProcessLoop(process)):
            super().__init__(_SETTINGS, engine)
        context = ServerContext(_SETTINGS, self, engine, process.host.kill, "0" * 40, PORT)
        handlers = LocalHandlers(context)
        self.dispatcher.handle_local = handlers.handle
        self.dispatcher.handle_in_transaction = handlers.handle_in_transaction
        self.start()

    def cap_maxclients(self, requested: int) -> int:
        """Ignore this machine's limit on file descriptors."""
        return requested

    def warn(self, kind: str, connection: Connection) -> None:
        """Write the warning to the trace."""
        self._process.world.note(self._process.id, kind)

    def _set_event_collection(self, enabled: bool) -> None:
        """Do nothing: the simulator's `Observer` collects all events, and `Cluster` publishes them."""
