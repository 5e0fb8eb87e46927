"""The background threads of the sync runtime: one timer thread per process, and those for long jobs.

gevent and eventlet replace threads with greenlets by patching the standard library, possibly after this
module was imported or used. A primitive from before the patch would block all greenlets. The client therefore
looks up each primitive when it needs one (`threading.Lock()`, never `from threading import Lock`), and starts
a new set of threads after a patch.

uWSGI's master forks its workers in C, without resetting the interpreter. If another thread holds or is
waiting for the GIL at that moment, the worker can deadlock. In the master, threads therefore exit when they
are idle, and each call ends with `quiesce`.
"""

import _thread
import heapq
import itertools
import logging
import math
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from resplock.client import uwsgi
from resplock.client.process import PerProcess, process_key
from resplock.client.protocol import logs
from resplock.client.protocol.effects import clock

_QUIESCE_TIMEOUT_S = 10.0
"""How long to wait for the threads to exit or block. One may be waiting for a reply."""
_QUIESCE_POLL_S = 0.001


class Threads:
    """The background threads of one process. Each thread starts when it is first needed."""

    def __init__(self) -> None:
        self.key = _threads_key()
        """The process and the `threading.Lock` implementation that these threads belong to."""
        self.start_native = _thread.start_new_thread
        """Still starts a native thread after a patch."""
        self.timers = TimerThread(self.start)
        self._running: set[threading.Thread] = set()
        """The threads that were started in a uWSGI master."""

    def start(self, name: str, work: Callable[[], object]) -> None:
        """Run `work` in a new background thread. Raises RuntimeError if none can be started."""

        def run(*, is_registered: bool) -> None:
            _this_thread.owner = self
            work()
            if is_registered:  # with `threading`
                self.block_if_outdated()

        if self.key[1] is not threading.Lock:  # a greenlet would block the thread that starts it
            self.start_native(lambda: run(is_registered=False), ())
            return
        thread = start_daemon(name, lambda: run(is_registered=True))
        if uwsgi.is_master():
            self._running -= {each for each in list(self._running) if not each.is_alive()}
            self._running.add(thread)

    def block_if_outdated(self) -> None:
        """Keep a finished thread from exiting after a patch, or a greenlet's copy after a fork.

        Its exit would raise a KeyError inside `threading`.
        """
        lock = self.key[1]()
        while self.key != _threads_key():
            lock.acquire(timeout=3600)

    def quiesce(self, *, is_watching: bool) -> None:
        """Prepare a uWSGI master for a fork: stop idle threads, and wait for the timer thread to block."""
        # A background thread does not fork, and would wait for itself.
        if _this_thread.owner is self:
            return
        deadline = clock() + _QUIESCE_TIMEOUT_S
        if not is_watching:  # the loss listener's thread runs for as long as a hold is watched
            self._join_if_idle(deadline)
        # Poll, because a thread that signaled an event would still need the GIL afterward.
        while self.timers.is_runnable and clock() < deadline:
            time.sleep(_QUIESCE_POLL_S)

    def _join_if_idle(self, deadline: float) -> None:
        """Wait for all threads to exit, unless a hold still needs them."""
        self.timers.stop_if_idle()
        for thread in list(self._running):
            # An action that was running may add a timer, which cancels the stop.
            while self.timers.is_stopping and thread.is_alive() and clock() < deadline:
                thread.join(_QUIESCE_POLL_S)


def _threads_key() -> tuple[int, Callable[[], Any]]:
    """Return a value that changes with a fork, and when gevent or eventlet patches the threading module."""
    return process_key(), threading.Lock


class _ThisThread(threading.local):
    owner: Threads | None = None
    """In a background thread, the `Threads` that started it."""


_threads = PerProcess(Threads, _threads_key)
_this_thread = _ThisThread()


def current_threads() -> Threads:
    """Return the threads that run the caller's timers and background work."""
    return _unpatched_threads() or _threads.get()


def is_unpatched_thread() -> bool:
    """Return whether the caller is a native background thread from before gevent or eventlet patched.

    Such a thread keeps renewing the holds from before the patch. It has its own event loop, so it cannot
    share greenlets or sockets with the application.
    """
    return _unpatched_threads() is not None


def _unpatched_threads() -> Threads | None:
    """Return the calling thread's `Threads`, if they are from this process but from before a patch."""
    owner = _this_thread.owner
    if owner is None or owner.key[0] != process_key() or owner.key[1] is threading.Lock:
        return None
    return owner


def start_daemon(name: str, work: Callable[[], object]) -> threading.Thread:
    """Run `work` in a new daemon thread, and return the thread."""
    thread = threading.Thread(target=work, name=name, daemon=True)
    thread.start()
    return thread


class Timer:
    """A scheduled action that can be canceled."""

    __slots__ = ("action",)

    def __init__(self, action: Callable[[], None] | None) -> None:
        self.action: Callable[[], None] | None = action
        """The action, or None once it has run or been canceled."""

    def cancel(self) -> None:
        """Cancel the action if it has not run yet."""
        self.action = None


class TimerThread:
    """A single thread that runs the actions of all timers when they are due.

    It shares no mutex with its callers. A signal handler or a finalizer that ran while one of them held it
    would stop all renewals. Callers append to a queue instead, and only the thread changes the heap.
    """

    _SWEEP_SIZE_MIN = 256
    """The minimum heap size at which canceled timers are removed. That repeats when the size doubles."""

    def __init__(self, start: Callable[[str, Callable[[], object]], object] = start_daemon) -> None:
        self._start = start
        # Whether the thread exists, is waiting for a timer, and was asked to exit.
        self._is_running = self._is_blocked = self.is_stopping = False
        self._owner: dict[None, object] = {}
        """The thread that runs the actions. After a race or Ctrl-C, `add` may have started a second one."""
        self._added: deque[tuple[float, int, Timer]] = deque()
        self._heap: list[tuple[float, int, Timer]] = []
        self._sequence = itertools.count()
        self._wakeup = threading.Lock()
        """Unlocked to wake the thread. After a patch, a Condition would wait on a lock for greenlets."""
        self._wakes_at = math.inf
        self._sweep_at_size = self._SWEEP_SIZE_MIN

    def __len__(self) -> int:
        """Return the number of timers, including canceled ones."""
        return len(self._added) + len(self._heap)

    @property
    def is_runnable(self) -> bool:
        """Whether the thread was started or woken, and has not yet blocked or exited."""
        return self._is_running and not self._is_blocked

    def add(self, when: float, action: Callable[[], None]) -> Timer:
        """Schedule `action` for the clock time `when`."""
        timer = Timer(action)
        self._added.append((when, next(self._sequence), timer))
        self.is_stopping = False
        if when < self._wakes_at or len(self._added) >= self._SWEEP_SIZE_MIN:
            self._wake()
        if not self._is_running:
            try:
                self._is_running = True
                self._start("resplock-timers", self._run)
            except BaseException:
                self._is_running = False
                raise
        return timer

    def stop_if_idle(self) -> None:
        """Let the thread exit if no timer is pending. `add` restarts it."""
        entries = (*self._added.copy(), *self._heap.copy())
        self.is_stopping = all(timer.action is None for _, _, timer in entries)
        if self.is_stopping:
            self._wake()

    def _wake(self) -> None:
        self._is_blocked = False
        with suppress(RuntimeError):  # it is already unlocked
            self._wakeup.release()

    # --- in the thread ---------------------------------------------------------------------------

    def _run(self) -> None:
        logs.start_thread.set(self._start)
        me = object()
        while self._owner.setdefault(None, me) is me:
            self._is_running = True
            # With gevent, a signal handler raises in whichever greenlet is running.
            with suppress(KeyboardInterrupt, SystemExit):
                self._run_until_stopped()
                self._owner.clear()
                self._is_running = False  # before the check, so that no timer is missed
                if not self._added:
                    return

    def _run_until_stopped(self) -> None:
        while (action := self._next_action()) is not None:
            try:
                action()
            except BaseException as error:  # noqa: BLE001 - not even Ctrl-C may end all renewals
                logs.log(logging.ERROR, "unexpected error in a lock timer", exc_info=error)
            del action  # drop the reference to its hold

    def _next_action(self) -> Callable[[], None] | None:
        """Wait until a timer is due, and return its action. Return None if the thread must exit."""
        while True:
            self._is_blocked = False
            while self._added:
                heapq.heappush(self._heap, self._added[0])
                self._added.popleft()  # only now, so that `stop_if_idle` cannot miss it
            if self.is_stopping or len(self._heap) >= self._sweep_at_size:
                self._sweep()
            if self._heap:
                self.is_stopping = False
            elif self.is_stopping:
                return None
            self._wakes_at = self._heap[0][0] if self._heap else math.inf
            if (left_s := self._wakes_at - clock()) <= 0:
                timer = heapq.heappop(self._heap)[2]
                action, timer.action = timer.action, None
                if action is not None:
                    return action
                self._sweep()  # avoids a wakeup for each of many short holds
            elif not self._added:  # any later `add` sees the new `_wakes_at`
                self._is_blocked = self._wakeup.locked()
                self._wakeup.acquire(timeout=left_s if self._heap else -1)

    def _sweep(self) -> None:
        """Remove the canceled timers."""
        heap = [each for each in self._heap if each[2].action is not None]
        heapq.heapify(heap)
        self._heap = heap
        self._sweep_at_size = max(self._SWEEP_SIZE_MIN, 2 * len(heap))
