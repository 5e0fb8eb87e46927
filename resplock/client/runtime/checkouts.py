"""Use a connection of the application's pool for a moment, without hanging if its node does."""

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from functools import partial
from typing import Any

from redis.exceptions import ConnectionError, RedisError, ResponseError, TimeoutError

from resplock.client import uwsgi
from resplock.client.process import process_key
from resplock.client.protocol.effects import Args, clock
from resplock.client.protocol.retries import is_interrupt, is_node_error
from resplock.client.runtime import dialing, pools, tls
from resplock.client.runtime.async_driver import AsyncDriver
from resplock.client.runtime.driver import Driver, resolved
from resplock.client.runtime.hooks import has_custom_io
from resplock.client.runtime.resp import for_packer
from resplock.client.runtime.sync_driver import SyncDriver, run_in_background
from resplock.client.runtime.threads import start_daemon

type Ask = Callable[[Args], Awaitable[Any]]
"""Sends a command, and returns its reply or the server's rejection."""
type Use = Callable[[Any, Ask], Awaitable[None]]


class Checkouts:
    """The checkouts of one session. Thread-safe."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._tasks: dict[Any, Any] = {}
        """The running asyncio tasks, and their timeouts."""

    def close(self) -> None:
        driver = self._driver
        if (
            isinstance(driver, AsyncDriver)
            and driver.process == process_key()
            and not driver.is_closed
        ):
            for task in self._tasks.copy():
                driver.cancel(task)

    async def use(self, pool: Any, use: Use, until: float, *, in_caller: bool = False) -> None:
        """Call `use` with the pool's next connection.

        in_caller: check out in the caller's thread, whose thread-locals an override may read. That can block.
        """
        driver = self._driver
        if isinstance(driver, SyncDriver) and (in_caller or uwsgi.is_master()):
            return await self._use(pool, use, until)
        signal = driver.signal()
        outcomes: list[Exception | None] = []
        # This outlasts the caller, because an interruption closes the application's connection.
        last_at = until + dialing.TIMEOUT_S

        async def run() -> None:
            try:
                await self._use(pool, use, last_at)
                outcomes.append(None)
            except Exception as error:  # noqa: BLE001 - the caller raises it
                is_other_loop = type(error) is RuntimeError and isinstance(driver, AsyncDriver)
                outcomes.append(_unusable_error(error) if is_other_loop else error)
            except BaseException as error:  # a cancellation, or SystemExit from a callback
                outcomes.append(_unusable_error(error))
                raise
            finally:
                if not driver.is_closed:
                    signal.set()

        if isinstance(driver, AsyncDriver):
            task = driver.start_task(run())
            self._tasks[task] = driver.loop.call_later(last_at - clock(), driver.cancel, task)
            task.add_done_callback(lambda _: self._tasks.pop(task).cancel())
        else:
            try:
                start_daemon("resplock-io", partial(copy_context().run, run_in_background, run))
            except RuntimeError:  # the process has reached its thread limit
                return await self._use(pool, use, until)
        while not outcomes and clock() < until:
            await signal.wait(until - clock())
        if (outcome := outcomes.pop() if outcomes else _timeout_error()) is not None:
            raise outcome

    async def warm_up(self, pool: Any, inspect: Callable[[Any], object], until: float) -> None:
        """Let the pool connect in the background, if it has to. redis-py also replaces a readable socket."""
        socket, driver = pools.socket_of(pools.next_open_connection(pool)), self._driver
        if socket is not None and not (
            isinstance(driver, SyncDriver)
            and ((fd := socket.fileno()) < 0 or driver.readable([fd], 0))
        ):
            return

        async def use(connection: Any, _: Ask) -> None:
            inspect(connection)

        try:
            await self.use(pool, use, until)
        except Exception as error:  # an override may need the caller's thread
            if isinstance(error, RedisError) or is_interrupt(error):
                raise

    async def _use(self, pool: Any, use: Use, until: float) -> None:
        with tls.handshake(getattr(pool, "connection_class", None)):
            connection = await resolved(pool.get_connection())
        try:
            await use(connection, partial(self._ask, connection, pool.get_encoder(), until))
        finally:
            await resolved(pool.release(connection))

    async def _ask(self, connection: Any, encoder: Any, until: float, args: Args) -> Any:
        try:
            await resolved(connection.send_command(*for_packer(args, encoder), check_health=False))
            if isinstance(self._driver, SyncDriver):
                # In redis-py, a signal handler's TimeoutError would pass for that of the socket.
                socket = None if has_custom_io(connection) else pools.socket_of(connection)
                if socket is not None and (descriptor := socket.fileno()) >= 0:
                    self._driver.readable([descriptor], until - clock())
                if not connection.can_read(timeout=max(until - clock(), 0.0)):
                    raise _timeout_error()
            return await resolved(connection.read_response(disable_decoding=True))
        except ResponseError as error:
            if is_node_error(error):
                raise
            return error
        except BaseException as error:
            await resolved(connection.disconnect())  # the reply may still arrive
            if isinstance(error, OSError) and not is_interrupt(error):
                raise _unusable_error(error) from error
            raise


def _unusable_error(error: BaseException) -> ConnectionError:
    return ConnectionError(f"a pooled connection failed: {error!r}")


def _timeout_error() -> TimeoutError:
    return TimeoutError("timed out checking the database of a pooled connection")
