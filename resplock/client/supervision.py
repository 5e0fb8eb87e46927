"""The background work for a lock object's holds: timers and notifications.

Invariants:

- A hold keeps its lock object alive until it is released or lost, and no longer. An application may refer to
  the object only weakly between `acquire` and `release`.
- A leaked lock is still renewed. Its work may continue, and stopping would allow two holders.
"""

from collections.abc import Callable
from typing import Any

from resplock.client.protocol.background import start_when_possible
from resplock.client.protocol.commands import Name
from resplock.client.protocol.contention import ContendedCallback, ContentionMonitor
from resplock.client.protocol.effects import Dependencies, Steps
from resplock.client.protocol.hold import Hold
from resplock.client.protocol.loss_listener import LossListener
from resplock.client.protocol.renewal import HoldTimer
from resplock.client.runtime_api import Runtime


class Supervisor:
    """Runs the background work for the holds of one lock object."""

    def __init__(
        self,
        runtime: Runtime[Any],
        dependencies: Dependencies,
        names: tuple[Name, ...],
        *,
        renew: Callable[[Hold], Steps[None]] | None,
    ) -> None:
        """`renew` is None if automatic renewal is off."""
        self.lost_callbacks: list[Callable[[Any], object]] = []
        self.contended_callbacks: list[ContendedCallback] = []
        self._runtime = runtime
        self._dependencies = dependencies
        self._names = names
        self._renew = renew
        self._monitors: dict[Hold, ContentionMonitor] = {}

    def new_timer(self, lock: object, hold: Hold, lost: Any) -> HoldTimer:
        """Return the stopped timer of a new hold of `lock`, and set up its loss notification."""
        watch = self._listen if self._runtime.may_poll() else None
        timer = HoldTimer(hold, self._runtime, self._renew, watch)

        def on_end(_kept_alive: object = lock) -> None:
            timer.stop()
            if (monitor := self._monitors.pop(hold, None)) is not None:
                monitor.stop()
            if not hold.is_ended:  # it was lost, not released
                lost.set()
                self._runtime.run_callbacks(list(self.lost_callbacks), lost)

        hold.on_end = self._runtime.from_any_thread(on_end)
        hold.on_shortened = timer.reset
        return timer

    def monitor_contention(self, hold: Hold) -> None:
        """Report the hold's waiters to `contended_callbacks`."""
        monitor = ContentionMonitor(hold, self._names, self._runtime, self.contended_callbacks)
        if (current := self._monitors.setdefault(hold, monitor)) is monitor:
            monitor.start()
        else:
            current.notify()
        if not hold.is_held:  # `on_end` may have run before the monitor was added
            self._monitors.pop(hold, None)

    def _listen(self, hold: Hold) -> None:
        """Add the hold to the client's loss listener, and start the listener if necessary."""
        runtime, listener = self._runtime, self._runtime.shared(LossListener)

        def start() -> None:
            steps = listener.listen(runtime.push_connection(), self._dependencies)
            listener.job = runtime.start(steps)

        if listener.add(hold, self._names):
            start_when_possible(runtime, start)
