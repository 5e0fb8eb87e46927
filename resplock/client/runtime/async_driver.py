"""The driver for asyncio. An open connection needs only callbacks, so no task outlives its handshake."""

import asyncio
import math
import select
import socket
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, override

from redis.exceptions import ResponseError

from resplock.client.process import PerProcess, process_key, raise_if_forked
from resplock.client.protocol.effects import clock
from resplock.client.runtime.hooks import has_custom_io
from resplock.client.runtime.pipeline import Pipeline, Request, Work
from resplock.client.runtime.session import Session

_READ_BYTES = 16384
_CLOSE_TIMEOUT_S = 1.0
_PAUSE_S = 0.1
"""After this much silence, the socket is checked before a write."""
_READ_FIRST_S = 0.01


class AsyncSignal:
    """Implements `driver.Signal`."""

    def __init__(self, process: int) -> None:
        self._is_set = False
        self._future: asyncio.Future[None] | None = None
        self._process = process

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


class AsyncDriver:
    """Implements `driver.Driver`."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.process = process_key()
        self.sessions: weakref.WeakValueDictionary[int, Session] = weakref.WeakValueDictionary()
        self._tasks: dict[asyncio.Task[Any], bool] = {}
        """Whether each running task was canceled. The event loop holds only weak references."""
        self._shutdown_hook: AsyncIterator[None] | None = None

    @property
    def is_closed(self) -> bool:
        return self.loop.is_closed()

    def signal(self) -> AsyncSignal:
        return AsyncSignal(self.process)

    def transport(self, pipeline: Pipeline) -> AsyncTransport:
        return AsyncTransport(self, pipeline)

    def call_later(self, delay_s: float, action: Callable[[], None]) -> object:
        return self.loop.call_later(delay_s, action)

    def getaddrinfo(self, host: str, port: int, family: int) -> Any:
        return self.loop.getaddrinfo(host, port, family=family, type=socket.SOCK_STREAM)

    def start_task[Result](self, work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        task = self.loop.create_task(work)
        self._tasks[task] = False
        task.add_done_callback(self._tasks.pop)
        return task

    def cancel(self, task: asyncio.Task[Any]) -> None:
        if task.cancel():
            self._tasks[task] = True

    async def finish_closing(self) -> None:
        """Wait for the canceled tasks and closed sockets, so that the application can close the loop."""
        canceled = {task for task, is_canceled in self._tasks.items() if is_canceled}
        if others := canceled - {asyncio.current_task()}:
            await asyncio.wait(others, timeout=_CLOSE_TIMEOUT_S)
        await asyncio.sleep(0)

    async def close_at_shutdown(self) -> None:
        """Close all connections when the loop shuts down its async generators, as `asyncio.run` does."""
        if self._shutdown_hook is None:
            self._shutdown_hook = self._until_shutdown()
            await anext(self._shutdown_hook)

    async def _until_shutdown(self) -> AsyncIterator[None]:
        try:
            yield
        finally:
            for session in list(self.sessions.values()):
                session.close()


def current_driver() -> AsyncDriver:
    """Return the running loop's driver. It is stored on the loop, so that both are freed together."""
    loop = asyncio.get_running_loop()
    drivers: PerProcess[AsyncDriver] | None = getattr(loop, "_resplock_drivers", None)
    if drivers is None:
        drivers = vars(loop)["_resplock_drivers"] = PerProcess(partial(AsyncDriver, loop))
    return drivers.get()


class AsyncTransport(asyncio.BufferedProtocol):
    """Implements `driver.Transport`. After the handshake, it replaces the protocol of redis-py's stream."""

    def __init__(self, driver: AsyncDriver, pipeline: Pipeline) -> None:
        self._driver = driver
        self._pipeline = pipeline
        self._task: asyncio.Task[None] | None = None
        self._write: Callable[[bytes], object]
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._is_flush_due = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf

    def start(self, dial: Work) -> None:
        self._task = self._driver.start_task(self._connect(dial))
        self._task.add_done_callback(self._on_task_done)

    def flush(self) -> None:
        if self._pipeline.is_reply_due:
            if not self._is_flush_due:  # one write for all commands of this iteration
                self._is_flush_due = True
                self._driver.loop.call_soon(self._poll)
        elif clock() - self._pipeline.heard_at > _PAUSE_S and self._is_readable():
            # The server may have closed the connection while the loop was stopped or blocked. If the loop
            # reads first, the command is unsent instead of in doubt.
            self._driver.loop.call_later(_READ_FIRST_S, self._poll)
        else:
            self._poll()

    def _is_readable(self) -> bool:
        writer = self._pipeline.connection._writer
        own = None if writer is None or writer.is_closing() else writer.get_extra_info("socket")
        if own is None or own.fileno() < 0 or not hasattr(select, "poll"):  # Windows has no poll
            return False
        poll = select.poll()
        poll.register(own.fileno(), select.POLLIN)
        return bool(poll.poll(0))

    def exchange(self, request: Request, until: float) -> None:
        self.flush()

    def close_if_due(self) -> None:
        driver = self._driver
        if driver.process != process_key() or driver.is_closed or not self._pipeline.must_close():
            return
        if self._timer is not None:
            self._timer.cancel()
        if self._task is not None:
            driver.cancel(self._task)
        if (writer := getattr(self._pipeline.connection, "_writer", None)) is not None:
            with suppress(AttributeError):  # from a TLS transport that is already closed
                writer.transport.abort()
            self._pipeline.connection._close()

    async def _connect(self, dial: Work) -> None:
        await self._driver.close_at_shutdown()
        await dial()
        pipeline, connection = self._pipeline, self._pipeline.connection
        if pipeline.error is not None:
            return
        if has_custom_io(connection):
            self._write = lambda data: self._driver.start_task(self._write_with_redis_py(data))
            self._write_mutex = asyncio.Lock()
            pipeline.mark_open()
            await self._read_with_redis_py()
        elif connection._writer.is_closing() or connection._reader.at_eof():
            pipeline.mark_broken("closed by the server")
        else:
            connection._writer.transport.set_protocol(self)
            self._write = connection._writer.transport.write
            pipeline.mark_open()

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._task = None
        if cause := "its task was canceled" if task.cancelled() else task.exception():
            self._pipeline.mark_broken(cause)
        self.close_if_due()

    def _poll(self) -> None:
        pipeline, self._is_flush_due = self._pipeline, False
        if self._driver.process != process_key():
            return
        try:
            if not pipeline.error and (data := pipeline.poll(clock())):
                self._write(data)
        except BaseException as error:  # even after Ctrl-C, it is unknown what was written
            self.connection_lost(error)
            if type(error) is not RuntimeError:  # which means that uvloop has closed the transport
                raise
        if pipeline.must_close():
            self.close_if_due()
        elif (when := pipeline.poll_at) < self._timer_at:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_at = when
            self._timer = self._driver.loop.call_later(max(when - clock(), 0.0), self._on_timer)

    def _on_timer(self) -> None:
        self._timer, self._timer_at = None, math.inf
        self._poll()

    # --- asyncio.BufferedProtocol ----------------------------------------------------------------

    @override
    def get_buffer(self, sizehint: int) -> memoryview:
        # A child that took one reply would make its parent match the later ones to the wrong commands.
        if self._driver.process != process_key():
            raise ConnectionResetError("the connection belongs to the parent process")
        if self._buffer[0]:  # the same would happen if Ctrl-C arrived just before `buffer_updated`
            raise ConnectionResetError("a read was interrupted")
        return self._buffer

    @override
    def buffer_updated(self, nbytes: int) -> None:
        try:
            self._pipeline.feed(bytes(self._buffer[:nbytes]), clock())
            self._buffer[0] = 0
        except BaseException as error:
            self.connection_lost(error)
            if not isinstance(error, Exception):
                raise
        if self._pipeline.is_busy or self._pipeline.is_retired:
            self._poll()

    @override
    def eof_received(self) -> None:
        self._pipeline.mark_broken("closed by the server")

    @override
    def connection_lost(self, exc: BaseException | None) -> None:
        self._pipeline.mark_broken(exc or "closed by the server")
        self.close_if_due()

    # --- connection classes with their own I/O ---------------------------------------------------

    async def _write_with_redis_py(self, data: bytes) -> None:
        try:
            async with self._write_mutex:
                if not self._pipeline.error:  # or redis-py would reconnect
                    await self._pipeline.connection.send_packed_command([data])
        except BaseException as error:  # noqa: BLE001 - the callers get it
            self.connection_lost(error)

    async def _read_with_redis_py(self) -> None:
        pipeline = self._pipeline
        pipeline.connection.socket_timeout = None  # the pipeline detects silence
        while not pipeline.error:
            try:
                message = await pipeline.connection.read_response(**pipeline.read_options)
            except ResponseError as error:
                message = error
            except Exception as error:  # noqa: BLE001 - the callers get it
                return pipeline.mark_broken(error)
            pipeline.deliver(message, pipeline.has_pushes and isinstance(message, list), clock())
            self._poll()
