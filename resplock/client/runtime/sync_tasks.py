"""Run all renewals of the sync runtime in one thread, as coroutines that suspend while they wait.

With a thread for each, a failover wakes them all together, again and again. 700 threads then fight for the
GIL with all the CPU time that they can get, and starve both the connection and the rest of their machine.

Invariant: a task never blocks, because it would delay all the others.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from contextvars import copy_context
from typing import Any, Protocol

from resplock.client.process import ForkedError
from resplock.client.protocol.effects import clock
from resplock.client.runtime.threads import WorkerPool


class Wakeup(Protocol):
    """Wakes a thread. A `set` before the `block` is not lost."""

    def set(self) -> None: ...

    def block(self, timeout_s: float) -> bool: ...


class Task:
    """One coroutine. Implements `pipeline.Signal` for it, but `wait` can also return early."""

    def __init__(self, tasks: Tasks, work: Callable[[Task], Coroutine[Any, Any, None]]) -> None:
        self._tasks = tasks
        self._context = copy_context()
        self._coroutine: Coroutine[Any, Any, None] | None = work(self)
        self.wake_at = math.inf
        """When the current wait times out."""

    def set(self) -> None:
        """Resume the task. Takes no mutex, so that it is safe in a finalizer or a signal handler."""
        self._tasks.ready.append(self)
        self._tasks.wakeup.set()

    async def wait(self, timeout_s: float) -> None:
        self.wake_at = clock() + timeout_s
        await self

    def __await__(self) -> Generator[None, None, None]:
        yield

    async def sleep(self, seconds: float) -> None:
        until = clock() + seconds
        while (left_s := until - clock()) > 0:
            await self.wait(left_s)

    def step(self) -> bool:
        """Run until the next wait or the end. Return False if the task has ended."""
        coroutine, self._coroutine, self.wake_at = self._coroutine, None, math.inf
        if coroutine is None:  # a late reply has woken it
            return False
        try:
            self._context.run(coroutine.send, None)
        except StopIteration:
            return False
        self._coroutine = coroutine
        return True


class Tasks:
    """The tasks of one driver. They occupy one worker thread, for as long as any is unfinished."""

    def __init__(self, workers: WorkerPool, wakeup: Wakeup, mutex: Any) -> None:
        self.ready: deque[Task] = deque()
        self.wakeup = wakeup
        self._workers = workers
        self._mutex = mutex
        self._is_running = False
        self._unfinished: set[Task] = set()
        self._timeouts: list[tuple[float, int, Task]] = []
        """A heap. An entry is outdated if its task has another `wake_at`."""
        self._sequence = itertools.count()

    def start(self, work: Callable[[Task], Coroutine[Any, Any, None]]) -> None:
        """Run the coroutine that `work` returns. Raises RuntimeError if no thread can be started."""
        with self._mutex:
            if not self._is_running:
                self._workers.start(self._run)
                self._is_running = True
            task = Task(self, work)
            self._unfinished.add(task)
            task.set()

    def _run(self) -> None:
        try:
            while self._run_round():
                self.wakeup.block(self._timeouts[0][0] - clock() if self._timeouts else 0.0)
        except ForkedError:  # a greenlet's copy in a forked child
            pass
        except BaseException:  # such as Ctrl-C in a greenlet; the other tasks must continue
            self.ready.extend(self._unfinished.copy())
            self._workers.start(self._run)
            raise

    def _run_round(self) -> bool:
        """Resume the tasks that are due. Return False if none is left."""
        now = clock()
        while self._timeouts and self._timeouts[0][0] <= now:
            wake_at, _, task = heapq.heappop(self._timeouts)
            if task.wake_at == wake_at:
                task.set()
        for task in dict.fromkeys([self.ready.popleft() for _ in range(len(self.ready))]):
            self._unfinished.discard(task)
            if task.step():
                self._unfinished.add(task)
                heapq.heappush(self._timeouts, (task.wake_at, next(self._sequence), task))
        with self._mutex:
            self._is_running = bool(self._unfinished)
            if not self._is_running:
                self._timeouts.clear()
            return self._is_running
