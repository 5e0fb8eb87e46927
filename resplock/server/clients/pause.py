"""CLIENT PAUSE: temporarily delays the commands of all of this node's clients."""

import asyncio
import enum
from collections.abc import Callable

from resplock.resp.commands import Command, Route
from resplock.server.clocks import now_ms


class PauseMode(enum.Enum):
    """The commands that a pause delays."""

    NONE = "NONE"
    WRITE = "WRITE"
    ALL = "ALL"


class Pause:
    """This node's CLIENT PAUSE state. Truthy while a pause is active."""

    def __init__(self, loop: asyncio.AbstractEventLoop, on_change: Callable[[], None]) -> None:
        """on_change: called when a pause starts, changes or ends."""
        self._loop = loop
        self._on_change = on_change
        self._mode = PauseMode.NONE
        self._until_ms = 0
        self._timer: asyncio.TimerHandle | None = None

    def __bool__(self) -> bool:
        return self._mode is not PauseMode.NONE

    def start(self, mode: PauseMode, duration_ms: int) -> None:
        """Start or extend a pause. As in Redis, the later deadline and the stricter mode win."""
        until_ms = max(self._until_ms, now_ms() + duration_ms)
        if self._mode is not PauseMode.ALL:
            self._mode = mode
        self._until_ms = until_ms
        self.cancel_timer()
        self._timer = self._loop.call_later((until_ms - now_ms()) / 1000, self.end)
        self._on_change()

    def end(self) -> None:
        """End the pause, so that delayed commands run."""
        self.cancel_timer()
        self._mode = PauseMode.NONE
        self._until_ms = 0
        self._on_change()

    def cancel_timer(self) -> None:
        """Cancel the timer that ends the pause."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def delays(self, command: Command) -> bool:
        """Return whether a command must wait. CLIENT UNPAUSE never waits, so that a pause can be ended."""
        if self._mode is PauseMode.WRITE:
            return command.route is Route.LOG
        return self._mode is PauseMode.ALL and command.name != "CLIENT UNPAUSE"
