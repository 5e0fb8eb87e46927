"""Reuse TLS contexts and sessions for the connections that locks open.

Before version 8.2, redis-py builds a context for each connection, which loads all CA certificates. No version
resumes sessions. asyncio cannot resume them either, so its connections share only the context.
"""

import asyncio
import socket
import ssl
import weakref
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import cache, partial
from typing import Any, NamedTuple

import redis.utils

from resplock.client.process import PerProcess
from resplock.client.protocol.effects import clock
from resplock.client.runtime import forks

REUSE_S = 60.0
"""How long a context and its session are reused. After that, changed certificate files are read again."""


class _Entry(NamedTuple):
    expires_at: float
    context: Any
    session: ssl.SSLSession | None = None
    address: tuple[str, int] | None = None
    """The node that issued the session. Resuming it elsewhere would skip the check of the host name."""


_entries: PerProcess[weakref.WeakKeyDictionary[Any, _Entry]] = PerProcess(weakref.WeakKeyDictionary)


def reuse(connection: Any, owner: object) -> None:
    """Give a new connection the context and session of the earlier connections of `owner`."""
    if socket.socket.__module__.startswith(("gevent", "eventlet")):
        _forget_unpatched_contexts()
    entry = _current(owner)
    # An asyncio TLS connection has redis-py's wrapper, whose `get` builds the context once.
    if hasattr(wrapper := getattr(connection, "ssl_context", None), "get"):
        entry = _entries.get()[owner] = entry or _Entry(clock() + REUSE_S, wrapper)
        connection.ssl_context = entry.context
    # gevent replaces the class when it patches, and cannot use an older context.
    elif entry is not None and isinstance(entry.context, ssl.SSLContext):
        connection._wrap_socket_with_ssl = partial(_wrap, weakref.proxy(connection), entry)


async def load_in_thread(connection: Any) -> None:
    """Build the context of an asyncio TLS connection. redis-py would load the certificates in the loop."""
    if hasattr(getattr(connection, "ssl_context", None), "get"):
        await asyncio.to_thread(forks.excluded()(connection.ssl_context.get))


def handshake(connection_class: Any) -> AbstractContextManager[None]:
    """Return the context in which to open a connection. For a sync TLS connection, it delays forks."""
    is_tls = hasattr(connection_class, "_wrap_socket_with_ssl")
    return forks.excluded() if is_tls else nullcontext()


@contextmanager
def handshake_after_connect(connection: Any) -> Iterator[None]:
    """Like `handshake`, but delay no fork during the TCP connect, which an unreachable node prolongs."""
    own, wrap = vars(connection).get("_wrap_socket_with_ssl"), connection._wrap_socket_with_ssl

    def exclude_forks_and_wrap(plain: Any) -> Any:
        stack.enter_context(forks.excluded())  # also for the login, which reads the session tickets
        return wrap(plain)

    with ExitStack() as stack:
        connection._wrap_socket_with_ssl = exclude_forks_and_wrap
        try:
            yield
        finally:
            del connection._wrap_socket_with_ssl
            if own is not None:
                connection._wrap_socket_with_ssl = own


def remember(connection: Any, owner: object) -> None:
    """Keep the context and session of a sync connection that has just logged in."""
    if _is_plain_tls(connection):
        own, wrap = connection._sock, vars(connection).get("_wrap_socket_with_ssl")
        expires_at = clock() + REUSE_S if wrap is None else wrap.args[1].expires_at
        address = (connection.host, connection.port)
        _entries.get()[owner] = _Entry(expires_at, own.context, own.session, address)


def forget(owner: object) -> None:
    """Make the next connection read the certificate files, and do a full handshake."""
    _entries.get().pop(owner, None)


@cache
def _forget_unpatched_contexts() -> None:
    """Clear redis-py 8.2's cache of TLS contexts, once. A context from before the patch raises TypeError."""
    getattr(redis.utils, "_SHARED_SSL_CONTEXTS", {}).clear()


def _current(owner: Any) -> _Entry | None:
    entry = _entries.get().get(owner)
    return entry if entry is not None and clock() < entry.expires_at else None


def _is_plain_tls(connection: Any) -> bool:
    """Return whether the handshake is redis-py's own, without OCSP checks that `_wrap` would skip."""
    wrap = getattr(type(connection), "_wrap_socket_with_ssl", None)
    if wrap is None or wrap is not getattr(redis.SSLConnection, "_wrap_socket_with_ssl", None):
        return False
    return not (connection.ssl_validate_ocsp or connection.ssl_validate_ocsp_stapled)


def _wrap(connection: Any, entry: _Entry, plain: Any) -> Any:
    """Replace redis-py's TLS handshake with one that reuses the entry's context and session."""
    session = entry.session if entry.address == (connection.host, connection.port) else None
    plain.settimeout(connection.socket_connect_timeout)
    wrapped = entry.context.wrap_socket(plain, server_hostname=connection.host, session=session)
    wrapped.settimeout(connection.socket_timeout)
    return wrapped
