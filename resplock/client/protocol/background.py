"""Start work in the background, and retry there the commands that keep a lock from leaking.

Pure: see `effects`. A queue sends only commands that are safe to arrive at any later time, and any number of
times. It is bounded, and its work runs in a daemon thread or a task, so it never keeps a process alive.
"""

import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from resplock.client.protocol.effects import Attempts, Dependencies, Send, Sleep, Steps
from resplock.client.protocol.retries import COMMAND_ERRORS, RetryBackoff, is_node_error

PENDING_MAX = 10_000
"""The number of commands in one queue. Further locks are left to expire."""
_START_RETRY_S = 0.1


class Cancellable(Protocol):
    """The handle of a timer or of background work. The sync runtime can cancel only timers."""

    def cancel(self) -> object: ...


class Scheduler(Protocol):
    """Runs timers and background work. `Runtime` extends this protocol."""

    def clock(self) -> float:
        """Return the monotonic time in seconds."""

    def call_at(self, when: float, action: Callable[[], None]) -> Cancellable:
        """Call `action`, which must not block, at the clock time `when`."""

    def start(self, steps: Steps[Any]) -> Cancellable:
        """Run a rule in the background. Raises RuntimeError if no thread can be started."""

    def start_task(self, steps: Steps[Any], then: Callable[[], None]) -> Cancellable:
        """From a timer, run a hold's renewal or poll, and then call `then`. It needs no thread of its own."""

    def run_callbacks(self, callbacks: Sequence[Callable[[Any], object]], argument: Any) -> None:
        """Call the application's callbacks with `argument`, without blocking the caller."""


def start_when_possible(scheduler: Scheduler, start: Callable[[], object]) -> None:
    """Call `start`, and repeat it on a timer for as long as it cannot start its thread."""
    try:
        start()
    except RuntimeError:
        # If the timer's thread cannot start either, the timer stays queued until a later one starts it.
        with suppress(RuntimeError):
            again = partial(start_when_possible, scheduler, start)
            scheduler.call_at(scheduler.clock() + _START_RETRY_S, again)


class RetryQueue[Item]:
    """The commands of one client that no server has replied to. One rule sends them in order. Thread-safe."""

    def __init__(self) -> None:
        self._pending: deque[tuple[Item, float]] = deque()
        """Each item with the time at which its retries stop. It stays queued while it is sent."""
        self._is_retrying = self._is_closed = False
        self._job: Cancellable | None = None
        self._mutex = threading.Lock()

    def is_empty(self) -> bool:
        return not self._pending

    def add(
        self, item: Item, until: float, scheduler: Scheduler, dependencies: Dependencies
    ) -> bool:
        """Retry an item's command until the local time `until`. Return False if the queue is full."""

        def start() -> None:
            self._job = scheduler.start(self._retry(dependencies))

        with self._mutex:
            if has_room := len(self._pending) < PENDING_MAX:
                self._pending.append((item, until))
            must_start, self._is_retrying = not self._is_retrying, True
        if must_start:
            start_when_possible(scheduler, start)
        return has_room

    def clear(self) -> None:
        """Give up all queued commands."""
        with self._mutex:
            self._pending.clear()

    def close(self) -> None:
        """Stop permanently. Takes no mutex, so that it is safe in a finalizer."""
        self._is_closed = True
        if self._job is not None:
            self._job.cancel()

    def _command(self, item: Item) -> Send | None:
        """Return an item's command, or None to drop the item."""
        raise NotImplementedError

    def _on_rejected(self, item: Item, error: Exception) -> None:
        """Handle an error reply that no retry would change."""

    def _retry(self, dependencies: Dependencies) -> Steps[None]:
        backoff = RetryBackoff(dependencies.rng)
        handled: Item | None = None
        last, attempts = None, Attempts()
        try:
            while (item := self._next(handled, dependencies.clock())) is not None:
                # Retries share one `Attempts`, so that a late reply to an earlier one still counts.
                if item is not last:
                    last, attempts = item, Attempts()
                try:
                    if (command := self._command(item)) is not None:
                        yield command._replace(attempts=attempts)
                except (*COMMAND_ERRORS, RuntimeError) as error:
                    # A RuntimeError means that no thread could be started for a connection.
                    if isinstance(error, RuntimeError) or is_node_error(error):
                        yield Sleep(backoff.next_s(dependencies.clock()))
                        continue
                    self._on_rejected(item, error)
                handled = item
        except BaseException:  # the task was canceled, so the next `add` must start another one
            self._is_retrying = False
            raise

    def _next(self, handled: Item | None, now: float) -> Item | None:
        """Drop `handled` and the expired items, and return the oldest one that is left."""
        with self._mutex:
            if self._is_closed:
                self._pending.clear()
            while self._pending and (self._pending[0][0] is handled or self._pending[0][1] <= now):
                self._pending.popleft()
            self._is_retrying = bool(self._pending)
            return self._pending[0][0] if self._pending else None
