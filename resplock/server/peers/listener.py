"""The peer port, which owns inbound connections until the peer has identified itself.

I/O layer. Unidentified connections are cheap: each can send one handshake, with limits on its size and time.
Their number is limited too, and the oldest is closed when there are too many.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable

from resplock import limits
from resplock.errors import ConfigError
from resplock.server.peers import greeting
from resplock.server.peers.complaints import Complaints
from resplock.server.peers.greeting import (
    PROTOCOL,
    Hello,
    OtherVersion,
    Refusal,
    RefusalCode,
)
from resplock.server.peers.security import Security
from resplock.server.peers.stream import Payload, Stream


class PeerListener:
    """Accepts connections, and hands each one over after its handshake arrives."""

    def __init__(
        self,
        greeted: Callable[[Stream, Hello], Refusal | None],
        complaints: Complaints,
        security: Security,
    ) -> None:
        """greeted: replies to the handshake and takes over the stream, or returns a `Refusal`."""
        self._greeted = greeted
        self._complaints = complaints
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
                lambda: self._security.accept(Stream(self._made, self._lost)),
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

    def sweep(self, looks_max: int) -> None:
        """Close connections whose handshake is overdue. `Stream.look` explains why sweeps are counted."""
        for stream, looks in list(self.unidentified.items()):
            self.unidentified[stream] = looks + 1
            if looks >= looks_max:
                self._dismiss(stream, "handshake timeout")

    def _made(self, stream: Stream) -> None:
        if len(self.unidentified) >= limits.PEER_STRANGERS_MAX:
            self._dismiss(next(iter(self.unidentified)), "too many connections without a handshake")
        self.unidentified[stream] = 0
        stream.on_frame = lambda payload: self._frame(stream, payload)

    def _frame(self, stream: Stream, payload: Payload) -> None:
        try:
            hello = greeting.decode(bytes(payload))
        except OtherVersion as error:
            stream.refuse(
                Refusal(
                    RefusalCode.VERSION,
                    f"this node uses peer protocol version {PROTOCOL}",
                )
            )
            self._forget(stream, str(error))
            return
        if isinstance(hello, Refusal):
            self._forget(stream, hello.text)
            stream.abort(hello.text)
            return
        self.unidentified.pop(stream, None)
        refusal = self._greeted(stream, hello)
        if refusal is not None:
            stream.refuse(refusal)
            self._complaints.complain(
                "rejected a peer", hello.server.id, address=stream.address, error=refusal.text
            )

    def _lost(self, stream: Stream, reason: str, strange: bool) -> None:
        """Forget a connection that was closed or violated the protocol."""
        if strange:
            self._forget(stream, reason)
        else:
            self.unidentified.pop(stream, None)

    def _dismiss(self, stream: Stream, reason: str) -> None:
        stream.abort(reason)
        self._forget(stream, reason)

    def _forget(self, stream: Stream, reason: str) -> None:
        self.unidentified.pop(stream, None)
        self._complaints.complain(
            "peer port: closed a connection that is not from a node", stream.host, error=reason
        )
