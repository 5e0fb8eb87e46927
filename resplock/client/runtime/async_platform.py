"""The primitives of `platform`, for asyncio."""

from __future__ import annotations

import asyncio
import sys
import weakref
from collections.abc import Coroutine
from functools import partial
from typing import Any, TypeVar

from redis import ResponseError
from redis.asyncio import BlockingConnectionPool
from redis.exceptions import ConnectionError, MaxConnectionsError

from resplock.client.process import PerProcess, process_key, raise_if_forked
from resplock.client.protocol.effects import clock
from resplock.client.runtime import naming, tls
from resplock.client.runtime.cancellation import cancellation_count, raise_if_canceled
from resplock.client.runtime.connectors import AsyncConnector, WaitSlots, idle_connections, is_open
from resplock.client.runtime.platform import NO_REPLY, Borrowed, Source

if sys.version_info >= (3, 11):
    from asyncio import timeout as timeout_after
else:  # async_timeout is a dependency of redis-py
    from async_timeout import timeout as timeout_after

__all__ = ["AsyncPlatform", "read_response", "start_task", "timeout_after"]

Result = TypeVar("Result")

_READ_TIMEOUT_S = 3600.0
"""Overrides the client's socket timeout on a connection that may be silent for long."""
_CANCEL_AGAIN_S = 0.05


async def read_response(connection: Any, **options: Any) -> Any:
    """Read a message. Before version 8.2, redis-py returns None if the socket has failed with ETIMEDOUT."""
    reader = connection._reader
    message = await connection.read_response(**options)
    if message is None and (error := reader.exception()) is not None:
        raise ConnectionError(f"error while reading from the server: {error}")
    return message


class AsyncSignal:
    """Implements `platform.Signal`."""

    def __init__(self) -> None:
        self._is_set = False
        self._future: asyncio.Future[None] | None = None
        self._process = process_key()

    def set(self) -> None:
        self._is_set = True
        if self._future is not None and not self._future.done():
            self._future.set_result(None)

    async def wait(self, timeout_s: float) -> None:
        if not self._is_set:
            loop = asyncio.get_running_loop()
            self._future = loop.create_future()
            timer = loop.call_later(timeout_s, self.set)
            try:
                await self._future
            finally:
                timer.cancel()
                self._future = None
        self._is_set = False
        raise_if_forked(self._process)


class _TaskJob:
    def __init__(self, work: Coroutine[Any, Any, None], limit_s: float | None) -> None:
        self._task = task = start_task(work)
        if limit_s is not None:
            timer = task.get_loop().call_later(limit_s, self.cancel)
            task.add_done_callback(lambda _: timer.cancel())

    def cancel(self) -> None:
        # The task first gets to start, so that it can clean up. It may also ignore one cancellation; see
        # `cancellation`.
        if not self._task.done():
            self._task.get_loop().call_soon(self._task.cancel)
            self._task.get_loop().call_later(_CANCEL_AGAIN_S, self.cancel)

    def join(self) -> None:
        pass  # only a thread can be caught halfway by a fork or a monkey patch


class _AsyncReceiver:
    """Implements `platform.Receiver`, with a task that reads ahead."""

    def __init__(self, connection: Any) -> None:
        self._messages: list[Any] = []
        self._error: Exception | None = None
        self._signal = AsyncSignal()
        self._task = start_task(self._read(connection))

    async def _read(self, connection: Any) -> None:
        while True:
            try:
                # If redis-py disconnected, the next write would open a connection without ASYNCWAIT.
                message = await read_response(
                    connection,
                    disable_decoding=True,
                    timeout=_READ_TIMEOUT_S,
                    disconnect_on_error=False,
                    push_request=True,
                )
            except ResponseError as error:
                message = error
            except Exception as error:  # noqa: BLE001 - `receive` raises it
                self._error = error
                self.wake()
                return
            if message is not None:  # None is a read timeout
                self._messages.append(message)
                self.wake()

    async def receive(self, timeout_s: float) -> list[Any]:
        if self._error is None:
            await self._signal.wait(timeout_s)
        messages, self._messages = self._messages, []
        if self._error is not None and not messages:
            raise self._error
        return messages

    def wake(self) -> None:
        self._signal.set()

    def close(self) -> None:
        self._task.cancel()


class AsyncPlatform:
    """Implements `platform.Platform`."""

    def signal(self) -> AsyncSignal:
        return AsyncSignal()

    def spawn(self, work: Coroutine[Any, Any, None], limit_s: float | None) -> _TaskJob:
        return _TaskJob(work, limit_s)

    def may_share_waits(self) -> bool:
        return True

    async def take(self, connector: AsyncConnector, source: Source) -> Borrowed:
        # Call this first: after a fork, it detaches the parent's sockets before the pool hands one out.
        own_streams = _streams.get()
        if source is Source.POOL_NOWAIT:
            pool = connector.own_pool
            if isinstance(pool, BlockingConnectionPool) and not pool.can_get_connection():
                raise MaxConnectionsError("Too many connections")
        borrowed: Borrowed
        if source is Source.POOL_NOWAIT or source is Source.POOL:
            borrowed = connector.put_back, await connector.take()
        else:
            borrowed = await self._take_for_wait(connector, source)
        own_streams[borrowed[1]] = self.transport(borrowed[1])
        return borrowed

    async def _take_for_wait(self, connector: AsyncConnector, source: Source) -> Borrowed:
        slots = connector.wait_slots
        if source is Source.EXTRA or not slots.take():
            connection = naming.single_use(await connector.new_connection())
            try:
                tls.share_context(connection, connector)
                await connection.connect()
            except BaseException:
                await self.disconnect(connection)
                raise
            return self.disconnect, connection
        try:
            return partial(_put_back, connector, slots), await connector.take()
        except BaseException:
            slots.put_back()
            raise

    async def write(self, connection: Any, packed: Any) -> None:
        cancellations = cancellation_count()
        await connection.send_packed_command(packed)
        # Before Python 3.12, redis-py's send can swallow a cancellation.
        raise_if_canceled(cancellations)

    async def read(self, connection: Any, timeout_s: float) -> Any:
        # redis-py returns None on a timeout, and a timer may fire slightly early. Mistaking a late nil for
        # a timeout only costs a retry.
        timed_out_at = clock() + timeout_s * 0.9 - 0.002
        reply = await read_response(connection, timeout=timeout_s, disconnect_on_error=False)
        return NO_REPLY if reply is None and clock() > timed_out_at else reply

    async def disconnect(self, connection: Any) -> None:
        await connection.disconnect(nowait=True)

    def transport(self, connection: Any) -> object:
        return getattr(connection, "_writer", None)

    def interrupt(self, connection: Any) -> None:
        if (writer := getattr(connection, "_writer", None)) is not None:
            writer.transport.abort()

    async def close_spare(self, connector: AsyncConnector) -> None:
        idle = list(filter(is_open, idle_connections(connector.own_pool) or ()))
        if len(idle) > 1:
            await self.disconnect(idle[0])

    def receiver(self, connection: Any) -> _AsyncReceiver:
        return _AsyncReceiver(connection)


async def _put_back(connector: AsyncConnector, slots: WaitSlots, connection: Any) -> None:
    slots.put_back()
    await connector.put_back(connection)


_Streams = weakref.WeakKeyDictionary[Any, Any]
_ancestor_streams: list[_Streams] = []


def _detach_inherited_streams() -> _Streams:
    """Make the connections that the parent's locks used reconnect, and return this process's empty record.

    Unlike the sync pools, redis.asyncio does not detect forks. Processes that share a socket would read each
    other's grants. The streams are not closed, because that would unregister them from the parent's selector.
    """
    for streams in _ancestor_streams:
        for connection, writer in list(streams.items()):
            if writer is not None and connection._writer is writer:
                connection._reader = connection._writer = None
    _ancestor_streams.append(own := _Streams())
    return own


_streams = PerProcess(_detach_inherited_streams)
"""The stream of each connection that has carried a lock's command."""


def start_task(work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
    """Start a task and keep a reference until it is done. The event loop holds only a weak reference."""
    task = asyncio.get_running_loop().create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


_tasks: set[asyncio.Task[Any]] = set()
