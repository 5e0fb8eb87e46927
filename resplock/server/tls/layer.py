"""A transparent TLS layer between a socket and an asyncio protocol.

I/O layer. `TlsLayer` is the protocol of the socket's transport, and the transport of the inner protocol.
Write buffering, flow control and half-close are delegated to the socket's transport. Received bytes are
decrypted and passed on as they arrive, so this layer buffers at most one incomplete record. A `MemoryBIO`
keeps the memory of its largest content, so data passes through each BIO one record at a time.

Invariant: like a socket error, a TLS error closes only its own connection and is never raised. The caller has
other connections to serve in the same iteration of the event loop.

See RFC 8446 (TLS 1.3) and RFC 5246 (TLS 1.2).
"""

import asyncio
import select
import ssl
from typing import Any, Final, Protocol, cast, override

from resplock.cluster.addresses import join_host

HANDSHAKE_ABANDONED = "the peer closed the connection during the TLS handshake"
_HANDSHAKE_RECORD = 22
"""The content type of a handshake record, which is the first byte of every TLS connection."""
_PREFACE = b"K"
"""Precedes the handshake to select a port's second context. No peer frame starts with this byte."""
_RECORD_BYTES_MAX: Final = 16 * 1024
"""The maximum plaintext size of a TLS record, and so of one read or write call."""
_PEER_CLOSED = getattr(select, "POLLRDHUP", select.POLLHUP)
"""The poll event for a socket whose peer has sent EOF. Only Linux has POLLRDHUP."""


class HandshakeScheduler(Protocol):
    """Schedules the TLS handshakes of a set of connections."""

    def register(self, layer: TlsLayer) -> None:
        """Register a new connection."""

    def step(self, layer: TlsLayer, size: int) -> None:
        """Call `layer.advance_handshake`, now or soon. size: the number of received bytes waiting for it."""

    def finished(self, layer: TlsLayer, error: str) -> None:
        """Handle the end of a handshake. error: why it failed, or empty on success."""


class TlsLayer(asyncio.Protocol):
    """TLS for one connection. `inner` gets `connection_made` when the handshake is complete."""

    def __init__(
        self,
        context: ssl.SSLContext,
        inner: asyncio.Protocol,
        scheduler: HandshakeScheduler,
        *,
        is_server: bool = True,
        allows_plaintext: bool = False,
        prefaced: ssl.SSLContext | None = None,
    ) -> None:
        """is_server: whether this is an inbound connection.
        allows_plaintext: connect `inner` directly to the socket if the peer does not start a TLS handshake.
        prefaced: the context for a connection that starts with `_PREFACE`. An outbound layer sends that byte.
        """
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)
        self._records: Any = getattr(self._tls, "_sslobj", self._tls)
        """The C object to which `SSLObject.read`, `write` and `pending` forward. This saves their frames."""
        self._unfed = b""
        """Received bytes that are not in `_incoming` yet, during the handshake."""
        self._prefaced = prefaced
        if prefaced is not None and not is_server:
            self._outgoing.write(_PREFACE)
        self._inner = inner
        self._scheduler = scheduler
        self._allows_plaintext = allows_plaintext
        self.address = ""
        """The peer's `host:port`, or an empty string if the peer disconnected before that was known."""
        self.has_sent = False
        """Whether this side has sent its first handshake message."""
        self._transport: asyncio.Transport | None = None
        self._has_started = not is_server  # the client speaks first
        self._is_waiting = False  # reading is paused until the next handshake step
        self._is_open = False  # the handshake is complete
        self._eof_reported = False  # `inner.eof_received` was called
        self._keeps_open = False  # `inner` keeps writing after EOF
        self._close_notify_sent = False
        self._error: Exception | None = None

    # --- the socket's protocol -------------------------------------------------------------------

    @override
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # not a subclass in uvloop
        if peer := transport.get_extra_info("peername"):
            self.address = join_host(*peer[:2])
        self._scheduler.register(self)
        if self._has_started:
            self._scheduler.step(self, 0)

    @override
    def data_received(self, data: bytes) -> None:
        if self._is_open:
            if not self._close_notify_sent:
                self._read(data)
            return
        if not self._has_started and self._prefaced is not None and data.startswith(_PREFACE):
            self._tls = self._prefaced.wrap_bio(self._incoming, self._outgoing, server_side=True)
            self._records = getattr(self._tls, "_sslobj", self._tls)
            self._allows_plaintext, data = False, data[len(_PREFACE) :]
        self._has_started = True
        if self._allows_plaintext and data[0] != _HANDSHAKE_RECORD:
            self._switch_to_plaintext(data)
            return
        self._allows_plaintext = False  # only the first byte decides
        self._unfed += data
        if self._transport is not None:
            self._is_waiting = True
            self._transport.pause_reading()
            self._scheduler.step(self, len(data))

    @override
    def eof_received(self) -> bool:
        if not self._is_open:
            return False
        self._report_eof()
        return self._keeps_open

    @override
    def connection_lost(self, error: Exception | None) -> None:
        try:
            if self._is_open:
                self._inner.connection_lost(self._error or error)
        finally:
            self._transport = None  # last, so that `inner` can still query the socket
        if not self._is_open:
            # A peer that sent nothing, such as a TCP health check, is not reported as a failure.
            self._scheduler.finished(self, HANDSHAKE_ABANDONED if self._has_started else "")

    # --- the handshake ---------------------------------------------------------------------------

    def advance_handshake(self) -> None:
        """Advance the handshake with the received bytes. This can take a millisecond."""
        if self._transport is None or self._transport.is_closing():
            return
        # Reading is paused while a step is queued, so the transport has not noticed if the peer gave up. Only
        # the first step can be dropped: after its last message, a client may send a command and half-close.
        if not self.has_sent and _has_peer_closed(self._transport):
            self._transport.abort()
            return
        try:
            self._feed_handshake()
        except ssl.SSLWantReadError:
            self._send()
            self._resume_after_step()
            return
        except ssl.SSLError as error:
            self._send()  # the alert that tells the peer why
            self._transport.close()
            self._scheduler.finished(self, explain(error))
            return
        self._send()
        self._is_open = True
        self._scheduler.finished(self, "")
        self._resume_after_step()
        self._inner.connection_made(cast(asyncio.Transport, self))
        data, self._unfed = self._unfed, b""
        self._read(data)  # it may have arrived together with the last handshake message

    def _feed_handshake(self) -> None:
        """Give the handshake as many of the received bytes as it needs. Raises what `do_handshake` does."""
        while True:
            self._incoming.write(self._unfed[:_RECORD_BYTES_MAX])
            self._unfed = self._unfed[_RECORD_BYTES_MAX:]
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                if not self._unfed:
                    raise
            else:
                return

    def _resume_after_step(self) -> None:
        if self._is_waiting and self._transport is not None:
            self._is_waiting = False
            self._transport.resume_reading()

    def _switch_to_plaintext(self, data: bytes) -> None:
        """Connect `inner` directly to the socket, for a plaintext connection."""
        transport = self._transport
        assert transport is not None
        self._scheduler.finished(self, "")
        transport.set_protocol(self._inner)
        self._inner.connection_made(transport)
        self._inner.data_received(data)

    # --- the transport of `inner` ----------------------------------------------------------------

    def write(self, data: bytes) -> None:
        """Encrypt and send bytes. As with a socket's transport, they are dropped on a broken connection."""
        transport = self._transport
        if transport is None or self._close_notify_sent or self._error is not None:
            return
        try:
            written = self._records.write(data) if 0 < len(data) <= _RECORD_BYTES_MAX else 0
            encrypted = self._outgoing.read()
            if written < len(data):
                records, view = [encrypted], memoryview(data)
                while written < len(data):
                    written += self._records.write(view[written : written + _RECORD_BYTES_MAX])
                    records.append(self._outgoing.read())
                encrypted = b"".join(records)
        except ssl.SSLError as error:
            self._fail(error)
            return
        transport.write(encrypted)

    def write_eof(self) -> None:
        """Send close_notify and half-close the connection. Later input is discarded."""
        self._send_close_notify()
        if self._transport is not None:
            self._transport.write_eof()

    def close(self) -> None:
        """Close the connection once everything is sent."""
        self._send_close_notify()
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        """Close the connection immediately."""
        if self._transport is not None:
            self._transport.abort()

    def is_closing(self) -> bool:
        """Return whether the connection is closed or about to be."""
        return self._transport is None or self._transport.is_closing()

    def pause_reading(self) -> None:
        """Stop reading from the socket until `resume_reading`."""
        if self._transport is not None:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        """Resume reading from the socket."""
        if self._transport is not None:
            self._transport.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the high and low watermarks at which `inner` pauses and resumes writing."""
        if self._transport is not None:
            self._transport.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        """Return the number of unsent bytes."""
        return self._transport.get_write_buffer_size() if self._transport is not None else 0

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return `ssl_object`, `peercert`, or any information of the socket's transport."""
        if name == "ssl_object":
            return self._tls
        if name == "peercert":
            return self._tls.getpeercert()
        return default if self._transport is None else self._transport.get_extra_info(name, default)

    @override
    def pause_writing(self) -> None:
        if self._is_open:
            self._inner.pause_writing()

    @override
    def resume_writing(self) -> None:
        if self._is_open:
            self._inner.resume_writing()

    # --- internals -------------------------------------------------------------------------------

    def _read(self, data: bytes) -> None:
        """Decrypt received bytes, and pass them to `inner` in one call."""
        incoming, tls = self._incoming, self._records
        parts: list[bytes] = []
        has_ended = False
        fed = incoming.write(data if len(data) <= _RECORD_BYTES_MAX else data[:_RECORD_BYTES_MAX])
        try:
            while size := incoming.pending + len(data) - fed or tls.pending():
                # Stay one record ahead, because an incomplete one costs an exception.
                if fed < len(data) and incoming.pending < _RECORD_BYTES_MAX:
                    fed += incoming.write(data[fed : fed + _RECORD_BYTES_MAX])
                try:
                    part = tls.read(min(size, _RECORD_BYTES_MAX))
                except ssl.SSLWantReadError:
                    continue  # the rest of the record is in the unfed bytes, or has not arrived
                if not part:
                    has_ended = True
                    break
                parts.append(part)
        except ssl.SSLZeroReturnError:
            has_ended = True
        except ssl.SSLError as error:
            self._fail(error)
            return
        # Reading can produce protocol messages, such as the reply to a key update.
        if self._outgoing.pending:
            self._send()
        if parts:
            self._inner.data_received(parts[0] if len(parts) == 1 else b"".join(parts))
        if has_ended:
            self._report_eof()

    def _fail(self, error: ssl.SSLError) -> None:
        """Abort the connection after a fatal TLS error. `inner` gets the error in `connection_lost`."""
        self._error = error
        self._send()  # the alert that tells the peer why
        self.abort()

    def _report_eof(self) -> None:
        """Report EOF to `inner` once, and close the connection unless `inner` keeps it open."""
        if self._eof_reported:
            return
        self._eof_reported = True
        self._keeps_open = bool(self._inner.eof_received())
        if not self._keeps_open:
            self.close()

    def _send_close_notify(self) -> None:
        """Send the close_notify alert, after which nothing more can be sent."""
        if self._close_notify_sent or not self._is_open:
            return
        self._close_notify_sent = True
        try:
            self._tls.unwrap()
        except ssl.SSLError:
            pass  # do not wait for the peer's close_notify
        self._send()

    def _send(self) -> None:
        """Send pending TLS protocol data, such as handshake messages and alerts."""
        if self._transport is not None and self._outgoing.pending:
            self.has_sent = True
            self._transport.write(self._outgoing.read())


def _has_peer_closed(transport: asyncio.Transport) -> bool:
    """Return whether the peer has closed or reset the connection, without reading from it."""
    sock = transport.get_extra_info("socket")
    if sock is None:
        return False
    poll = select.poll()
    poll.register(sock.fileno(), _PEER_CLOSED)
    return bool(poll.poll(0))


_REASONS = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "the peer sent no certificate",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "the peer requires a client certificate",
    "TLSV1_ALERT_UNKNOWN_CA": "the peer does not trust the CA of the local certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "the peer reports that the local certificate has expired",
    "WRONG_VERSION_NUMBER": "the peer is not using TLS",
    "HTTP_REQUEST": "the peer is not using TLS",
    "UNSUPPORTED_PROTOCOL": "the peer supports none of the allowed TLS versions",
    "BINDER_DOES_NOT_VERIFY": "the peer has offered another cluster secret",
    "NO_SHARED_CIPHER": "no shared cipher",
    "DECRYPTION_FAILED_OR_BAD_RECORD_MAC": "received a corrupt TLS record",
    "SSLV3_ALERT_BAD_RECORD_MAC": "the peer received a corrupt TLS record",
}


def explain(error: Exception) -> str:
    """Return a human-readable reason for a TLS error."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verification failed: {error.verify_message}"
    # From OpenSSL 3.2 on, this error hides the specific one. Not every Python has a `reason` for it.
    if "record layer failure" in str(error):
        return "received a corrupt TLS record, or data that is not TLS"
    reason = getattr(error, "reason", None)
    if not reason:
        return str(error) or type(error).__name__
    return _REASONS.get(reason) or str(reason).replace("_", " ").lower()
