"""The asyncio runtime: runs rules (see `effects`) in tasks, over redis.asyncio.

It mirrors `sync_runtime.py`, with tasks and event loop timers instead of threads.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from inspect import GEN_CLOSED, getgeneratorstate
from types import SimpleNamespace
from typing import Any, override

from resplock.client.ownership import HoldRegistry
from resplock.client.process import ForkedError, process_key
from resplock.client.protocol.effects import Mutex, Steps, clock
from resplock.client.protocol.hold import LostBase
from resplock.client.protocol.loss_listener import LossListener
from resplock.client.protocol.options import Duration, to_seconds_or_none
from resplock.client.runtime import cluster_pools, pools
from resplock.client.runtime.async_driver import AsyncDriver, current_driver
from resplock.client.runtime.clients import PoolState, RuntimeBase
from resplock.client.runtime.driver import Driver, resolved
from resplock.client.runtime.pool_checks import CheckedSession
from resplock.client.runtime.session import Session


class AsyncLost(LostBase):
    """The value of `AsyncLock.lost`: a flag that becomes permanently true when the lock is lost.

    It works like `Lost`, except that `wait` must be awaited.
    """

    _future: asyncio.Future[None] | None = None
    """Created by the first call to `wait`."""

    async def wait(self, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """Wait until the lock is lost or `timeout` seconds have passed. Return whether the lock was lost."""
        if not self:
            future = self._future = self._future or asyncio.get_running_loop().create_future()
            await asyncio.wait([future], timeout=self._wait_limit_s(to_seconds_or_none(timeout)))
        return bool(self)

    def set(self) -> None:
        """Wake all tasks that are blocked in `wait`. The client calls this when the lock is lost."""
        if self._future is not None and not self._future.done():
            self._future.set_result(None)


class AsyncRuntime(RuntimeBase):
    """Runs the rules of an asyncio client's locks. Implements `runtime_api.Runtime`."""

    is_async = True

    @override
    def driver(self) -> AsyncDriver:
        return current_driver()

    @staticmethod
    @override
    async def close_pool(sessions: list[Session], close: Callable[[], Any]) -> Any:
        driver = current_driver()
        for session in (each for each in sessions if each.driver is driver):
            session.close()
            listener = session.shared(LossListener)
            if listener.job is not None and not listener.is_watching:
                # A new hold must not join the listener that is ending.
                del session.instances[LossListener]
                listener.job.cancel()
        try:
            return await resolved(close())
        finally:
            await driver.finish_closing()

    @override
    def new_session(self, driver: Driver, states: list[PoolState]) -> CheckedSession:
        for state in states:
            if state.process != driver.process:
                state.process = driver.process
                for pool in cluster_pools.all_pools(state) if state.is_cluster else [state.pool()]:
                    pools.detach_inherited_streams(pool)
        return super().new_session(driver, states)

    async def run[Result](self, steps: Steps[Result]) -> Result:
        """Run a rule in this task, and return its result.

        If the task is canceled, the rule cleans up in a separate task, so that a second cancellation cannot
        interrupt the cleanup.
        """
        return await self._run(steps)

    async def _run[Result](
        self, steps: Steps[Result], error: BaseException | None = None
    ) -> Result:
        process = process_key()
        try:
            return await self.drive(steps, error)
        except asyncio.CancelledError as cancelled:
            if process != process_key():
                steps.close()  # the cleanup would cancel the parent's request
            elif getgeneratorstate(steps) != GEN_CLOSED:
                await asyncio.shield(current_driver().start_task(self._clean_up(steps, cancelled)))
            raise
        finally:
            del error  # its traceback refers to this frame

    async def _clean_up(self, steps: Steps[Any], cancelled: asyncio.CancelledError) -> None:
        """Throw the cancellation into the rule, and run its cleanup until it re-raises the cancellation."""
        with suppress(asyncio.CancelledError):
            await self._run(steps, cancelled)

    @override
    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    @override
    async def lock_mutex(self, mutex: Any) -> None:
        await mutex.acquire()

    # --- Runtime ---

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

    def start(self, steps: Steps[Any], then: Callable[[], None] = lambda: None) -> Any:
        """Run a rule in a new task, and then call `then`. Return a handle with a `cancel` method."""
        runtime, driver = self.for_background(), current_driver()

        async def work() -> None:
            with suppress(ForkedError):  # this task's copy in a forked child
                await runtime.run(steps)
                then()

        return SimpleNamespace(cancel=partial(driver.cancel, driver.start_task(work())))

    start_task = start

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[AsyncLost]:
        """Return a registry keyed by task. Tasks always see each other's holds."""
        return HoldRegistry(_current_task, is_shared=True)

    new_lost = AsyncLost

    def run_callbacks(self, callbacks: Sequence[Callable[[Any], object]], argument: Any) -> None:
        """Run each callback in its own task."""
        for callback in callbacks:
            current_driver().start_task(_run_callback(callback, argument))


# --- tasks ---------------------------------------------------------------------------------------


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _current_task() -> asyncio.Task[Any] | None:
    return None if _running_loop() is None else asyncio.current_task()


async def _run_callback(callback: Callable[[Any], object], argument: Any) -> None:
    await resolved(callback(argument))
