"""The sync runtime: runs rules (see `effects`) in threads, over redis.Redis, Sentinel and RedisCluster.

All threads are daemons: one timer thread per process, a pool of workers (see `threads`), one I/O thread per
busy connection (see `sync_driver`), and one thread per callback. All renewals share one worker (see
`sync_tasks`). A lock that is released within 500 ms needs no worker.

As with asyncio, timers and background work inherit the context variables of the call that started them.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from inspect import GEN_CLOSED, getgeneratorstate
from typing import Any, TypeVar

from resplock.client import uwsgi
from resplock.client.ownership import HoldRegistry
from resplock.client.process import ForkedError
from resplock.client.protocol.background import start_when_possible
from resplock.client.protocol.effects import (
    Effect,
    LockMutex,
    Mutex,
    Send,
    Sleep,
    Steps,
)
from resplock.client.protocol.hold import LostBase
from resplock.client.protocol.options import Duration, to_seconds_or_none
from resplock.client.runtime.clients import RuntimeBase
from resplock.client.runtime.session import Session
from resplock.client.runtime.sync_driver import SyncDriver, current_driver, run_blocking
from resplock.client.runtime.sync_tasks import Task
from resplock.client.runtime.threads import Timer, current_threads, start_daemon

Result = TypeVar("Result")

_MUTEX_POLL_S = 0.005


class Lost(LostBase):
    """The value of `Lock.lost`: a flag that becomes permanently true when the lock is lost.

    Test it with `if lock.lost`, or use `is_set` and `wait` as with a threading.Event.
    """

    _event: threading.Event | None = None
    """Created by the first call to `wait`."""

    def wait(self, timeout: Duration | None = None) -> bool:
        """Block until the lock is lost or `timeout` seconds have passed. Return whether the lock was lost."""
        event = vars(self).setdefault("_event", threading.Event())  # atomic
        # Create the event before checking the hold, which is marked as lost before `set` reads `_event`.
        # Check again after a timeout, because the deadline may have passed without a timer.
        return (
            bool(self) or event.wait(self._wait_limit_s(to_seconds_or_none(timeout))) or bool(self)
        )

    def set(self) -> None:
        """Wake all threads that are blocked in `wait`. The client calls this when the lock is lost."""
        if self._event is not None:
            self._event.set()


class SyncRuntime(RuntimeBase):
    """Runs the rules of a sync client's locks. Implements `runtime_api.Runtime`."""

    is_async = False

    def driver(self) -> SyncDriver:
        return current_driver()

    @staticmethod
    def close_pool(sessions: list[Session], close: Callable[[], Any]) -> Any:
        for session in sessions:
            session.close()
        return close()

    def run(self, steps: Steps[Result]) -> Result:
        """Run a rule in this thread, and return its result."""
        try:
            return self._run(steps)
        finally:
            # uWSGI may fork as soon as this returns, and a thread that wants the GIL could hang the worker.
            if uwsgi.is_master():
                current_driver().quiesce()

    def _run(self, steps: Steps[Result], error: BaseException | None = None) -> Result:
        drive: Callable[..., Coroutine[Any, Any, Result]] = self.drive
        try:
            return run_blocking(drive, steps, error)
        except BaseException as interrupt:
            if getgeneratorstate(steps) == GEN_CLOSED:  # the rule itself raised the error
                raise
            return self._run(steps, interrupt)  # it arrived between two steps, maybe of a cleanup
        finally:
            del error  # its traceback refers to this frame

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - the coroutines of this runtime block

    # --- Runtime ---

    def may_poll(self) -> bool:
        """Return False where a thread that wakes up can hang a forked process. See `uwsgi`."""
        return not uwsgi.forks_without_hooks()

    def mutex(self) -> Mutex:
        """Return a new, unlocked mutex."""
        return threading.Lock()

    def call_at(self, when: float, action: Callable[[], None]) -> Timer:
        """Call `action`, which must not block, at the clock time `when`."""
        return current_threads().timers.add(when, partial(copy_context().run, action))

    def from_any_thread(self, action: Callable[[], None]) -> Callable[[], None]:
        """Return `action` unchanged, because it may run in any thread."""
        return action

    def start(self, steps: Steps[Any], then: Callable[[], None]) -> BackgroundJob:
        """Run a rule in a worker thread, and then call `then`."""
        job, runtime = BackgroundJob(then), self.for_background()

        def work() -> None:
            with suppress(ForkedError):  # a greenlet's copy in a forked child
                runtime.run(steps)
                job.finish()

        current_threads().workers.start(partial(copy_context().run, work))
        return job

    def start_renewal(self, steps: Steps[Any], then: Callable[[], None]) -> BackgroundJob:
        """Like `start`, but in the thread that all renewals share."""
        job, runtime = BackgroundJob(then), self.for_background()

        async def work(task: Task) -> None:
            with suppress(ForkedError):  # this task's copy in a forked child
                await runtime.drive(steps, perform=partial(runtime._perform_in, task))
                job.finish()

        current_driver().tasks.start(work)
        return job

    async def _perform_in(self, task: Task, effect: Effect) -> Any:
        """Execute an effect of a renewal without blocking."""
        if isinstance(effect, Send):
            return await self.session().send(effect, task)
        if isinstance(effect, Sleep):
            return await task.sleep(effect.seconds)
        assert isinstance(effect, LockMutex), effect
        mutex: Any = effect.mutex
        while not mutex.acquire(timeout=0):  # `extend` holds it until its reply arrives
            await task.sleep(_MUTEX_POLL_S)
        return None

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[Lost]:
        """Return a registry keyed by thread. Without `thread_local`, threads see each other's holds."""
        return HoldRegistry(_current_thread, is_shared=not thread_local)

    new_lost = Lost

    def run_callbacks(self, callbacks: Sequence[Callable[[Any], object]], argument: Any) -> None:
        """Run each callback in its own thread."""
        for callback in callbacks:
            start_when_possible(
                self, partial(start_daemon, "resplock-callback", partial(callback, argument))
            )


def _current_thread() -> threading.Thread:
    return threading.current_thread()  # looked up on each call, because eventlet replaces it


# --- threads -------------------------------------------------------------------------------------


class BackgroundJob:
    """The handle of a rule that runs in the background."""

    def __init__(self, then: Callable[[], None]) -> None:
        self._then = then
        self._is_cancelled = False

    def finish(self) -> None:
        if not self._is_cancelled:
            self._then()

    def cancel(self) -> None:
        """Skip the call to `then`. The rule stops by itself when it sees that its hold has ended."""
        self._is_cancelled = True
