"""The client ports: plaintext, TLS, or both.

I/O layer. As in Redis, --port 0 disables the plaintext port if --tls-port is set.
"""

from functools import partial

from resplock.config import Settings
from resplock.server.clients.listener import Listener, bind
from resplock.server.clients.registry import Clients
from resplock.server.tls import HandshakeThrottle, TlsLayer, TlsReloader


class ClientPorts:
    """The bound client ports. They accept connections after `open`."""

    def __init__(self, plain: Listener | None, for_tls: Listener | None, tls: TlsReloader) -> None:
        """At least one of `plain` and `for_tls` is required. `tls` provides the certificates."""
        self._plain = plain
        self._for_tls = for_tls
        self._tls = tls
        self._handshakes: HandshakeThrottle | None = None
        first = plain or for_tls
        assert first is not None
        self.port = first.port
        """The plaintext port, or the TLS port if there is no plaintext port."""

    async def open(self, clients: Clients) -> None:
        """Start accepting connections. Raises ConfigError."""
        if self._plain is not None:
            await self._plain.open(clients.connect, clients.reject_for_descriptors)
        if self._for_tls is not None:
            handshakes = HandshakeThrottle(lambda: clients.free_capacity, clients.handshake_failed)
            self._handshakes = handshakes
            await self._for_tls.open(
                lambda accepted: TlsLayer(
                    self._tls.current.clients, clients.connect(accepted), handshakes
                ),
                partial(clients.reject_for_descriptors, is_tls=True),
            )

    def close(self) -> None:
        """Stop accepting connections. Idempotent."""
        for listener in (self._plain, self._for_tls):
            if listener is not None:
                listener.close()
        if self._handshakes is not None:
            self._handshakes.close()


async def bind_ports(settings: Settings, tls: TlsReloader) -> ClientPorts:
    """Bind the configured client ports. Raises ConfigError."""
    host, plain, for_tls = settings.host, None, None
    if not settings.is_plain_port_closed:
        plain = await bind(host, settings.port)
    if settings.tls_port:
        try:
            for_tls = await bind(host, settings.tls_port, flag="--tls-port")
        except BaseException:
            if plain is not None:
                plain.close()
            raise
    return ClientPorts(plain, for_tls, tls)
