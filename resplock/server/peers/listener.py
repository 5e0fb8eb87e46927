"""The peer port, which owns inbound connections until the peer has identified itself.

I/O layer. Unidentified connections are cheap: each can send one handshake, with limits on its size and time.
Their number is limited too, and the oldest is closed when there are too many.
"""

import asyncio
import errno
from collections.abc import Callable

from resplock import limits
from resplock.errors import ConfigError
from resplock.server.peers import handshake
from resplock.server.peers.handshake import (
    PROTOCOL_VERSION,
    Hello,
    ProtocolVersionMismatch,
    Rejection,
    RejectionCode,
)
from resplock.server.peers.peer_warnings import PeerWarnings
from resplock.server.peers.security import PeerTls
from resplock.server.peers.stream import Payload, Stream


class PeerListener:
    """Accepts connections, and hands each one over after its handshake arrives."""

    def __init__(
        self,
        on_hello: Callable[[Stream, Hello], Rejection | None],
        warnings: PeerWarnings,
        security: PeerTls,
    ) -> None:
        """on_hello: replies to the handshake and takes over the stream, or returns a `Rejection`."""
        self._on_hello = on_hello
        self._warnings = warnings
        self._security = security
        self.unidentified: dict[Stream, int] = {}  # sweep counts, oldest first
        self._server: asyncio.Server | None = None

    def __len__(self) -> int:
        """Return the number of connections that have not identified themselves."""
        return len(self.unidentified)

    async def open(self, host: str, port: int) -> int:
        """Listen on a port and return it (useful if `port` is 0). Raises ConfigError."""
        try:
            self._server = await asyncio.get_running_loop().create_server(
                lambda: self._security.accept(Stream(self._on_connected, self._on_lost)),
                None if host == "*" else host,
                port,
                backlog=limits.LISTEN_BACKLOG,
            )
        except OSError as error:
            reason = error.strerror or str(error)
            advice = (
                "Stop the process that is using the port, or choose a different --peer-port."
                if error.errno == errno.EADDRINUSE
                else "Set --host to an address of this machine, and --peer-port to a port that you have "
                "permission to bind."
            )
            raise ConfigError(
                f"cannot listen for peers on {host}:{port}: {reason}. {advice}"
            ) from error
        bound: int = self._server.sockets[0].getsockname()[1]
        return bound

    def close(self) -> None:
        """Stop listening, and close the connections that have not identified themselves."""
        if self._server is not None:
            self._server.close()
        for stream in list(self.unidentified):
            stream.abort("the server is shutting down")
        self.unidentified.clear()

    def sweep(self, sweeps_max: int) -> None:
        """Close connections whose handshake is overdue.

        Calls (sweeps) are counted instead of time, so that a pause of this process is not blamed on the peer.
        """
        for stream, sweeps in list(self.unidentified.items()):
            self.unidentified[stream] = sweeps + 1
            if sweeps >= sweeps_max:
                self._drop(stream, "handshake timeout")

    def _on_connected(self, stream: Stream) -> None:
        if len(self.unidentified) >= limits.PEER_PENDING_HANDSHAKES_MAX:
            self._drop(next(iter(self.unidentified)), "too many connections without a handshake")
        self.unidentified[stream] = 0
        stream.on_frame = lambda payload: self._on_frame(stream, payload)

    def _on_frame(self, stream: Stream, payload: Payload) -> None:
        try:
            hello = handshake.decode(bytes(payload))
        except ProtocolVersionMismatch as error:
            stream.reject(
                Rejection(
                    RejectionCode.VERSION,
                    f"this node uses peer protocol version {PROTOCOL_VERSION}",
                )
            )
            self._remove_and_warn(stream, str(error))
            return
        # A dialer must start with a `Hello`.
        if isinstance(hello, Rejection):
            self._remove_and_warn(stream, hello.text)
            stream.abort(hello.text)
            return
        self.unidentified.pop(stream, None)
        rejection = self._on_hello(stream, hello)
        if rejection is not None:
            stream.reject(rejection)
            self._warnings.warn_peer(
                "rejected a peer",
                hello.server.id,
                code=rejection.code,
                address=stream.address,
                error=rejection.text,
            )

    def _on_lost(self, stream: Stream, reason: str, is_violation: bool) -> None:
        """Forget a connection that was closed or violated the protocol."""
        if is_violation:
            self._remove_and_warn(stream, reason)
        else:
            self.unidentified.pop(stream, None)

    def _drop(self, stream: Stream, reason: str) -> None:
        stream.abort(reason)
        self._remove_and_warn(stream, reason)

    def _remove_and_warn(self, stream: Stream, reason: str) -> None:
        self.unidentified.pop(stream, None)
        self._warnings.warn_peer(
            "peer port: closed a connection that is not from a node", stream.host, error=reason
        )
