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
from resplock.server.peers.complaints import Complaints
from resplock.server.peers.greeting import (
    GreetingRefused,
    Hello,
    Refusal,
    RefusalCode,
)
from resplock.server.peers.stream import NoGreeting, Stream, dial
from resplock.server.tls import Handshakes, TlsKeeper, TlsLayer

Judge: TypeAlias = "Callable[[Stream, Hello], Refusal | None]"


class Security:
    """Adds TLS to a node's peer connections, if it is enabled."""

    def __init__(self, mode: TlsCluster, keeper: TlsKeeper | None, complaints: Complaints) -> None:
        """keeper: provides the certificates; None only without TLS."""
        assert keeper is not None or mode == "no"
        self._keeper = keeper
        self._complaints = complaints
        self.is_on = mode != "no"
        self.is_required = mode == "yes"
        self._handshakes = Handshakes(lambda: limits.PEER_STRANGERS_MAX, self._failed)

    def accept(self, stream: Stream) -> asyncio.Protocol:
        """Return the protocol for an inbound connection: the stream itself, or a TLS layer around it."""
        if self._keeper is None or not self.is_on:
            return stream
        context = self._keeper.current.accepting
        return TlsLayer(context, stream, self._handshakes, allows_plain=not self.is_required)

    async def dial(self, host: str, port: int, mine: Hello, judge: Judge) -> tuple[Stream, Hello]:
        """Connect and perform the peer handshake; see `stream.dial`. Raises GreetingRefused or Unreachable.

        judge: checks the server's certificate, and returns the reason to reject the server, or None.
        """
        if not self.is_on:
            return await dial(host, port, mine)
        try:
            stream, answer = await dial(host, port, mine, self._encrypt)
            refusal = judge(stream, answer)
            if refusal is None:
                return stream, answer
            stream.refuse(refusal)
            raise NoGreeting(refusal.text)
        except (NoGreeting, GreetingRefused) as error:
            is_about_tls = (
                isinstance(error, NoGreeting) or error.refusal.code == RefusalCode.CERTIFICATE
            )
            if self.is_required or not is_about_tls:
                raise
            self._complaints.complain(
                "TLS connection to a peer failed, falling back to plaintext",
                host,
                error=str(error),
            )
        return await dial(host, port, mine)

    def _encrypt(self, stream: Stream, failed: Callable[[str], None]) -> asyncio.Protocol:
        """Return a TLS layer for an outbound stream."""
        assert self._keeper is not None
        context = self._keeper.current.dialing
        return TlsLayer(context, stream, _Dialing(failed), is_server=False)

    def close(self) -> None:
        """Close the connections whose TLS handshake is incomplete."""
        self._handshakes.close()

    def _failed(self, layer: TlsLayer, reason: str) -> None:
        host = split_host(layer.address)[0]
        self._complaints.complain("peer port: TLS handshake failed", host, error=reason)


class _Dialing:
    """The `Handshaker` of one outbound connection. It runs the TLS handshake without throttling."""

    def __init__(self, failed: Callable[[str], None]) -> None:
        self._failed = failed

    def begun(self, layer: TlsLayer) -> None:
        """Do nothing: outbound connections need no limit."""

    def step(self, layer: TlsLayer, size: int) -> None:
        """Continue the handshake."""
        layer.shake_hands()

    def ended(self, layer: TlsLayer, error: str) -> None:
        """Report a failure."""
        if error:
            self._failed(error)
