"""The asyncio runtime: runs rules (see `effects`) in tasks, over redis.asyncio.

It mirrors `sync_runtime.py`, with tasks and event loop timers instead of threads.
"""

from __future__ import annotations

import asyncio
import inspect
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, TypeVar

from resplock.client.ownership import HoldRegistry
from resplock.client.process import ForkedError, PerProcess, process_key, stop_if_forked
from resplock.client.protocol.effects import (
    Args,
    Disconnect,
    LockMutex,
    Mutex,
    Receive,
    Send,
    SharedWait,
    Sleep,
    Steps,
    clock,
)
from resplock.client.protocol.hold import Hold, LostBase
from resplock.client.protocol.options import Duration, to_seconds_or_none
from resplock.client.runtime.async_platform import (
    AsyncPlatform,
    read_response,
    start_task,
    timeout_after,
)
from resplock.client.runtime.cancellation import cancelable, cancellation_count, raise_if_canceled
from resplock.client.runtime.connectors import (
    AsyncConnector,
    Clients,
    async_connector_for,
    check_pool,
    get_or_create,
    new_async_connector,
    shared_instance,
)
from resplock.client.runtime.link import Link
from resplock.client.runtime.shared_waits import SharedWaits

Result = TypeVar("Result")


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
                        outcome = await cancelable(self._waits.send(self._connector, effect))
                    elif isinstance(effect, SharedWait):
                        outcome = await cancelable(self._waits.wait(self._connector, effect))
                    else:
                        outcome = await self._perform(effect)
                except asyncio.CancelledError as cancelled:
                    if process != process_key():
                        steps.close()  # the cleanup would cancel the parent's request
                        raise
                    await asyncio.shield(start_task(self._clean_up(steps, cancelled)))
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

    @property
    def _waits(self) -> SharedWaits:
        return self.shared(_new_waits)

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

    def node_count(self) -> int:
        """Return how many nodes the client can try."""
        return sum(each.current.node_count for each in self._connector.members)

    def reset_waits(self) -> None:
        """Close the connection that the waiters share."""
        self._waits.reset()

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

        return start_task(work())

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
            start_task(_run_callback(callback, argument))


def _new_waits() -> SharedWaits:
    return SharedWaits(Link(AsyncPlatform()))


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
            # A new connection needs `on_connect`, such as a subscription, unless the caller has a command.
            args = args or self._on_connect
        if args:
            await self._connection.send_command(*args)
        raise_if_canceled(cancellations)
        return await read_response(
            self._connection,
            disable_decoding=True,
            timeout=timeout_s,
            disconnect_on_error=False,
            push_request=True,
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
