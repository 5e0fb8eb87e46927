"""A RESP client on a node's own machine, whose bytes take no time."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any

import hiredis

from tests.framework.wire import command
from tests.simulation.sim.environment.frontend import PORT, Frontend
from tests.simulation.sim.environment.world import Violation

_INCOMPLETE: Any = object()


class LocalClient(asyncio.Transport):
    """The transport of one server connection. Use it only within an event of the connection's process."""

    def __init__(self, frontend: Frontend) -> None:
        super().__init__({"peername": ("127.0.0.1", 50_000), "sockname": ("127.0.0.1", PORT)})
        self._call_soon = frontend.call_soon
        self._reader = hiredis.Reader(notEnoughData=_INCOMPLETE)
        self._handlers: deque[Callable[[Any], None]] = deque()
        self._unread = b""
        self._is_paused = self._is_closing = False
        self._connection = frontend.connect()
        self._connection.connection_made(self)

    def send(self, on_reply: Callable[[Any], None], *argv: object) -> None:
        """Send a command. An error reply is passed as an exception object."""
        self._handlers.append(on_reply)
        self._unread += command(*argv)
        self._read()

    def _read(self) -> None:
        if self._unread and not (self._is_paused or self._is_closing):
            data, self._unread = self._unread, b""
            self._connection.data_received(data)

    # --- asyncio.Transport ------------------------------------------------------------------------

    def write(self, data: Any) -> None:
        self._reader.feed(bytes(data))
        while (reply := self._reader.gets()) is not _INCOMPLETE:
            if not self._handlers:
                raise Violation(f"H11: a client gets {reply!r} without a pending command")
            self._handlers.popleft()(reply)

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._call_soon(lambda: self._connection.connection_lost(None))

    abort = close

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        self._call_soon(self._read)

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing, because writes never block."""
