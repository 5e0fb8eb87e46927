"""The sync runtime: runs rules (see `effects`) in threads, over redis.Redis, Sentinel and RedisCluster.

All threads are daemons: one timer thread per process, which also runs all renewals (see `sync_tasks`), one
I/O thread per busy connection (see `sync_driver`), one per client that listens for lost locks or retries a
release, and one per callback. A lock that is released within 500 ms needs no listener.

As with asyncio, timers and background work inherit the context variables of the call that started them.
"""

import threading
import time
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from inspect import GEN_CLOSED, getgeneratorstate
from typing import Any, override

from resplock.client import uwsgi
from resplock.client.ownership import HoldRegistry
from resplock.client.process import ForkedError
from resplock.client.protocol.background import Cancellable, start_when_possible
from resplock.client.protocol.effects import Mutex, Steps, clock
from resplock.client.protocol.hold import LostBase
from resplock.client.protocol.options import Duration, to_seconds_or_none
from resplock.client.runtime.clients import RuntimeBase
from resplock.client.runtime.session import Session
from resplock.client.runtime.sync_driver import SyncDriver, current_driver, run_blocking
from resplock.client.runtime.sync_tasks import Task
from resplock.client.runtime.threads import (
    Timer,
    current_threads,
    is_unpatched_thread,
    start_daemon,
)

_MUTEX_POLL_MIN_S, _MUTEX_POLL_MAX_S = 0.005, 0.05
_UNCANCELABLE = Timer(None)
"""The handle of background work. A rule stops by itself when it sees that it is no longer needed."""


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

    @override
    def driver(self) -> SyncDriver:
        return current_driver()

    @staticmethod
    @override
    def close_pool(sessions: list[Session], close: Callable[[], Any]) -> Any:
        for session in sessions:
            session.close()
        return close()

    def run[Result](self, steps: Steps[Result]) -> Result:
        """Run a rule in this thread, and return its result."""
        try:
            return self._run(steps)
        finally:
            # uWSGI may fork as soon as this returns, and a thread that wants the GIL could hang the worker.
            if uwsgi.is_master():
                current_driver().quiesce()

    def _run[Result](self, steps: Steps[Result], error: BaseException | None = None) -> Result:
        drive: Callable[..., Coroutine[Any, Any, Result]] = self.drive
        try:
            return run_blocking(drive, steps, error)
        except BaseException as interrupt:
            if getgeneratorstate(steps) == GEN_CLOSED:  # the rule itself raised the error
                raise
            return self._run(steps, interrupt)  # it arrived between two steps, maybe of a cleanup
        finally:
            del error  # its traceback refers to this frame

    @override
    async def sleep(self, seconds: float) -> None:
        if self.task is None:
            return time.sleep(seconds)  # noqa: ASYNC251 - outside a task, coroutines block
        until = clock() + seconds
        while (left_s := until - clock()) > 0:
            await self.task.wait(left_s)

    @override
    async def lock_mutex(self, mutex: Any) -> None:
        if self.task is None:
            mutex.acquire()
            return
        # `extend` holds it until its reply arrives, which during a failover takes seconds.
        delay_s = _MUTEX_POLL_MIN_S
        while not mutex.acquire(timeout=0):
            await self.sleep(delay_s)
            delay_s = min(2 * delay_s, _MUTEX_POLL_MAX_S)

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

    def start(self, steps: Steps[Any]) -> Cancellable:
        """Run a rule in a new thread."""
        runtime = self.for_background()

        def work() -> None:
            with suppress(ForkedError):  # a greenlet's copy in a forked child
                runtime.run(steps)

        current_threads().start("resplock-background", partial(copy_context().run, work))
        return _UNCANCELABLE

    def start_task(self, steps: Steps[Any], then: Callable[[], None]) -> Cancellable:
        """Run a rule in the timer thread, and then call `then`, even after an error."""
        runtime = self.for_background()

        def finish() -> None:
            steps.close()  # after an interrupt between two steps, it may still hold a mutex
            then()

        runtime.task = Task(current_threads(), partial(runtime.drive, steps), finish)
        runtime.task.set()
        return _UNCANCELABLE

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[Lost]:
        """Return a registry keyed by thread. Without `thread_local`, threads see each other's holds."""
        return HoldRegistry(_current_thread, is_shared=not thread_local)

    new_lost = Lost

    def run_callbacks(self, callbacks: Sequence[Callable[[Any], object]], argument: Any) -> None:
        """Run each callback in its own thread."""
        # After a patch, `start_daemon` would run the callback as a greenlet inside the calling thread.
        start = current_threads().start if is_unpatched_thread() else start_daemon
        for callback in callbacks:
            start_when_possible(
                self, partial(start, "resplock-callback", partial(callback, argument))
            )


def _current_thread() -> threading.Thread:
    return threading.current_thread()  # looked up on each call, because eventlet replaces it
