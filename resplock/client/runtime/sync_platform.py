"""The primitives of `platform`, for threads and greenlets. Their coroutines block, and never suspend."""

from __future__ import annotations

import atexit
import selectors
import socket
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import cache, partial
from inspect import signature
from typing import Any, TypeVar

import redis.utils
from redis import BlockingConnectionPool, Connection, ConnectionPool, ResponseError
from redis.exceptions import MaxConnectionsError, TimeoutError

from resplock.client import uwsgi
from resplock.client.process import ForkedError, PerProcess, process_key, raise_if_forked
from resplock.client.protocol.effects import clock
from resplock.client.runtime import descriptors, naming, tls
from resplock.client.runtime.connectors import (
    Connector,
    WaitSlots,
    extra_connection,
    idle_connections,
    is_open,
    pool_mutex,
    socket_of,
    wait_slots,
)
from resplock.client.runtime.platform import NO_REPLY, Borrowed, Source
from resplock.client.runtime.threads import current_threads, is_unpatched_thread, start_daemon

Result = TypeVar("Result")

SUPPORTS_READ_TIMEOUT = "timeout" in signature(Connection.read_response).parameters
"""Whether redis-py accepts a timeout for a single reply, as it does since version 8."""
_EXIT_WAIT_S = 0.3
_MESSAGES_MAX = 1024
_MESSAGE_TIMEOUT_S = 5.0
"""How long the rest of a message may take to arrive."""


def run_blocking(function: Callable[..., Coroutine[Any, Any, Result]], *args: Any) -> Result:
    """Call a coroutine function that awaits only the primitives of this module."""
    try:
        function(*args).send(None)
    except StopIteration as end:
        result: Result = end.value
        return result
    raise AssertionError("a blocking coroutine was suspended")


class SyncSignal:
    """Implements `platform.Signal`. Not an Event, whose inner mutex Ctrl-C could leave locked."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()
        self._process = process_key()

    def set(self) -> None:
        with suppress(RuntimeError):  # it is already set
            self._lock.release()

    async def wait(self, timeout_s: float) -> None:
        self._lock.acquire(timeout=max(timeout_s, 0.0))
        raise_if_forked(self._process)


class _ThreadJob:
    """redis-py cannot be interrupted, so the job always runs to its end."""

    def __init__(self, work: Coroutine[Any, Any, None], *, is_long_lived: bool) -> None:
        def run() -> None:
            try:
                with suppress(ForkedError):  # a greenlet's copy in a forked child
                    run_blocking(lambda: work)
            finally:
                unfinished.discard(self)

        unfinished = _unfinished.get()
        self._thread: threading.Thread | None = None
        if is_long_lived:
            current_threads().workers.start(run)
        else:
            unfinished.add(self)
            self._thread = start_daemon("resplock-connect", run)

    def cancel(self) -> None:
        pass

    def join(self, timeout_s: float | None = None) -> None:
        if self._thread is not None:
            self._thread.join(timeout_s)


_unfinished: PerProcess[set[_ThreadJob]] = PerProcess(set)
"""The jobs that use a pooled connection."""


@atexit.register
def _let_jobs_finish() -> None:
    """Give the jobs that `client.close()` has woken a moment to return their connections.

    Python stops a daemon thread even while it holds the pool's mutex, and `Redis.__del__` would then hang.
    """
    deadline = clock() + _EXIT_WAIT_S
    for job in list(_unfinished.get()):
        job.join(max(deadline - clock(), 0.0))


class _SyncReceiver:
    """Implements `platform.Receiver`. Only one thread may use a TLS socket, so others wake that thread."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._process = process_key()
        self._wakeups, self._waker = socket.socketpair()
        self._waker.setblocking(False)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._wakeups, selectors.EVENT_READ)
        self._selector.register(socket_of(connection), selectors.EVENT_READ)

    def wake(self) -> None:
        with suppress(BlockingIOError):  # there are enough wakeups already
            self._waker.send(b"\0")

    async def receive(self, timeout_s: float) -> list[Any]:
        connection, messages = self._connection, list[Any]()
        # Check first, because the selector does not see data that the parser or TLS has buffered.
        if not connection.can_read(timeout=0):
            ready = self._selector.select(timeout_s)
            raise_if_forked(self._process)  # before it takes a message from the parent
            if any(key.fileobj is self._wakeups for key, _ in ready):
                self._wakeups.recv(4096)
        limit = {"timeout": _MESSAGE_TIMEOUT_S} if SUPPORTS_READ_TIMEOUT else {}
        while len(messages) < _MESSAGES_MAX and connection.can_read(timeout=0):
            try:
                message = connection.read_response(
                    disable_decoding=True, push_request=True, **limit
                )
            except ResponseError as error:
                message = error
            messages.append(message)
        return messages

    def close(self) -> None:
        for each in (self._selector, self._wakeups, self._waker):
            each.close()


class SyncPlatform:
    """Implements `platform.Platform`."""

    signal = SyncSignal
    receiver = _SyncReceiver

    def spawn(self, work: Coroutine[Any, Any, None], limit_s: float | None) -> _ThreadJob:
        return _ThreadJob(work, is_long_lived=limit_s is None)

    def may_share_waits(self) -> bool:
        """Return False in a uWSGI master, which must have no thread left when the call returns."""
        return not uwsgi.is_master()

    async def take(self, connector: Connector, source: Source) -> Borrowed:
        pool = connector.pool()
        descriptors.guard_pool(pool)
        if is_patched := _is_patched():
            _forget_unpatched_tls_contexts()
        elif source is Source.POOL_NOWAIT and type(pool) is ConnectionPool:  # the common case
            return partial(_put_back, pool, None), pool.get_connection()
        # A native thread from before a gevent or eventlet patch cannot share the pool's sockets.
        if source is Source.EXTRA or (is_patched and is_unpatched_thread()):
            return self.disconnect, open_extra(pool)
        # A blocking pool would wait, so raise what a plain pool raises.
        if source is Source.POOL_NOWAIT and isinstance(pool, BlockingConnectionPool):
            if pool.pool.empty():
                raise MaxConnectionsError("Too many connections")
        slots = wait_slots(pool) if source is Source.WAIT else None
        if slots is not None and not slots.take():  # waiters may use only half of the pool
            return self.disconnect, open_extra(pool)
        try:
            connection = _get_cooperative_connection(pool) if is_patched else pool.get_connection()
        except BaseException:
            if slots is not None:
                slots.put_back()
            raise
        return partial(_put_back, pool, slots), connection

    async def write(self, connection: Any, packed: Any) -> None:
        connection.send_packed_command(packed)

    async def read(self, connection: Any, timeout_s: float) -> Any:
        if not SUPPORTS_READ_TIMEOUT:
            # These versions may report a read timeout as a broken connection.
            return (
                connection.read_response() if connection.can_read(timeout=timeout_s) else NO_REPLY
            )
        try:
            if timeout_s == connection.socket_timeout:
                return connection.read_response(disconnect_on_error=False)
            return connection.read_response(timeout=timeout_s, disconnect_on_error=False)
        except TimeoutError:
            return NO_REPLY

    async def disconnect(self, connection: Any) -> None:
        connection.disconnect()

    def transport(self, connection: Any) -> object:
        return getattr(connection, "_sock", None)

    def interrupt(self, connection: Any) -> None:
        # Not through the TLS socket, whose `shutdown` would change its state under the reading thread.
        with suppress(OSError, AttributeError):
            own = socket_of(connection)
            with socket.fromfd(own.fileno(), own.family, own.type) as duplicate:
                duplicate.shutdown(socket.SHUT_RDWR)

    async def close_spare(self, connector: Connector) -> None:
        pool = connector.pool()
        with pool_mutex(pool):
            idle = list(filter(is_open, idle_connections(pool) or ()))
            if len(idle) > 1:
                idle[0].disconnect()


def open_extra(pool: Any) -> Any:
    """Open a push-capable connection outside the pool."""
    if _is_patched():
        _forget_unpatched_tls_contexts()
    connection = naming.single_use(extra_connection(pool))
    tls.connect(connection, pool)
    return connection


async def _put_back(pool: Any, slots: WaitSlots | None, connection: Any) -> None:
    pool.release(connection)
    if slots is not None:
        slots.put_back()


def _get_cooperative_connection(pool: Any) -> Any:
    """Borrow a pooled connection. Reconnect it if its socket would block all greenlets."""
    connection = pool.get_connection()
    # A socket from the standard library was opened before gevent or eventlet patched it.
    if type(getattr(connection, "_sock", None)).__module__ in ("socket", "ssl"):
        try:
            connection.disconnect()
            connection.connect()
        except BaseException:
            pool.release(connection)
            raise
    return connection


def _is_patched() -> bool:
    """Return whether gevent or eventlet has patched the socket module."""
    return socket.socket.__module__.startswith(("gevent", "eventlet"))


@cache
def _forget_unpatched_tls_contexts() -> None:
    """Clear redis-py 8.2's cache of TLS contexts, once. A context from before the patch raises TypeError."""
    getattr(redis.utils, "_SHARED_SSL_CONTEXTS", {}).clear()
