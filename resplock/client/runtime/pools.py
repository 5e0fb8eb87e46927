"""The state of a pool's connections, which redis-py does not make public."""

import os
from typing import Any

from redis.exceptions import MaxConnectionsError

_inherited_streams: list[Any] = []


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


def is_exhausted(pool: Any) -> bool:
    """Return whether all connections that the pool may create are in use."""
    created: Any = getattr(pool, "_connections", None) or getattr(pool, "_in_use_connections", ())
    return not _idle(pool) and len(created) >= getattr(pool, "max_connections", 2**31)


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
