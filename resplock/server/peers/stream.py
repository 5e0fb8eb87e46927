"""One TCP connection between two nodes. It delivers received frames, and sends queued frames in one write.

I/O layer. The handshake determines which object owns a new stream. Buffers are bounded in both directions:
the stream fails if a frame is too long, or if the peer leaves more than `PEER_UNSENT_BYTES_MAX` unread.
Whatever the failure, `on_lost` is called once, and never from inside `send` or `flush`.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, cast, override

from resplock import limits
from resplock.cluster.addresses import join_host
from resplock.raft.messages import PeerError
from resplock.server.peers import handshake
from resplock.server.peers.framing import PREFIX_BYTES, FrameDecoder, frame, payload_size
from resplock.server.peers.handshake import HandshakeRejected, Hello, Rejection, Unreachable
from resplock.server.tls import explain
from resplock.server.tls.certificates import Certificate

type Payload = bytes | bytearray

_KEEPALIVE_IDLE_S, _KEEPALIVE_INTERVAL_S, _KEEPALIVE_PROBES = 5, 1, 3


class Stream(asyncio.Protocol):
    """A framed connection. Its owner sets `on_frame` and `on_lost`, and can pause delivery with `pause`."""

    def __init__(
        self, on_connected: Callable[[Stream], None], on_lost: Callable[[Stream, str, bool], None]
    ) -> None:
        """on_lost: called with the stream, the reason, and whether the peer violated the protocol."""
        self.on_frame: Callable[[Payload], None] = _reject_frame
        self.on_lost = on_lost
        self.queue: list[bytes] = []
        """The frames that the next `flush` sends."""
        self.unsent_after_flush = 0
        """The value of `unsent_bytes` after the last `flush`, and so an upper bound of it."""
        self.address = ""
        self.host = ""
        self.certificate: Certificate | None = None
        """The peer's certificate, which remains available after the connection closes. None without TLS."""
        self.tls: ssl.SSLObject | None = None
        """The TLS session, which also remains available. None for plaintext."""
        self.close_reason = ""
        """Why the stream was closed, or an empty string while it is open."""
        self._on_connected = on_connected
        self._frames = FrameDecoder(limits.PEER_HANDSHAKE_BYTES_MAX)
        self.transport: asyncio.Transport | None = None
        self._loop = asyncio.get_running_loop()
        self._is_paused = False
        self._partial_sweeps = 0
        """The number of `check_partial_frame` calls since bytes of the incomplete frame last arrived."""

    # --- asyncio.Protocol ------------------------------------------------------------------------

    @override
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # not a subclass in uvloop
        name = transport.get_extra_info("peername") or ("", 0)
        self.host = name[0]
        self.address = join_host(*name[:2])
        self.certificate = transport.get_extra_info("peercert")
        self.tls = transport.get_extra_info("ssl_object")
        _enable_keepalive(transport.get_extra_info("socket"))
        self._on_connected(self)

    @override
    def data_received(self, data: bytes) -> None:
        if self.close_reason:
            return
        self._partial_sweeps = 0
        frames = self._frames
        try:
            # Fast path: the data is usually exactly one frame, which needs no buffer.
            size = len(data) - PREFIX_BYTES
            if (
                not frames
                and not self._is_paused
                and 0 < size <= frames.bytes_max
                and payload_size(data) == size
            ):
                self.on_frame(data[PREFIX_BYTES:])
                return
            frames.feed(data)
            self._deliver()
        except PeerError as error:
            self._abort_and_notify(str(error), is_violation=True)

    @override
    def eof_received(self) -> bool:
        return False  # peers never half-close, so let the transport close

    @override
    def connection_lost(self, error: Exception | None) -> None:
        self.transport = None
        reason = "the peer closed the connection" if error is None else _reason(error)
        self._abort_and_notify(reason, is_violation=False)
        self.on_frame, self.on_lost = _reject_frame, _ignore_loss  # breaks reference cycles

    # --- for the owner ---------------------------------------------------------------------------

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes that are waiting to be sent."""
        return 0 if self.transport is None else self.transport.get_write_buffer_size()

    @property
    def buffered_bytes(self) -> int:
        """The number of undelivered bytes: an incomplete frame, or frames that arrived during a pause."""
        return len(self._frames)

    def set_frame_limit(self, bytes_max: int) -> None:
        """Set the maximum frame size."""
        self._frames.bytes_max = bytes_max

    def pause(self) -> None:
        """Stop reading and delivering frames until `resume`."""
        self._is_paused = True
        if self.transport is not None:
            self.transport.pause_reading()

    def resume(self) -> None:
        """Resume reading, and deliver the buffered frames in the next iteration of the event loop."""
        if self._is_paused:
            self._is_paused = False
            self._loop.call_soon(self._deliver_buffered)

    def send(self, payload: bytes) -> None:
        """Send a frame immediately."""
        self.queue.append(frame(payload))
        self.flush()

    def flush(self) -> None:
        """Send all queued frames with one write, which reaches the kernel before this returns."""
        data = b"".join(self.queue)
        self.queue.clear()
        if self.transport is None or self.close_reason:
            return
        self.transport.write(data)
        self.unsent_after_flush = unsent = self.transport.get_write_buffer_size()
        # Deferred, because `on_lost` must not run inside `flush`. True: it is a protocol violation.
        if unsent and unsent > limits.PEER_UNSENT_BYTES_MAX:
            self._loop.call_soon(
                self._abort_and_notify, "the peer is not reading the data sent to it", True
            )

    def reject(self, rejection: Rejection) -> None:
        """Send a `Rejection` and close the connection."""
        self.send(handshake.encode(rejection))
        self.close(rejection.text)

    def close(self, reason: str) -> None:
        """Close the connection once all written data is sent. `on_lost` is not called after this."""
        self.close_reason = self.close_reason or reason
        if self.transport is not None:
            self.transport.close()

    def abort(self, reason: str) -> None:
        """Close the connection immediately. `on_lost` is not called after this."""
        self.close_reason = self.close_reason or reason
        if self.transport is not None:
            self.transport.abort()

    def fail(self, reason: str) -> None:
        """Close the connection immediately, and call `on_lost`."""
        self._abort_and_notify(reason, is_violation=False)

    def check_partial_frame(self, sweeps_max: int) -> None:
        """Fail the stream if an incomplete frame has not grown for more than `sweeps_max` calls.

        A frame has no deadline, because on a slow link each retry would miss it too.
        Calls are counted instead of elapsed time, so that a pause of this process is not blamed on the peer.
        """
        if not self._frames or self._is_paused:
            self._partial_sweeps = 0
            return
        self._partial_sweeps += 1
        if self._partial_sweeps > sweeps_max:
            self._abort_and_notify("timed out waiting for the rest of a frame", is_violation=True)

    # --- internals -------------------------------------------------------------------------------

    def _deliver(self) -> None:
        frames = self._frames
        while (
            not self._is_paused and not self.close_reason and (payload := frames.next()) is not None
        ):
            self.on_frame(payload)

    def _deliver_buffered(self) -> None:
        if self.close_reason or self._is_paused:
            return
        if self.transport is not None:
            self.transport.resume_reading()
        try:
            self._deliver()
        except PeerError as error:
            self._abort_and_notify(str(error), is_violation=True)

    def _abort_and_notify(self, reason: str, is_violation: bool) -> None:
        if self.close_reason:
            return
        self.close_reason = reason
        if self.transport is not None:
            self.transport.abort()
        self.on_lost(self, reason, is_violation)


class Destination(NamedTuple):
    """A peer port whose host name has been resolved."""

    host: str
    port: int
    ips: tuple[str, ...]


class _NoConnection(Unreachable):
    """An IP address refused the connection, or did not reply in time."""


class NoHandshake(Unreachable):
    """The connection was accepted, but ended without a valid handshake reply."""


class _OutboundHandshake:
    """Owns an outbound stream until the peer has replied to the handshake."""

    def __init__(self, own_hello: Hello) -> None:
        self._own_hello = own_hello
        self.reply: asyncio.Future[Hello] = asyncio.get_running_loop().create_future()
        self.stream = Stream(self._on_connected, self._on_lost)
        self.stream.on_frame = self._on_reply

    def _on_connected(self, stream: Stream) -> None:
        stream.send(handshake.encode(self._own_hello))

    def _on_reply(self, payload: Payload) -> None:
        reply = handshake.decode(bytes(payload))
        # Frames that follow the handshake must wait for the stream's next owner.
        self.stream.pause()
        if isinstance(reply, Rejection):
            self._fail(HandshakeRejected(reply))
            self.stream.abort(reply.text)
        elif not self.reply.done():
            self.reply.set_result(reply)

    def _on_lost(self, _: Stream, reason: str, __: bool) -> None:
        self.fail(reason)

    def fail(self, reason: str) -> None:
        """Fail the handshake, because the connection has ended."""
        self._fail(NoHandshake(reason))

    def abort(self, connection: asyncio.BaseTransport | None, reason: str) -> None:
        """Abort the connection, which may not be attached to the stream yet."""
        self.stream.abort(reason)
        if connection is not None:
            cast(asyncio.Transport, connection).abort()

    def _fail(self, error: Unreachable) -> None:
        if not self.reply.done():
            self.reply.set_exception(error)
            self.reply.exception()  # mark as retrieved, in case the dialer has given up


type ProtocolFactory = Callable[[Stream, Callable[[str], None]], asyncio.Protocol]
"""A factory for the protocol on a stream's socket, which may add TLS. Its second argument is a callback for
the error if the connection fails before it is handed to the stream.
"""


def _plaintext(stream: Stream, _: Callable[[str], None]) -> asyncio.Protocol:
    return stream


async def dial(
    destination: Destination, own_hello: Hello, wrap: ProtocolFactory = _plaintext
) -> tuple[Stream, Hello]:
    """Connect and perform the handshake. Return the stream and the peer's `Hello`.

    The stream is paused: set its `on_frame` and `on_lost`, then call `resume`. Raises HandshakeRejected if
    the peer rejects this node, and Unreachable if there is no valid reply.
    """
    # Each address has its own timeout, so that one that hangs cannot hide the others.
    *others, last = destination.ips
    for ip in others:
        with suppress(_NoConnection):
            return await _dial_ip(ip, destination.port, own_hello, wrap)
    return await _dial_ip(last, destination.port, own_hello, wrap)


async def _dial_ip(
    ip: str, port: int, own_hello: Hello, wrap: ProtocolFactory
) -> tuple[Stream, Hello]:
    loop = asyncio.get_running_loop()
    dialed = _OutboundHandshake(own_hello)
    # The stream has no transport until the TLS handshake is complete.
    connection: asyncio.BaseTransport | None = None
    try:
        async with asyncio.timeout(limits.PEER_CONNECT_MS_MAX / 1000):
            connection, _ = await loop.create_connection(
                lambda: wrap(dialed.stream, dialed.fail), ip, port
            )
        async with asyncio.timeout(limits.PEER_HANDSHAKE_TIMEOUT_MS / 1000):
            reply = await dialed.reply
    except TimeoutError as error:
        dialed.abort(connection, "connect or handshake timed out")
        raise _NoConnection("connect or handshake timed out") from error
    except OSError as error:
        raise _NoConnection(_reason(error)) from error
    except BaseException:
        dialed.abort(connection, "connection attempt canceled")
        raise
    return dialed.stream, reply


def _reject_frame(_: Payload) -> None:
    raise PeerError("unexpected bytes")


def _ignore_loss(_: Stream, __: str, ___: bool) -> None:
    pass


def _reason(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return explain(error)
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def _enable_keepalive(sock: Any) -> None:
    """Enable TCP keepalive, so that a dead peer is detected quickly even on an idle connection.

    uvloop has already set TCP_NODELAY.
    """
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in (
            ("TCP_KEEPIDLE", _KEEPALIVE_IDLE_S),
            ("TCP_KEEPALIVE", _KEEPALIVE_IDLE_S),  # the same option on macOS
            ("TCP_KEEPINTVL", _KEEPALIVE_INTERVAL_S),
            ("TCP_KEEPCNT", _KEEPALIVE_PROBES),
            ("TCP_USER_TIMEOUT", limits.PEER_UNACKED_MS_MAX),
        ):
            if hasattr(socket, option):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
    except OSError:
        pass  # macOS rejects options once the peer has reset the connection
