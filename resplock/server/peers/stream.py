"""One TCP connection between two nodes. It delivers received frames, and sends queued frames in one write.

I/O layer. The handshake determines which object owns a new stream. Buffers are bounded in both directions:
the stream fails if a frame is too long, or if the peer leaves more than `PEER_UNSENT_BYTES_MAX` unread.
Whatever the failure, `on_lost` is called once, and never from inside `send` or `flush`.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from typing import Any, TypeAlias, cast

from resplock import limits
from resplock.addresses import join_host
from resplock.raft.messages import PeerError
from resplock.server.peers import greeting
from resplock.server.peers.framing import PREFIX_BYTES, Frames
from resplock.server.peers.greeting import (
    GreetingRefused,
    Hello,
    Refusal,
    Unreachable,
)
from resplock.server.tls import explain
from resplock.server.tls.certificates import Certificate

Payload = bytes | bytearray | memoryview

_KEEPALIVE_IDLE_S, _KEEPALIVE_EVERY_S, _KEEPALIVE_PROBES = 5, 1, 3


class Stream(asyncio.Protocol):
    """A framed connection. Its owner sets `on_frame` and `on_lost`, and can pause delivery with `hold`."""

    def __init__(
        self, on_made: Callable[[Stream], None], on_lost: Callable[[Stream, str, bool], None]
    ) -> None:
        """on_lost: called with the stream, the reason, and whether the peer violated the protocol."""
        self.on_frame: Callable[[Payload], None] = _refuse
        self.on_lost = on_lost
        self.queue: list[bytes] = []
        """The prefixes and payloads that the next `flush` sends."""
        self.address = ""
        self.host = ""
        self.certificate: Certificate | None = None
        """The peer's certificate, which remains available after the connection closes. None without TLS."""
        self.broken = ""
        """Why the stream was closed, or an empty string while it is open."""
        self._on_made = on_made
        self._frames = Frames(limits.PEER_GREETING_BYTES_MAX)
        self.transport: asyncio.Transport | None = None
        self._loop = asyncio.get_running_loop()
        self._holding = False
        self._partial_looks = 0

    # --- asyncio.Protocol ------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # not a subclass in uvloop
        name = transport.get_extra_info("peername") or ("", 0)
        self.host = name[0]
        self.address = join_host(*name[:2])
        self.certificate = transport.get_extra_info("peercert")
        _configure(transport.get_extra_info("socket"))
        self._on_made(self)

    def data_received(self, data: bytes) -> None:
        if self.broken:
            return
        frames = self._frames
        try:
            # Fast path: the data is usually exactly one frame, which is delivered without copying.
            size = len(data) - PREFIX_BYTES
            if (
                not frames
                and not self._holding
                and 0 < size <= frames.bytes_max
                and int.from_bytes(data[:PREFIX_BYTES], "big") == size
            ):
                self._partial_looks = 0
                self.on_frame(memoryview(data)[PREFIX_BYTES:])
                return
            frames.feed(data)
            self._deliver()
        except PeerError as error:
            self._lose(str(error), strange=True)

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, error: Exception | None) -> None:
        self.transport = None
        reason = "the peer closed the connection" if error is None else _reason(error)
        self._lose(reason, strange=False)
        self.on_frame, self.on_lost = _refuse, _nobody_cares  # breaks reference cycles

    # --- for the owner ---------------------------------------------------------------------------

    @property
    def is_tls(self) -> bool:
        """Whether the connection is encrypted."""
        return (
            self.transport is not None and self.transport.get_extra_info("ssl_object") is not None
        )

    @property
    def unsent(self) -> int:
        """The number of bytes that are waiting to be sent."""
        return 0 if self.transport is None else self.transport.get_write_buffer_size()

    @property
    def held(self) -> int:
        """The number of undelivered bytes: an incomplete frame, or frames that arrived during a pause."""
        return len(self._frames)

    def allow(self, bytes_max: int) -> None:
        """Set the maximum frame size."""
        self._frames.bytes_max = bytes_max

    def hold(self) -> None:
        """Stop reading and delivering frames until `release`."""
        self._holding = True
        if self.transport is not None:
            self.transport.pause_reading()

    def release(self) -> None:
        """Resume reading, and deliver the buffered frames in the next iteration of the event loop."""
        if self._holding:
            self._holding = False
            self._loop.call_soon(self._catch_up)

    def send(self, payload: bytes) -> None:
        """Send a frame immediately."""
        self.queue.append(len(payload).to_bytes(PREFIX_BYTES, "big"))
        self.queue.append(payload)
        self.flush()

    def flush(self) -> None:
        """Send all queued frames with one write, which reaches the kernel before this returns."""
        data = b"".join(self.queue)
        self.queue.clear()
        if self.transport is None or self.broken:
            return
        self.transport.write(data)
        if self.transport.get_write_buffer_size() > limits.PEER_UNSENT_BYTES_MAX:
            self._loop.call_soon(self._lose, "the peer is not reading the data sent to it", True)

    def refuse(self, refusal: Refusal) -> None:
        """Send a `Refusal` and close the connection."""
        self.send(greeting.encode(refusal))
        self.close(refusal.text)

    def close(self, reason: str) -> None:
        """Close the connection once all written data is sent. `on_lost` is not called after this."""
        self.broken = self.broken or reason
        if self.transport is not None:
            self.transport.close()

    def abort(self, reason: str) -> None:
        """Close the connection immediately. `on_lost` is not called after this."""
        self.broken = self.broken or reason
        if self.transport is not None:
            self.transport.abort()

    def fail(self, reason: str) -> None:
        """Close the connection immediately, and call `on_lost`."""
        self._lose(reason, strange=False)

    def look(self, looks_max: int) -> None:
        """Fail the stream if a frame has stayed incomplete for more than `looks_max` calls.

        Calls are counted instead of elapsed time, so that a pause of this process is not blamed on the peer.
        """
        if not self._frames or self._holding:
            self._partial_looks = 0
            return
        self._partial_looks += 1
        if self._partial_looks > looks_max:
            self._lose("timed out waiting for the rest of a frame", strange=True)

    # --- internals -------------------------------------------------------------------------------

    def _deliver(self) -> None:
        frames = self._frames
        while not self._holding and not self.broken and (payload := frames.next()) is not None:
            self._partial_looks = 0
            self.on_frame(payload)

    def _catch_up(self) -> None:
        if self.broken or self._holding:
            return
        if self.transport is not None:
            self.transport.resume_reading()
        try:
            self._deliver()
        except PeerError as error:
            self._lose(str(error), strange=True)

    def _lose(self, reason: str, strange: bool) -> None:
        if self.broken:
            return
        self.broken = reason
        if self.transport is not None:
            self.transport.abort()
        self.on_lost(self, reason, strange)


class NoGreeting(Unreachable):
    """The connection was accepted, but ended without a valid handshake reply."""


class _Dialed:
    """Owns an outbound stream until the peer has replied to the handshake."""

    def __init__(self, mine: Hello) -> None:
        self._mine = mine
        self.answer: asyncio.Future[Hello] = asyncio.get_running_loop().create_future()
        self.stream = Stream(self._made, self._lost)
        self.stream.on_frame = self._answered

    def _made(self, stream: Stream) -> None:
        stream.send(greeting.encode(self._mine))

    def _answered(self, payload: Payload) -> None:
        answer = greeting.decode(bytes(payload))
        self.stream.hold()
        if isinstance(answer, Refusal):
            self._fail(GreetingRefused(answer))
            self.stream.abort(answer.text)
        elif not self.answer.done():
            self.answer.set_result(answer)

    def _lost(self, _: Stream, reason: str, __: bool) -> None:
        self.fail(reason)

    def fail(self, reason: str) -> None:
        """Fail the handshake, because the connection has ended."""
        self._fail(NoGreeting(reason))

    def give_up(self, connection: asyncio.BaseTransport | None, reason: str) -> None:
        """Abort the connection, which may not be attached to the stream yet."""
        self.stream.abort(reason)
        if connection is not None:
            cast(asyncio.Transport, connection).abort()

    def _fail(self, error: Unreachable) -> None:
        if not self.answer.done():
            self.answer.set_exception(error)
            self.answer.exception()  # mark as retrieved, in case the dialer has given up


Wrap: TypeAlias = "Callable[[Stream, Callable[[str], None]], asyncio.Protocol]"
"""A factory for the protocol on a stream's socket, which may add TLS. Its second argument is a callback for
the error if the connection fails before it is handed to the stream.
"""


def _bare(stream: Stream, _: Callable[[str], None]) -> asyncio.Protocol:
    return stream


async def dial(host: str, port: int, mine: Hello, wrap: Wrap = _bare) -> tuple[Stream, Hello]:
    """Connect and perform the handshake. Return the stream and the peer's `Hello`.

    The stream is paused: set its `on_frame` and `on_lost`, then call `release`. Raises GreetingRefused if
    the peer rejects this node, and Unreachable if there is no valid reply.
    """
    loop = asyncio.get_running_loop()
    dialed = _Dialed(mine)
    # The stream has no transport until the TLS handshake is complete.
    connection: asyncio.BaseTransport | None = None
    try:
        async with asyncio.timeout(limits.PEER_CONNECT_MS_MAX / 1000):
            connection, _ = await loop.create_connection(
                lambda: wrap(dialed.stream, dialed.fail), host, port
            )
        async with asyncio.timeout(limits.PEER_GREETING_MS_MAX / 1000):
            answer = await dialed.answer
    except TimeoutError as error:
        dialed.give_up(connection, "connect or handshake timed out")
        raise Unreachable("connect or handshake timed out") from error
    except OSError as error:
        raise Unreachable(_reason(error)) from error
    except BaseException:
        dialed.give_up(connection, "connection attempt canceled")
        raise
    return dialed.stream, answer


def _refuse(_: Payload) -> None:
    raise PeerError("unexpected bytes")


def _nobody_cares(_: Stream, __: str, ___: bool) -> None:
    pass


def _reason(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return explain(error)
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def _configure(sock: Any) -> None:
    """Enable TCP keepalive, so that a dead peer is detected quickly even on an idle connection.

    uvloop has already set TCP_NODELAY.
    """
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        ("TCP_KEEPIDLE", _KEEPALIVE_IDLE_S),
        ("TCP_KEEPINTVL", _KEEPALIVE_EVERY_S),
        ("TCP_KEEPCNT", _KEEPALIVE_PROBES),
        ("TCP_USER_TIMEOUT", limits.PEER_UNACKED_MS_MAX),
    ):
        if hasattr(socket, option):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
