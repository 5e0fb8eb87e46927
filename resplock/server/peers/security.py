"""TLS between nodes: with certificates, according to --tls-cluster, or with the keys of a `Keyring`.

I/O layer. A port accepts the transports of its mode, and a dialer tries them in this order:

| Mode | Certificates | Keys, if the node has any | Plaintext |
| --- | --- | --- | --- |
| `no` | | yes | while the port is open |
| `optional` | yes | yes | while the port is open |
| `yes` | yes | | |

`optional` allows migrating a cluster one node at a time. `known_nodes` decides which of the valid
certificates belong to nodes.

A closed port still exchanges one plaintext handshake, which contains no state, and only to reject it. Both
sides can then name the cause, a node that has lost its settings learns that a cluster claims it, and a node
of an earlier cluster learns that its successor serves.
"""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from resplock import limits
from resplock.cluster.addresses import split_host
from resplock.config import TlsCluster
from resplock.server.peers.handshake import (
    NO_SHARED_PASSWORD,
    SERVES_ANOTHER_CLUSTER,
    ConnectionKind,
    HandshakeRejected,
    Hello,
    Rejection,
    RejectionCode,
    probe_rejection,
)
from resplock.server.peers.keyring import KeyContext, Keyring
from resplock.server.peers.peer_warnings import PeerWarnings
from resplock.server.peers.stream import Destination, NoHandshake, Stream, dial
from resplock.server.tls import HandshakeThrottle, TlsLayer, TlsReloader

type CertificateCheck = Callable[[Stream, Hello], Rejection | None]


class PeerTls:
    """Adds TLS to a node's peer connections, and decides which of them are authenticated well enough."""

    def __init__(
        self, mode: TlsCluster, reloader: TlsReloader | None, warnings: PeerWarnings
    ) -> None:
        """reloader: provides the certificates; None only without TLS."""
        assert reloader is not None or mode == "no"
        self._reloader = None if mode == "no" else reloader
        self._warnings = warnings
        self._requires_certificates = mode == "yes"
        self.keyring = Keyring()
        self.is_newcomer = False
        """Whether this node has no cluster yet, and so cannot know whether plaintext is acceptable."""
        self.is_deciding = False
        """Whether a starting single node has yet to find out if its users include an administrator."""
        self._streams: list[Stream] = []
        """The admitted streams, except for probes. Closed ones are removed lazily."""
        self._handshakes = HandshakeThrottle(
            lambda: limits.PEER_PENDING_HANDSHAKES_MAX, self._failed
        )

    def enter_cluster(self, *, is_founder: bool) -> None:
        """is_founder: whether this node is one of the cluster's initial members.

        If it has a password, the others have all authenticated, because a newcomer rejects their plaintext.
        """
        self.is_newcomer = False
        if is_founder:
            self.keyring.close()

    # --- connecting ------------------------------------------------------------------------------

    def accept(self, stream: Stream) -> asyncio.Protocol:
        """Return the protocol for an inbound connection: the stream itself, or a TLS layer around it."""
        keys = self.keyring.contexts[0] if self.keyring.contexts else None
        context = self._reloader.current.peer_server if self._reloader else keys
        if context is None:
            return stream
        allows_plaintext = not self._requires_certificates
        return TlsLayer(
            context, stream, self._handshakes, allows_plaintext=allows_plaintext, prefaced=keys
        )

    async def dial(
        self, destination: Destination, own_hello: Hello, check_certificate: CertificateCheck
    ) -> tuple[Stream, Hello]:
        """Connect and perform the peer handshake; see `stream.dial`. Raises HandshakeRejected or Unreachable.

        check_certificate: checks the server's certificate, and returns the reason to reject the server, or
            None.
        """
        stream, peer_hello = (
            await self._dial_with_certificate(destination, own_hello, check_certificate)
            or await self._dial_with_keys(destination, own_hello)
            or await self._dial_plaintext(destination, own_hello)
        )
        if rejection := self.admit(stream, peer_hello):
            if rejection == NO_SHARED_PASSWORD:
                rejection = probe_rejection(own_hello, peer_hello.cluster_id, peer_hello.join)
            stream.abort(rejection.text)
            raise HandshakeRejected(rejection)
        is_same_cluster = own_hello.cluster_id == peer_hello.cluster_id or self.is_newcomer
        if stream.tls is not None and peer_hello.is_closed and is_same_cluster:
            self.keyring.close()
        return stream, peer_hello

    async def _dial_with_certificate(
        self, destination: Destination, own_hello: Hello, check_certificate: CertificateCheck
    ) -> tuple[Stream, Hello] | None:
        if self._reloader is None:
            return None
        encrypt = partial(_encrypt, self._reloader.current.peer_client)
        try:
            stream, peer_hello = await dial(destination, own_hello, encrypt)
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
            if self._requires_certificates or not is_tls_error:
                raise
            fallback = "the password" if self.keyring.contexts else "plaintext"
            self._warnings.warn_peer(
                f"TLS connection to a peer failed, falling back to {fallback}",
                destination.host,
                error=str(error),
            )
        return None

    async def _dial_with_keys(
        self, destination: Destination, own_hello: Hello
    ) -> tuple[Stream, Hello] | None:
        if self.keyring.contexts is not None:
            with suppress(NoHandshake):
                return await dial(
                    destination, own_hello, partial(_encrypt, self.keyring.contexts[1])
                )
        return None

    async def _dial_plaintext(
        self, destination: Destination, own_hello: Hello
    ) -> tuple[Stream, Hello]:
        if self.keyring.is_closed:
            own_hello = replace(own_hello, initial=(), members=(), log=None, is_closed=True)
        try:
            return await dial(destination, own_hello)
        except HandshakeRejected as error:
            # A stranger must not tell this node that it was removed.
            if self.keyring.is_closed and error.rejection != SERVES_ANOTHER_CLUSTER:
                raise HandshakeRejected(NO_SHARED_PASSWORD) from None
            raise

    # --- admission -------------------------------------------------------------------------------

    def admit(self, stream: Stream, peer_hello: Hello) -> Rejection | None:
        """Return the reason to reject a stream in either direction, or None. Sets `Stream.peer_key`."""
        if stream.tls is not None and isinstance(stream.tls.context, KeyContext):
            from resplock.server.peers.password_tls import public_key_of

            stream.peer_key = public_key_of(stream.tls.getpeercert(binary_form=True) or b"")
            stream.certificate = None  # its names mean nothing
        if stream.tls is None and self.is_newcomer and self.keyring.password_keys:
            return NO_SHARED_PASSWORD
        rejection = self._distrust(stream)
        if rejection is None and peer_hello.kind is not ConnectionKind.PROBE:
            self._streams = [each for each in self._streams if not each.close_reason] + [stream]
        return rejection

    def end_untrusted_streams(self) -> None:
        """End the links and snapshot transfers that are no longer admitted. This delivers events."""
        for stream in self._streams:
            if not stream.close_reason and (rejection := self._distrust(stream)):
                # A plaintext link may only predate the password. The next dial reports if the peer lacks it.
                stream.fail(rejection.text if stream.tls else "reconnecting with the password")

    def _distrust(self, stream: Stream) -> Rejection | None:
        keyring = self.keyring
        if stream.tls is None:
            return NO_SHARED_PASSWORD if keyring.is_closed else None
        context = stream.tls.context
        # `ssl` does not tell which password a peer has proved, so all but the members must prove one again.
        if (
            isinstance(context, KeyContext)
            and context.revocations != keyring.revocations
            and stream.peer_key not in keyring.stored.members.values()
        ):
            return Rejection(RejectionCode.NOT_READY, "a password was revoked: reconnecting")
        return None

    def close(self) -> None:
        """Close the connections whose TLS handshake is incomplete."""
        self._handshakes.close()

    def _failed(self, layer: TlsLayer, reason: str) -> None:
        host = split_host(layer.address)[0]
        self._warnings.warn_peer("peer port: TLS handshake failed", host, error=reason)


def _encrypt(
    context: ssl.SSLContext, stream: Stream, failed: Callable[[str], None]
) -> asyncio.Protocol:
    """Return a TLS layer for an outbound stream."""
    prefaced = context if isinstance(context, KeyContext) else None
    return TlsLayer(context, stream, _OutboundScheduler(failed), is_server=False, prefaced=prefaced)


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
