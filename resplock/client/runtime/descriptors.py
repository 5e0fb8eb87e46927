"""Keep a TLS socket's file descriptor open while a thread uses it.

Locks use pooled connections in background threads, which can outlast the application's last call. Closing a
client or a pool closes those connections too. OpenSSL keeps the descriptor's number, so a thread that was
waiting for a reply would then read from, and write to, whichever file or socket is opened next.

The guard is installed on the pool's connections, because redis-py logs in before it hands one out.
Plain sockets and greenlets need no guard: they look up the descriptor again after each wait.
"""

from __future__ import annotations

import weakref
from functools import partial
from typing import Any

import redis

_IO_METHODS = ("can_read", "read_response", "send_packed_command")
_POOL_COLLECTIONS = ("_available_connections", "_in_use_connections", "_connections")
"""Where the plain and the blocking pool keep their connections."""


def guard_pool(pool: Any) -> None:
    """Guard the current and future connections of a sync TLS pool. Idempotent."""
    if "make_connection" in vars(pool) or not _is_tls(pool):
        return
    # Weak references, because a cycle would keep the sockets of a discarded client open.
    pool.make_connection = partial(_make_guarded, weakref.ref(pool))
    for name in _POOL_COLLECTIONS:
        for connection in list(getattr(pool, name, ())):
            _guard(connection)


def _is_tls(pool: Any) -> bool:
    kind = pool.connection_class
    return isinstance(kind, type) and issubclass(kind, redis.SSLConnection)


def _make_guarded(reference: weakref.ref[Any]) -> Any:
    pool: Any = reference()
    connection = type(pool).make_connection(pool)
    _guard(connection)
    return connection


def _guard(connection: Any) -> None:
    connection = getattr(connection, "_conn", connection)  # client-side caching adds a proxy
    for name in _IO_METHODS:
        vars(connection).setdefault(name, partial(_call_guarded, weakref.ref(connection), name))


def _call_guarded(reference: weakref.ref[Any], name: str, /, *args: Any, **kwargs: Any) -> Any:
    connection: Any = reference()
    method, own = getattr(type(connection), name), connection._sock
    if type(own).__module__ != "ssl":  # not connected, or patched by gevent or eventlet
        return method(connection, *args, **kwargs)
    # A closed socket keeps its descriptor until its file objects are closed too.
    with own.makefile("rb", buffering=0):
        return method(connection, *args, **kwargs)
