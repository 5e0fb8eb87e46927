"""Run renewals and polls in the timer thread, as coroutines that suspend while they wait.

With a thread for each, a failover wakes them all together, again and again. 700 threads then fight for the
GIL with all the CPU time that they can get, and starve both the connection and the rest of their machine.

Invariant: a task never blocks, because it would delay all renewals and reports of lost locks. Other threads
connect, read and write for it, and run the application's callbacks and log handlers. The exceptions are
finalizers, which Python runs in any thread, a connection's `disconnect`, and logging if no thread can start.
"""

from collections.abc import Callable, Coroutine, Generator
from contextvars import copy_context

from resplock.client.process import ForkedError, raise_if_forked
from resplock.client.protocol import logs
from resplock.client.protocol.effects import clock
from resplock.client.runtime.threads import Threads


class Task:
    """One coroutine, which the first `set` starts. Implements `pipeline.Signal` for it."""

    def __init__(
        self,
        threads: Threads,
        work: Callable[[], Coroutine[object, None, None]],
        then: Callable[[], None],
    ) -> None:
        """`then` is called when the coroutine has ended, even with an error."""
        self._threads = threads
        self._work, self._then = work, then
        self._context = copy_context()
        self._context.run(logs.start_thread.set, threads.start)
        self._coroutine: Coroutine[object, None, None] | None = None
        self._is_set = self._is_done = False

    def set(self) -> None:
        if not (self._is_set or self._is_done):
            self._is_set = True
            self._threads.timers.add(clock(), self._step)

    async def wait(self, timeout_s: float) -> None:
        """Can also return early, after a `set` that coincided with the previous timeout."""
        timeout = self._threads.timers.add(clock() + timeout_s, self._step)
        await self
        timeout.cancel()
        raise_if_forked(self._threads.key[0])

    def __await__(self) -> Generator[None]:
        yield

    def _step(self) -> None:
        """Run until the next wait or the end."""
        if self._is_done:
            return
        self._is_set = False
        # Created only now, because Python warns about a coroutine that never starts.
        self._coroutine = self._coroutine or self._work()
        try:
            self._context.run(self._coroutine.send, None)
        except BaseException as end:
            self._is_done, then = True, self._then
            del self._work, self._then  # which refer back to this task, and to its hold
            if not isinstance(end, ForkedError):  # in a greenlet's copy after a fork
                self._context.run(then)
                if not isinstance(end, StopIteration):
                    raise
