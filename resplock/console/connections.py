"""redis.asyncio connections whose timeouts tolerate slow DNS and slow links.

redis.asyncio allows one timeout for the lookup and all of its addresses together, and one for a whole reply.
These connections behave like redis-py's synchronous ones instead: the connect timeout applies to each
address, and a reply times out only if it stops arriving.
"""

from __future__ import annotations

import asyncio
import inspect
from contextlib import suppress
from typing import Any

import redis.asyncio

from resplock.resolver import Resolver

_RESOLVER = Resolver()
_ACCEPTS_PASSPHRASE = "ssl_password" in inspect.signature(redis.asyncio.SSLConnection).parameters
"""False for old versions of redis-py, which also ignore a certificate file that contains its key."""


class Connection(redis.asyncio.Connection):
    """A plaintext connection."""

    def __init__(self, *, socket_timeout: float, **arguments: Any) -> None:
        super().__init__(socket_timeout=None, **arguments)
        self._silence_max_s = socket_timeout
        self._reply_timeout: asyncio.Timeout | None = None
        self._ip = self.host

    async def _connect(self) -> None:
        *others, last = await _RESOLVER.resolve(self.host)
        for ip in others:
            with suppress(OSError):
                await self._connect_to(ip)
                return
        await self._connect_to(last)

    async def _connect_to(self, ip: str) -> None:
        self._ip = ip
        await super()._connect()  # type: ignore[no-untyped-call]
        reader: Any = self._reader
        feed_data = reader.feed_data

        def on_data(data: bytes) -> None:
            timeout = self._reply_timeout
            if timeout is not None and not timeout.expired():
                timeout.reschedule(asyncio.get_running_loop().time() + self._silence_max_s)
            feed_data(data)

        reader.feed_data = on_data

    def _connection_arguments(self) -> dict[str, Any]:
        return {**super()._connection_arguments(), "host": self._ip}

    async def read_response(self, *args: Any, **options: Any) -> Any:
        try:
            # redis-py closes the connection when the read is canceled.
            async with asyncio.timeout(self._silence_max_s) as self._reply_timeout:
                return await super().read_response(*args, **options)
        except TimeoutError:
            raise redis.TimeoutError(f"Timeout reading from {self.host}:{self.port}") from None
        finally:
            self._reply_timeout = None


class SSLConnection(Connection, redis.asyncio.SSLConnection):
    """A TLS connection, which verifies the host name and not the address."""

    def __init__(self, **arguments: Any) -> None:
        names = () if _ACCEPTS_PASSPHRASE else ("certfile", "keyfile", "password")
        self._certificate = {name: arguments.pop(f"ssl_{name}", None) for name in names}
        """The client certificate, if this class loads it instead of redis-py."""
        super().__init__(**arguments)

    def _connection_arguments(self) -> dict[str, Any]:
        arguments = super()._connection_arguments()
        if self._certificate.get("certfile"):
            arguments["ssl"].load_cert_chain(**self._certificate)
        return {**arguments, "server_hostname": self.host}


REPLACEMENTS = {redis.asyncio.Connection: Connection, redis.asyncio.SSLConnection: SSLConnection}
"""The class to use instead of each of redis-py's."""
