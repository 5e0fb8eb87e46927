"""Use a connection of the application's pool for a moment, without hanging if its node does."""

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from functools import partial
from typing import Any

from redis.exceptions import ConnectionError, RedisError, ResponseError, TimeoutError

from resplock.client import uwsgi
from resplock.client.protocol.effects import Args, clock
from resplock.client.protocol.retries import is_interrupt, is_node_error
from resplock.client.runtime import dialing, pools, tls
from resplock.client.runtime.async_driver import AsyncDriver
from resplock.client.runtime.driver import Driver, resolved
from resplock.client.runtime.hooks import has_custom_io
from resplock.client.runtime.pipeline import Work
from resplock.client.runtime.resp import for_packer
from resplock.client.runtime.sync_driver import SyncDriver, run_in_background
from resplock.client.runtime.threads import start_daemon

type Ask = Callable[[Args], Awaitable[Any]]
"""Sends a command, and returns its reply or the server's rejection."""


class Checkouts:
    """The checkouts of one session. Thread-safe."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._cancels: dict[Callable[[], None], None] = {}
        """The functions that cancel the running tasks."""

    def close(self) -> None:
        for cancel in self._cancels.copy():
            cancel()

    def is_ready(self, pool: Any) -> bool:
        """Return whether a checkout will not have to connect. redis-py replaces a readable socket."""
        connection, driver = pools.next_open_connection(pool), self._driver
        if (socket := pools.socket_of(connection)) is None or not isinstance(driver, SyncDriver):
            return socket is not None
        return (descriptor := socket.fileno()) >= 0 and not driver.readable([descriptor], 0)

    async def warm_up(self, pool: Any, inspect: Callable[[Any], object], until: float) -> None:
        """Let the pool connect in the background, where a slow handshake can outlast `until`."""

        async def use(connection: Any, _: Ask) -> None:
            inspect(connection)

        async def connect() -> None:
            try:
                await self._use(pool, use, until)
            except RedisError:
                raise
            except Exception:  # noqa: BLE001 - an override may need the caller's thread, as in `use`
                return

        await self._in_background(connect, until, dialing.TIMEOUT_S)

    async def use[Result](
        self, pool: Any, use: Callable[[Any, Ask], Awaitable[Result]], until: float
    ) -> Result:
        """Call `use` with the pool's next connection, and return its result."""
        work = partial(self._use, pool, use, until)
        if isinstance(self._driver, SyncDriver):  # an override may read the caller's thread-locals
            return await work()
        try:
            return await self._in_background(work, until, 0.0)
        except RuntimeError as error:  # as for a connection from another event loop
            if type(error) is not RuntimeError:
                raise
            raise ConnectionError(f"a pooled connection is unusable: {error}") from error

    def start(self, work: Work) -> Callable[[], None]:
        """Start `work` in the caller's context. Return a function that cancels it, unless it is a thread."""
        if isinstance(driver := self._driver, AsyncDriver):
            task = driver.start_task(work())
            cancel = partial(driver.cancel, task)
            self._cancels[cancel] = None
            task.add_done_callback(lambda _: self._cancels.pop(cancel))
            return cancel
        if uwsgi.is_master():
            run_in_background(work)
        else:
            start_daemon("resplock-io", partial(copy_context().run, run_in_background, work))
        return lambda: None

    async def _in_background[Result](
        self, work: Callable[[], Awaitable[Result]], until: float, overrun_s: float
    ) -> Result:
        signal = self._driver.signal()
        outcomes: list[Any] = []

        async def run() -> None:
            try:
                outcomes.append(await work())
            except Exception as error:  # noqa: BLE001 - the caller raises it
                outcomes.append(error)
            except BaseException as error:  # a cancellation, or SystemExit from a callback
                outcomes.append(ConnectionError(f"the pool failed: {type(error).__name__}"))
                raise
            finally:
                if not self._driver.is_closed:
                    signal.set()

        cancel = self.start(run)
        try:
            while not outcomes and clock() < until:
                await signal.wait(until - clock())
        finally:
            # A canceled caller leaves the reply to arrive, or redis-py would close the connection.
            if not (outcomes or self._driver.is_closed):
                self._driver.call_later(max(until - clock(), 0.0) + overrun_s, cancel)
        outcome = outcomes.pop() if outcomes else _timeout_error()
        if isinstance(outcome, Exception):
            raise outcome
        result: Result = outcome
        return result

    async def _use[Result](
        self, pool: Any, use: Callable[[Any, Ask], Awaitable[Result]], until: float
    ) -> Result:
        with tls.handshake(getattr(pool, "connection_class", None)):
            connection = await resolved(pool.get_connection())
        try:
            return await use(connection, partial(self._ask, connection, pool.get_encoder(), until))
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
                raise ConnectionError(f"a pooled connection failed: {error}") from error
            raise


def _timeout_error() -> TimeoutError:
    return TimeoutError("timed out checking the database of a pooled connection")
