"""TCP connections between applications and nodes.

Each direction delivers its writes in order. Every write is a fault point. A request that was written is
delivered even if its client has closed the connection since, as it is when a node or a proxy stalls. A copy
arrives on a connection of its own, as from a proxy that retries. No copy follows a rejected acquire: the
server does not remember such a request, so the copy would be a new one, whose grant no client expects.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any

from tests.simulation.sim.client.plans import Fault
from tests.simulation.sim.environment.frontend import PORT
from tests.simulation.sim.environment.host import Process
from tests.simulation.sim.environment.world import MS

if TYPE_CHECKING:
    from tests.simulation.sim.client.application import Application

_ANY_WRITE = (Fault.SLOW, Fault.LOST, Fault.RESET)
_CHECKPOINTS = {
    **dict.fromkeys((Fault.LATE, Fault.CUT_LATE, Fault.COPY_LATE), 1),
    **dict.fromkeys((Fault.LATER, Fault.CUT_LATER, Fault.COPY_LATER), 2),
}
_LOCK_WRITES = ("LOCK.ACQUIRE", "LOCK.MACQUIRE", "LOCK.RENEW", "LOCK.RELEASE", "LOCK.CANCEL")
SLOW_US = 1500 * MS
"""The delay of a slow write, and the length of a pause. It exceeds the short TTLs."""


class _Stream:
    """One direction of a connection. An empty write is its end."""

    def __init__(self, app: Application, deliver: Callable[[bytes], None]) -> None:
        self._cluster = app.cluster
        self._deliver = deliver
        self._writes: deque[bytes] = deque()
        self._stalls = 0

    def write(self, data: bytes) -> None:
        self._writes.append(data)
        self._cluster.world.after(self._cluster.network.delay_us(), self._arrive)

    def stall(self) -> Callable[[], None]:
        """Hold back all writes, and return the function that lets them through."""
        self._stalls += 1
        return self._resume

    def _resume(self) -> None:
        self._stalls -= 1
        for _ in range(len(self._writes)):
            self._arrive()

    def _arrive(self) -> None:
        if self._writes and not self._stalls:
            self._deliver(self._writes.popleft())


class _Transport(asyncio.Transport):
    """One end of a connection, with an unlimited buffer."""

    def __init__(
        self, protocol: Any, send: Callable[[bytes], None], call_soon: Callable[..., object]
    ) -> None:
        super().__init__({"peername": ("127.0.0.1", 50_000), "sockname": ("127.0.0.1", PORT)})
        self._protocol = protocol
        self._send = send
        self._call_soon = call_soon
        self._is_closing = self._is_buffered = False
        self.socket: Socket | None = None

    def write(self, data: Any) -> None:
        if data and not self._is_closing:
            self._send(bytes(data))

    def writelines(self, parts: Iterable[Any]) -> None:
        self.write(b"".join(parts))

    def close(self) -> None:
        if not self._is_closing:
            self._send(b"")
            self.reset(None)

    abort = close

    def reset(self, error: Exception | None) -> None:
        """End the connection without telling the other end."""
        if not self._is_closing:
            self._is_closing = True
            self._call_soon(self._protocol.connection_lost, error)

    def receive(self, data: bytes) -> None:
        """Pass a write of the other end to the protocol."""
        if self._is_closing:
            return
        if data and self._is_buffered:
            self._protocol.get_buffer(len(data))[: len(data)] = data
            self._protocol.buffer_updated(len(data))
        elif data:
            self._protocol.data_received(data)
        elif not self._protocol.eof_received():
            self.close()

    def set_protocol(self, protocol: Any) -> None:
        self._protocol, self._is_buffered = protocol, isinstance(protocol, asyncio.BufferedProtocol)

    def is_closing(self) -> bool:
        return self._is_closing

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing, because writes never block."""

    def pause_reading(self) -> None:
        """Do nothing. Both protocols buffer whatever still arrives."""

    resume_reading = pause_reading


class Socket:
    """A connection from an application to a process."""

    def __init__(self, app: Application, process: Process, protocol: asyncio.Protocol) -> None:
        self.process = process
        self._app = app
        self._world = world = app.cluster.world
        self._command = ""
        """The name of the last command that the client wrote."""
        self._has_rejection = False
        connection = process.frontend.connect()
        self.client = _Transport(protocol, self._request, app.loop.call_soon)
        self.client.socket = self
        self._server = _Transport(connection, self._reply, partial(world.after, 0, process.call))
        self._requests = _Stream(app, partial(process.call, self._server.receive))
        self._replies = _Stream(app, partial(app.loop.call_soon, self.client.receive))
        process.call(connection.connection_made, self._server)
        protocol.connection_made(self.client)
        app.cluster.sockets.append(self)

    def reset_client(self) -> None:
        """Send a TCP reset to the client."""
        self._app.cluster.beliefs.connection_failed(self._app.cluster.now_ms, self)
        self._world.after(self._app.cluster.network.delay_us(), self.client.reset, _reset_error())

    def _request(self, data: bytes) -> None:
        fault = None
        if data:
            words = data.split(b"\r\n")[2::2]
            self._command = words[0].decode()
            is_write = self._command in _LOCK_WRITES
            self._app.trace(f"> {self.process.id}", b" ".join(words))
            fault = self._app.fault_at(
                self._command, (*_ANY_WRITE, *_CHECKPOINTS) if is_write else _ANY_WRITE
            )
        if fault in (Fault.COPY_LATE, Fault.COPY_LATER):
            self._app.at_checkpoint(_CHECKPOINTS[fault], partial(self._send_copy, data))
        elif fault in _CHECKPOINTS:
            self._app.at_checkpoint(_CHECKPOINTS[fault], self._requests.stall())
            if fault in (Fault.CUT_LATE, Fault.CUT_LATER):
                self.reset_client()
        elif fault is not None:
            self._inject(fault, self._requests)
        self._requests.write(data)

    def _reply(self, data: bytes) -> None:
        if data:
            self._app.trace(f"< {self.process.id}", data)
            is_error = data.startswith(b"-") or b"\r\n-" in data  # a push may contain one too
            self._has_rejection |= is_error and self._command.startswith(("LOCK.", "HELLO"))
            if fault := self._app.fault_at(f"reply to {self._command}", _ANY_WRITE):
                self._inject(fault, self._replies)
        self._replies.write(data)

    def _inject(self, fault: Fault, stream: _Stream) -> None:
        resume = stream.stall()
        if fault is Fault.SLOW:
            self._world.after(SLOW_US, resume)
        elif fault is Fault.RESET:
            self.reset()
        else:  # the connection is silent until TCP keepalive ends it
            self._world.after(4 * SLOW_US, self.reset)

    def reset(self) -> None:
        """Send a TCP reset to both ends."""
        self.reset_client()
        self._world.after(0, self._server.reset, _reset_error())

    def _send_copy(self, data: bytes) -> None:
        if not (self.process.is_dead or (self._has_rejection and b"ACQUIRE" in data)):
            self._app.trace(f"> {self.process.id} (copy)", b" ".join(data.split(b"\r\n")[2::2]))
            connection = self.process.frontend.connect()
            call_soon = partial(self._world.after, 0, self.process.call)
            transport = _Transport(connection, lambda _: None, call_soon)
            call_soon(connection.connection_made, transport)
            call_soon(transport.receive, data)
            self._world.after(20 * MS, self.process.call, transport.close)


def _reset_error() -> OSError:
    return ConnectionResetError(104, "Connection reset by peer")
