"""TLS between nodes, according to --tls-cluster.

I/O layer. The modes are:

- `no`: connections are plaintext.
- `optional`: the port accepts both TLS and plaintext, and the dialer falls back to plaintext if TLS fails.
  This allows migrating a cluster one node at a time.
- `yes`: a peer without a certificate from the cluster's CA fails the TLS handshake.

`known_nodes` decides which of the valid certificates belong to nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypeAlias

from resplock import limits
from resplock.addresses import split_host
from resplock.config import TlsCluster
from resplock.server.peers.handshake import HandshakeRejected, Hello, Rejection, RejectionCode
from resplock.server.peers.peer_warnings import PeerWarnings
from resplock.server.peers.stream import Destination, NoHandshake, Stream, dial
from resplock.server.tls import HandshakeThrottle, TlsLayer, TlsReloader

CertificateCheck: TypeAlias = "Callable[[Stream, Hello], Rejection | None]"


class PeerTls:
    """Adds TLS to a node's peer connections, if it is enabled."""

    def __init__(
        self, mode: TlsCluster, reloader: TlsReloader | None, warnings: PeerWarnings
    ) -> None:
        """reloader: provides the certificates; None only without TLS."""
        assert reloader is not None or mode == "no"
        self._reloader = reloader
        self._warnings = warnings
        self.is_enabled = mode != "no"
        self.is_required = mode == "yes"
        self._handshakes = HandshakeThrottle(
            lambda: limits.PEER_PENDING_HANDSHAKES_MAX, self._failed
        )

    def accept(self, stream: Stream) -> asyncio.Protocol:
        """Return the protocol for an inbound connection: the stream itself, or a TLS layer around it."""
        if self._reloader is None or not self.is_enabled:
            return stream
        context = self._reloader.current.peer_server
        return TlsLayer(context, stream, self._handshakes, allows_plaintext=not self.is_required)

    async def dial(
        self, destination: Destination, own_hello: Hello, check_certificate: CertificateCheck
    ) -> tuple[Stream, Hello]:
        """Connect and perform the peer handshake; see `stream.dial`. Raises HandshakeRejected or Unreachable.

        check_certificate: checks the server's certificate, and returns the reason to reject the server, or
            None.
        """
        if not self.is_enabled:
            return await dial(destination, own_hello)
        try:
            stream, peer_hello = await dial(destination, own_hello, self._encrypt)
            rejection = check_certificate(stream, peer_hello)
            if rejection is None:
                return stream, peer_hello
            stream.reject(rejection)
            raise NoHandshake(rejection.text)
        except (NoHandshake, HandshakeRejected) as error:
            # A plaintext peer just closes the connection. Any other rejection would recur without TLS.
            is_tls_error = (
                isinstance(error, NoHandshake) or error.rejection.code == RejectionCode.CERTIFICATE
            )
            if self.is_required or not is_tls_error:
                raise
            self._warnings.warn_peer(
                "TLS connection to a peer failed, falling back to plaintext",
                destination.host,
                error=str(error),
            )
        return await dial(destination, own_hello)

    def _encrypt(self, stream: Stream, failed: Callable[[str], None]) -> asyncio.Protocol:
        """Return a TLS layer for an outbound stream."""
        assert self._reloader is not None
        context = self._reloader.current.peer_client
        return TlsLayer(context, stream, _OutboundScheduler(failed), is_server=False)

    def close(self) -> None:
        """Close the connections whose TLS handshake is incomplete."""
        self._handshakes.close()

    def _failed(self, layer: TlsLayer, reason: str) -> None:
        host = split_host(layer.address)[0]
        self._warnings.warn_peer("peer port: TLS handshake failed", host, error=reason)


class _OutboundScheduler:
    """The `HandshakeScheduler` of one outbound connection. It runs the TLS handshake without throttling."""

    def __init__(self, failed: Callable[[str], None]) -> None:
        self._failed = failed

    def register(self, layer: TlsLayer) -> None:
        """Do nothing: outbound connections need no limit."""

    def step(self, layer: TlsLayer, size: int) -> None:
        """Continue the handshake."""
        layer.advance_handshake()

    def finished(self, layer: TlsLayer, error: str) -> None:
        """Report the error of a failed TLS handshake. A successful handshake is ignored."""
        if error:
            self._failed(error)
