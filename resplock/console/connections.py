"""One user's connections to one node: redis-py's synchronous client, with a thread for each connection.

redis.asyncio allows one timeout for the lookup and all of its addresses together, and one for a whole reply,
so it would fail every attempt over slow DNS or a slow link. In the synchronous client, the connect timeout
applies to each address, and a reply times out only if it stops arriving.
"""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis

_CONNECTIONS_MAX = 8
_QUEUE_TIMEOUT_S = 2.0


class Connections:
    """A connection pool for coroutines. A command that has started continues if its caller is canceled."""

    def __init__(self, arguments: dict[str, Any]) -> None:
        """arguments: those of `redis.ConnectionPool`."""
        self._pool = redis.ConnectionPool(**arguments)
        self._client: Any = redis.Redis(connection_pool=self._pool)
        self._threads = ThreadPoolExecutor(_CONNECTIONS_MAX)
        self._is_closed = False

    async def execute(self, *args: object) -> Any:
        """Return a command's reply. Raises RedisError or OSError."""
        deadline = time.monotonic() + _QUEUE_TIMEOUT_S
        return await asyncio.wrap_future(self._threads.submit(self._execute, args, deadline))

    def _execute(self, args: tuple[object, ...], deadline: float) -> Any:
        if time.monotonic() > deadline:
            raise redis.ConnectionError("all connections are busy")
        try:
            return self._client.execute_command(*args)
        finally:
            if self._is_closed:
                self._pool.disconnect(inuse_connections=False)

    def close(self) -> None:
        """Close the idle connections now, and each other one when its command ends."""
        self._is_closed = True
        self._threads.shutdown(wait=False)
        self._pool.disconnect(inuse_connections=False)
