"""An asyncio event loop in virtual time. Each client process has its own, with its own clock."""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from contextvars import Context
from typing import Any

from redis import RedisError

from tests.framework import beliefs
from tests.simulation.sim.environment.world import S, Violation, World

Connect = Callable[[str, Callable[[], Any]], Any]
"""Opens a connection to a host, and returns an awaitable of its transport and protocol."""


class VirtualLoop(asyncio.BaseEventLoop):
    """Runs the callbacks of one process as events of the `World`. Callbacks take no time."""

    def __init__(self, world: World, name: str, rate: float, connect: Connect) -> None:
        """rate: the speed of this machine's clock, relative to virtual time."""
        super().__init__()
        self.set_debug(False)
        self.world = world
        self.name = name
        self.rate = rate
        self.tasks: dict[asyncio.Task[Any], None] = {}
        """The unfinished tasks, in the order of their creation."""
        self.on_iteration: Callable[[], None] = lambda: None
        """Called in the loop after each batch of callbacks."""
        self._connect = connect
        self._handles: deque[asyncio.Handle] = deque()
        self._is_scheduled = False
        self._paused_until = 0
        self._failure = ""

    def pause(self, duration_us: int) -> None:
        """Suspend the process after the current callback, as with SIGSTOP. Its clock keeps running."""
        self.world.note(self.name, f"is suspended for {duration_us} us")
        self._paused_until = max(self._paused_until, self.world.now + duration_us)

    def shut_down(self) -> None:
        """Cancel all tasks, and run their cleanup without letting time pass."""
        self._paused_until, self._is_scheduled = 0, True
        while self.tasks:
            for task in list(self.tasks):
                task.cancel()
            self._run_handles()
        self.close()

    # --- asyncio.AbstractEventLoop ----------------------------------------------------------------

    def time(self) -> float:
        return 1000 + self.world.now * self.rate / S

    def call_soon(
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._enqueue(handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_at(
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        if when < math.inf:
            # Time must pass, or code that waits for a rounding error would never get past it.
            delay_us = max(math.ceil((when - self.time()) * S / self.rate), 1)
            self.world.after(delay_us, self._enqueue, handle)
        return handle

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = super().create_task(coro, **options)
        self.tasks[task] = None
        task.add_done_callback(self._on_task_done)
        return task

    async def create_connection(self, factory: Any, host: str, *_: Any, **__: Any) -> Any:
        return await self._connect(host, factory)

    async def getaddrinfo(self, *_: Any, **__: Any) -> list[Any]:
        return []  # a host name is a node's ID

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        # Futures also call this from their finalizers, at no reproducible time.
        if "handle" in context:
            self._fail(context["exception"])

    # --- running ----------------------------------------------------------------------------------

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        del self.tasks[task]
        error = None if task.cancelled() else task.exception()
        # redis-py writes in a task of its own, and its caller handles that task's error.
        if error is not None and not isinstance(error, RedisError | OSError):
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        """Remember an error, which asyncio would swallow if it were raised here."""
        is_violation = isinstance(error, Violation | beliefs.Violation)
        text = str(error) if is_violation else f"{self.name} failed: {error!r} at {_origin(error)}"
        self._failure = self._failure or text

    def _enqueue(self, handle: asyncio.Handle) -> None:
        if not handle.cancelled():
            self._handles.append(handle)
            self._schedule()

    def _schedule(self) -> None:
        if self._handles and not self._is_scheduled:
            self._is_scheduled = True
            self.world.after(max(self._paused_until - self.world.now, 0), self._iterate)

    def _iterate(self) -> None:
        self._run_handles()
        self._is_scheduled = False
        self._schedule()
        if self._failure:
            raise Violation(self._failure)

    def _run_handles(self) -> None:
        outer = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        try:
            for _ in range(len(self._handles)):
                if self.world.now < self._paused_until:
                    break
                if not (handle := self._handles.popleft()).cancelled():
                    handle._run()
            self.on_iteration()
        finally:
            asyncio._set_running_loop(outer)


def _origin(error: BaseException) -> str:
    """Return the function and line that raised an error."""
    traceback, origin = error.__traceback__, "an unknown place"
    while traceback is not None:
        origin = f"{traceback.tb_frame.f_code.co_qualname}:{traceback.tb_lineno}"
        traceback = traceback.tb_next
    return origin
