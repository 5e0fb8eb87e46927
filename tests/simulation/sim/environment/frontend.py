"""The server's own client layer on a simulated process: connections, logins, waits and notifications."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest import mock

import pytest
import structlog

from resplock.config import Settings
from resplock.server import clocks
from resplock.server.clients import turn_budget, write_window
from resplock.server.clients.connection import Connection
from resplock.server.clients.registry import Clients
from resplock.server.handlers import LocalHandlers, ServerContext
from resplock.server.reporting.observer import Observer
from tests.simulation.sim.environment.world import S, Violation, World

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process

PORT = 7379


@contextmanager
def simulated_server(world: World) -> Iterator[None]:
    """Give the server's I/O layer virtual clocks, and make each error that it logs a violation."""
    processors = structlog.get_config()["processors"]
    original = processors[:]
    processors[:] = [_fail_on_error]  # in place, because cached loggers share this list
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(clocks, "clock_gettime_ns", lambda _: (S + world.now) * 1000)
            for module in (turn_budget, write_window):
                patch.setattr(module, "monotonic", lambda: 1 + world.now / S)
            yield
    finally:
        processors[:] = original


def _fail_on_error(logger: object, level: str, event: Any) -> Any:
    if level in ("error", "exception", "critical"):
        raise Violation(f"the server logs an error: {event}")
    raise structlog.DropEvent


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
        self._is_started = False
        node, simulation = process.node, process.simulation
        settings = Settings(
            data_dir=Path("data"),
            requirepass=simulation.requirepass,
            users_file=Path("users") if simulation.knobs.has_users_files else None,
        )
        # Unlike `Engine`, this schedules no turn, because `Process.call` runs one after each event.
        engine: Any = SimpleNamespace(
            node=node,
            observer=Observer(),
            read_clock_ms=process.read_clock_ms,
            submit=node.submit,
            submit_waiting=node.submit_waiting,
            submit_query=node.submit_query,
            disconnect=node.disconnect,
            release_undelivered=node.release_undelivered,
        )
        with mock.patch.object(asyncio, "get_running_loop", return_value=_ProcessLoop(process)):
            super().__init__(settings, engine)
        context = ServerContext(settings, self, engine, process.host.kill, "0" * 40, PORT)
        handlers = LocalHandlers(context)
        self.dispatcher.handle_local = handlers.handle
        self.dispatcher.handle_in_transaction = handlers.handle_in_transaction

    def connect(self) -> Connection:
        """Start the sweep with the first client, so that runs without RESP clients do not pay for it."""
        if not self._is_started:
            self._is_started = True
            self.start()
        return super().connect()

    def on_turn(self) -> None:
        """Call this after each turn, as `Engine` does."""
        self.write_window.poll()
        for connection in self:
            self._check_cached_mode(connection)

    def _check_cached_mode(self, connection: Connection) -> None:
        """Fail if a condition has changed without `update_mode`, so that a write could skip its checks."""
        cached = connection.is_normal_mode, connection.is_monitored
        connection.update_mode()
        if cached != (connection.is_normal_mode, connection.is_monitored):
            raise Violation(f"stale cached mode: connection {connection.id} has {cached}")

    def cap_maxclients(self, requested: int) -> int:
        """Ignore this machine's limit on file descriptors."""
        return requested

    def warn(self, kind: str, connection: Connection) -> None:
        """Write the warning to the trace."""
        self._process.world.note(self._process.id, kind)

    def _set_event_collection(self, enabled: bool, includes_commands: bool) -> None:
        """Do nothing: the simulator's `Observer` collects all events; see `PublishingReplicaChecker`."""
