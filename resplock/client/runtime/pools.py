"""The state of a pool's connections, which redis-py does not make public."""

import os
from typing import Any

from redis.exceptions import MaxConnectionsError

from resplock.client.runtime.driver import resolved

_inherited_streams: list[Any] = []


class SingleConnection:
    """The interface of a pool for a client that keeps one connection, as with `single_connection_client`."""

    max_connections = 1

    def __init__(self, client: Any) -> None:
        self.mutex: Any = getattr(client, "single_connection_lock", None)
        self.mutex = getattr(client, "_single_conn_lock", self.mutex)  # a pipeline has neither
        self.connection_kwargs, self.get_encoder = (
            client.get_connection_kwargs(),
            client.get_encoder,
        )
        self._connections, self.pid = [client.connection], getattr(client.connection, "pid", None)

    @property
    def _available_connections(self) -> list[Any]:
        return [] if self.mutex.locked() else self._connections

    async def get_connection(self) -> Any:
        await resolved(self.mutex.acquire())
        return self._connections[0]

    def release(self, _: Any) -> None:
        self.mutex.release()


def _idle(pool: Any) -> list[Any]:
    """Return the stack of idle connections. A sync blocking pool has None for each that it may create."""
    idle: list[Any] | None = getattr(getattr(pool, "pool", None), "queue", None)
    return getattr(pool, "_available_connections", []) if idle is None else idle


def socket_of(connection: Any) -> Any:
    """Return the socket or stream of a connection, or None if it is closed."""
    connection = getattr(connection, "_conn", connection)  # client-side caching adds a proxy
    return getattr(connection, "_sock", None) or getattr(connection, "_writer", None)


def next_open_connection(pool: Any) -> Any:
    """Return the idle connection that the pool hands out next, if that is open."""
    top = _idle(pool)[-1:]
    is_open = top and socket_of(top[0]) is not None
    return top[0] if is_open and getattr(pool, "pid", None) in (None, os.getpid()) else None


def connections_if_full(pool: Any) -> list[Any]:
    """Return a pool's connections if all that it may create are in use, and otherwise none."""
    created: Any = getattr(pool, "_connections", None) or getattr(pool, "_in_use_connections", ())
    is_full = not _idle(pool) and len(created) >= getattr(pool, "max_connections", 2**31)
    return list(created) if is_full else []


def is_exhaustion(error: Exception) -> bool:
    # The pools of older redis-py versions raise a plain ConnectionError.
    return isinstance(error, MaxConnectionsError) or str(error) == "Too many connections"


def detach_inherited_streams(pool: Any) -> None:
    """Make the idle connections of a pool reconnect after a fork, which redis.asyncio does not detect.

    The streams are never closed, because that would unregister them from the parent's selector.
    """
    for connection in _idle(pool):
        _inherited_streams.append(connection._writer)
        connection._reader = connection._writer = None
