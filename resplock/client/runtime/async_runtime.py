"""The asyncio runtime: runs rules (see `effects`) in tasks, over redis.asyncio.

It mirrors `sync_runtime.py`, with tasks and event loop timers instead of threads. That module describes how
connections are used.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
import weakref
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, TypeVar

from redis import RedisError, exceptions

from resplock.client.ownership import HoldRegistry
from resplock.client.process import ForkedError, PerProcess, process_key, stop_if_forked
from resplock.client.protocol.effects import (
    Args,
    Disconnect,
    LockMutex,
    Mutex,
    Receive,
    Send,
    Sleep,
    Steps,
    clock,
)
from resplock.client.protocol.hold import Hold, LostBase
from resplock.client.protocol.options import Duration, to_seconds_or_none
from resplock.client.protocol.retries import Unsent, reply_timeout_error
from resplock.client.runtime import naming
from resplock.client.runtime.cancellation import cancelable, cancellation_count, raise_if_canceled
from resplock.client.runtime.congestion import (
    Congested,
    CongestionBackoff,
    probing,
    raise_if_congested,
)
from resplock.client.runtime.connectors import (
    AsyncConnector,
    Clients,
    async_connector_for,
    check_pool,
    encode_command,
    get_or_create,
    new_async_connector,
    node_of,
    ping_timeout_s,
    probe_for,
    probe_timeout_error,
    record_error,
    record_probe,
    shared_instance,
)

if sys.version_info >= (3, 11):
    from asyncio import timeout as timeout_after
else:  # async_timeout is a dependency of redis-py
    from async_timeout import timeout as timeout_after

Result = TypeVar("Result")

_UNUSED_TIMEOUT_S = 3600.0
"""The read timeout passed to redis-py. Our own timeout always expires first."""


class AsyncLost(LostBase):
    """The value of `AsyncLock.lost`: a flag that becomes permanently true when the lock is lost.

    It works like `Lost`, except that `wait` must be awaited.
    """

    _event: asyncio.Event | None = None
    """Created by the first call to `wait`, because Python 3.9 binds an event to the loop that creates it."""

    async def wait(self, timeout: Duration | None = None) -> bool:
        """Wait until the lock is lost or `timeout` seconds have passed. Return whether the lock was lost."""
        event = self._event = self._event or asyncio.Event()
        if not self:
            await cancelable(_wait(event, self._wait_limit_s(to_seconds_or_none(timeout))))
        return bool(self)

    def set(self) -> None:
        """Wake all tasks that are blocked in `wait`. The client calls this when the lock is lost."""
        if self._event is not None:
            self._event.set()


async def _wait(event: asyncio.Event, timeout_s: float | None) -> None:
    with suppress(asyncio.TimeoutError):
        async with timeout_after(timeout_s):
            await event.wait()


class AsyncRuntime:
    """Runs the rules of an asyncio client's locks. Implements `lock_base.Runtime`."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._connector = async_connector_for(client)

    async def run(self, steps: Steps[Result]) -> Result:
        """Run a rule in this task, and return its result.

        If the task is canceled, the rule cleans up in a separate task, so that a second cancellation cannot
        interrupt the cleanup and timeouts still work (in Python 3.11, they fail in a task being canceled).
        """
        return await self._drive(steps)

    async def _drive(self, steps: Steps[Result], error: BaseException | None = None) -> Result:
        """Run a rule from its start, or resume it by throwing `error` into it."""
        process = process_key()
        try:
            effect = next(steps) if error is None else steps.throw(error)
            while True:
                try:
                    if isinstance(effect, Send):
                        outcome = await self._send(effect, steps, process)
                    else:
                        outcome = await self._perform(effect)
                except asyncio.CancelledError as cancelled:
                    if process != process_key():
                        steps.close()  # the cleanup would cancel the parent's request
                        raise
                    await asyncio.shield(_start_task(self._clean_up(steps, cancelled)))
                    raise
                except BaseException as raised:  # noqa: BLE001 - the rule handles or re-raises it
                    stop_if_forked(steps, process)
                    effect = steps.throw(raised)
                else:
                    stop_if_forked(steps, process)
                    effect = steps.send(outcome)
        except StopIteration as end:
            result: Result = end.value
            return result

    async def _send(self, command: Send, steps: Steps[Any], process: int) -> Any:
        """Execute a command, as soon as the client has a connection for it."""
        backoff: CongestionBackoff | None = None
        while True:
            connector = self._connector.current
            try:
                return await cancelable(execute(connector, command))
            except Congested as congested:
                backoff = backoff or CongestionBackoff(command)
                delay_s = backoff.next_s(connector, congested)
            await asyncio.sleep(delay_s)
            stop_if_forked(steps, process)

    async def _clean_up(self, steps: Steps[Any], cancelled: asyncio.CancelledError) -> None:
        """Throw the cancellation into the rule, and run its cleanup until it re-raises the cancellation."""
        with suppress(asyncio.CancelledError):
            await self._drive(steps, cancelled)

    async def _perform(self, effect: Sleep | LockMutex | Receive | Disconnect) -> Any:
        if isinstance(effect, Sleep):
            await asyncio.sleep(effect.seconds)
        elif isinstance(effect, LockMutex):
            await effect.mutex.acquire()
        elif isinstance(effect, Receive):
            return await cancelable(effect.connection.receive(effect.args, effect.timeout_s))
        else:
            await effect.connection.close(effect.error)
        return None

    # --- Runtime ---

    def enable_discovery(self) -> None:
        """Let all locks of this client fail over to the other members of the cluster."""
        self._connector.enable_discovery()

    clock = staticmethod(clock)

    def may_poll(self) -> bool:
        """Return True: tasks need no thread of their own."""
        return True

    def mutex(self) -> Mutex:
        """Return a new, unlocked mutex."""
        return asyncio.Lock()

    def call_at(self, when: float, action: Callable[[], None]) -> asyncio.TimerHandle:
        """Call `action`, which must not block, at the clock time `when`."""
        return asyncio.get_running_loop().call_later(max(when - clock(), 0.0), action)

    def from_any_thread(self, action: Callable[[], None]) -> Callable[[], None]:
        """Return a thread-safe function that runs `action` in this event loop.

        Called in the loop, the function runs `action` immediately. Called elsewhere, it schedules `action`,
        or does nothing if the loop is closed.
        """
        loop = asyncio.get_running_loop()

        def act() -> None:
            if _running_loop() is loop:
                action()
            else:
                with suppress(RuntimeError):
                    loop.call_soon_threadsafe(action)

        return act

    def start(self, steps: Steps[Any], then: Callable[[], None]) -> asyncio.Task[None]:
        """Run a rule in a new task, and then call `then`."""

        async def work() -> None:
            with suppress(ForkedError):  # this task's copy in a forked child
                await self.run(steps)
                then()

        return _start_task(work())

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[AsyncLost]:
        """Return a registry keyed by task. Tasks always see each other's holds."""
        return HoldRegistry(_current_task, is_shared=True)

    def new_lost(self, hold: Hold | None) -> AsyncLost:
        """Return the value of `lock.lost` for a hold."""
        return AsyncLost(hold)

    def push_connection(self, on_connect: Args = ()) -> PushConnection:
        """Return a new push connection. `on_connect` is the command to send first on each connect."""
        return PushConnection(new_async_connector(self._client), on_connect)

    def shared(self, kind: Callable[[], Result]) -> Result:
        """Return the instance of `kind` that all locks of this client share in this event loop."""
        loop = asyncio.get_running_loop()
        by_client = get_or_create(_shared.get(), loop, lambda _: weakref.WeakKeyDictionary())
        return shared_instance(by_client, self._connector, kind)

    def notify(self, lost: AsyncLost, callbacks: list[Callable[[AsyncLost], object]]) -> None:
        """Wake all waiters on `lost`, and run each callback in its own task."""
        lost.set()
        self.run_callbacks(callbacks, lost)

    def run_callbacks(self, callbacks: Sequence[Callable[[Any], object]], argument: Any) -> None:
        """Run each callback in its own task."""
        for callback in callbacks:
            _start_task(_run_callback(callback, argument))


# --- commands ------------------------------------------------------------------------------------


async def execute(connector: AsyncConnector, command: Send) -> Any:
    """Send a command once and return its reply. See `Send` for the exceptions."""
    has_reply, cancellations = False, cancellation_count()
    own_streams = _streams.get()
    try:
        source = WaitingConnector(connector) if command.waits else connector
        connection = await _connect(connector, source, command.timeout_s)
    except (RedisError, OSError) as error:
        raise_if_congested(error)
        connector.failed(error)
        raise Unsent(error) from error
    try:
        raise_if_canceled(cancellations)
        stream = own_streams[connection] = getattr(connection, "_writer", None)
        packed = encode_command(connection, command.args)
        if naming.is_first_use(connection, stream) and not connection.client_name:
            await _name_and_send(connector, connection, command, packed)
        else:
            await connection.send_packed_command(packed)
        raise_if_canceled(cancellations)
        reply = await _read_reply(connection, command)
        has_reply = True
        connector.last_reply_at = clock()
        return reply
    except (RedisError, OSError) as error:
        has_reply = record_error(connector, connection, command, error)
        raise
    finally:
        if not has_reply:
            await connection.disconnect(nowait=True)
        await source.put_back(connection)


async def _name_and_send(
    connector: AsyncConnector, connection: Any, command: Send, packed: Any
) -> None:
    """Give a connection the default name, unless it has one, and send `packed`, the encoded command."""
    cancellations = cancellation_count()
    set_name = naming.set_name_command(connection)
    if naming.is_known_unnamed(connection):  # pipelined, or every such command would be slower
        await connection.send_packed_command([*encode_command(connection, set_name), *packed])
        raise_if_canceled(cancellations)
        with suppress(exceptions.ResponseError):
            await _read_reply(connection, command)
        return
    try:
        name = None
        if naming.should_ask_for_name(connection):
            name = await _call(connection, Send(naming.GETNAME, command.timeout_s))
        if naming.is_unnamed(connection, name):
            await _call(connection, Send(set_name, command.timeout_s))
    except (RedisError, OSError) as error:
        connector.failed(error)
        raise Unsent(error) from error
    raise_if_canceled(cancellations)
    await connection.send_packed_command(packed)


async def _call(connection: Any, command: Send) -> Any:
    """Send a command, and return its reply or error reply."""
    cancellations = cancellation_count()
    await connection.send_command(*command.args)
    raise_if_canceled(cancellations)
    try:
        return await _read_reply(connection, command)
    except exceptions.ResponseError as error:
        return error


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


async def _read_reply(connection: Any, command: Send) -> Any:
    own_timeout_s = connection.socket_timeout
    timeout_s = command.reply_timeout_s(own_timeout_s)
    try:
        if timeout_s == own_timeout_s:
            return await connection.read_response()
        if not command.waits:  # redis-py returns None on a timeout, which is also a valid reply
            async with timeout_after(timeout_s):
                return await connection.read_response(timeout=_UNUSED_TIMEOUT_S)
        # An acquire never gets a nil reply, so it needs no second timer.
        if (reply := await connection.read_response(timeout=timeout_s)) is None:
            raise exceptions.TimeoutError
        return reply
    except (asyncio.TimeoutError, exceptions.TimeoutError):
        raise reply_timeout_error(command.args[0], timeout_s, node_of(connection)) from None


class WaitingConnector:
    """Provides the connection for one waiting command: a pooled one if a wait slot is free, or else an extra
    one. See `connectors.wait_slots`.
    """

    def __init__(self, connector: AsyncConnector) -> None:
        self._connector = connector
        self._slots = connector.wait_slots
        self._has_slot = False

    async def take(self) -> Any:
        """Borrow a pooled connection, or open an extra one."""
        self._has_slot = self._slots.take()
        if not self._has_slot:
            connection = naming.single_use(await self._connector.new_connection())
            await connection.connect()
            return connection
        try:
            return await self._connector.take()
        except BaseException:
            self._slots.put_back()
            raise

    async def put_back(self, connection: Any) -> None:
        """Return a pooled connection to its pool, or close an extra one."""
        if self._has_slot:
            self._slots.put_back()
            await self._connector.put_back(connection)
        else:
            await connection.disconnect()


async def _connect(
    connector: AsyncConnector, source: AsyncConnector | WaitingConnector, timeout_s: float
) -> Any:
    """Return a connection to a responsive node. Send a probe first if it has not replied recently."""
    probe = probe_for(connector)
    if probe is None:
        return await source.take()
    with probing(connector):
        return await _connect_with_probe(connector, source, probe, ping_timeout_s(timeout_s))


async def _connect_with_probe(
    connector: AsyncConnector,
    source: AsyncConnector | WaitingConnector,
    probe: Args,
    timeout_s: float,
) -> Any:
    checks: list[asyncio.Task[Exception | None]] = []
    timer = asyncio.get_running_loop().call_later(
        timeout_s / 2, lambda: checks.append(_start_task(_connect_error(connector)))
    )
    try:
        async with timeout_after(timeout_s):
            return await _take_and_probe(connector, source, probe, timeout_s)
    except asyncio.TimeoutError:
        error = checks[0].result() if checks and checks[0].done() else None
        raise error or probe_timeout_error(connector, probe, timeout_s) from None
    finally:
        timer.cancel()
        for check in checks:
            check.cancel()


async def _take_and_probe(
    connector: AsyncConnector,
    source: AsyncConnector | WaitingConnector,
    probe: Args,
    timeout_s: float,
) -> Any:
    connection = await source.take()
    try:
        await connection.send_command(*probe)
        try:
            # The caller's timeout is a cancellation, which the send may have lost.
            async with timeout_after(timeout_s):
                reply = await connection.read_response(timeout=_UNUSED_TIMEOUT_S)
        except exceptions.ResponseError as error:
            reply = error
        record_probe(connector, probe, connection, reply)
    except BaseException:
        await connection.disconnect(nowait=True)
        await source.put_back(connection)
        raise
    return connection


async def _connect_error(connector: AsyncConnector) -> Exception | None:
    """Connect once without retries, and return the connection error, if any.

    By default, redis-py retries a refused connection for several seconds, which looks like a hung node.
    """
    try:
        connection = await connector.new_connection()
        try:
            await connection.connect()
        finally:
            await connection.disconnect(nowait=True)
    except (RedisError, OSError) as error:
        return error if isinstance(error, exceptions.ConnectionError) else None
    return None


class PushConnection:
    """The asyncio implementation of `effects.PushConnection`."""

    def __init__(self, clients: Clients[AsyncConnector], on_connect: Args) -> None:
        self._clients = clients
        self._connector = clients.current
        self._on_connect = on_connect
        self._connection: Any = None

    async def receive(self, args: Args, timeout_s: float) -> Any:
        """Send `args`, if any, and return the next reply or push, or None on timeout."""
        cancellations = cancellation_count()
        if self._connection is not None:
            check_pool(self._connector)
        else:
            self._connector = self._clients.current
            self._connection = await self._connector.new_connection()
            await self._connection.connect()
            args = args or self._on_connect
        if args:
            await self._connection.send_command(*args)
        raise_if_canceled(cancellations)
        return await self._connection.read_response(
            disable_decoding=True, timeout=timeout_s, disconnect_on_error=False, push_request=True
        )

    async def close(self, error: Exception | None = None) -> None:
        """Close the connection. After an error, the next connection may go to another node."""
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.disconnect(nowait=True)
        if error is not None:
            self._connector.failed(error)


_shared: PerProcess[
    weakref.WeakKeyDictionary[
        asyncio.AbstractEventLoop,
        weakref.WeakKeyDictionary[Clients[AsyncConnector], dict[Any, Any]],
    ]
] = PerProcess(weakref.WeakKeyDictionary)
"""The objects that the locks of a client share, by event loop, client and class."""


# --- tasks ---------------------------------------------------------------------------------------


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _current_task() -> asyncio.Task[Any] | None:
    return None if _running_loop() is None else asyncio.current_task()


async def _run_callback(callback: Callable[[Any], object], argument: Any) -> None:
    result = callback(argument)
    if inspect.isawaitable(result):
        await result


def _start_task(work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
    """Start a task and keep a reference until it is done. The event loop holds only a weak reference."""
    task = asyncio.get_running_loop().create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


_tasks: set[asyncio.Task[Any]] = set()
