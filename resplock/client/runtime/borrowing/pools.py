"""Read the state of a pool, which redis-py does not make public."""

from __future__ import annotations

import os
from typing import Any

from redis.exceptions import MaxConnectionsError


def _idle(pool: Any) -> list[Any]:
    """Return the stack of idle connections. A sync blocking pool has None for each that it may create."""
    idle: list[Any] | None = getattr(getattr(pool, "pool", None), "queue", None)
    return getattr(pool, "_available_connections", []) if idle is None else idle


def socket_of(connection: Any) -> Any:
    connection = getattr(connection, "_conn", connection)  # client-side caching adds a proxy
    return getattr(connection, "_sock", None) or getattr(connection, "_writer", None)


def next_connection(pool: Any) -> Any:
    """Return the idle connection that the pool hands out next, if any."""
    top = _idle(pool)[-1:]
    return top[0] if top and getattr(pool, "pid", None) in (None, os.getpid()) else None


def next_socket(pool: Any) -> Any:
    """Return the socket or stream of the connection that the pool hands out next, if that is open."""
    return socket_of(next_connection(pool))


def address_of(pool: Any) -> str | None:
    """Return the pool's configured address for messages, if it has one."""
    settings = getattr(pool, "connection_kwargs", {})
    return (
        f"{settings['host']}:{settings.get('port', 6379)}"
        if "host" in settings
        else settings.get("path")
    )


def limit_of(pool: Any) -> int:
    limit: int = getattr(pool, "max_connections", 2**31)
    return limit


def connections_of(pool: Any) -> list[Any]:
    """Return the connections that the pool has created."""
    if (connections := getattr(pool, "_connections", None)) is not None:  # a sync blocking pool
        return list(connections)
    return [*_idle(pool), *getattr(pool, "_in_use_connections", ())]


def is_full(pool: Any) -> bool:
    """Return whether the pool may create no more connections. A pool never shrinks."""
    return len(connections_of(pool)) >= limit_of(pool)


def is_exhausted(pool: Any) -> bool:
    """Return whether the pool is full, and all of its connections are in use."""
    return not _idle(pool) and is_full(pool)


def is_exhaustion(error: Exception) -> bool:
    # The pools of older redis-py versions raise a plain ConnectionError.
    return isinstance(error, MaxConnectionsError) or str(error) == "Too many connections"
