"""The callers of a session: the replies to one command, and queues in which callers take turns."""

from collections import deque
from itertools import islice
from typing import Any

from redis.exceptions import TimeoutError

from resplock.client.protocol.effects import clock
from resplock.client.protocol.retries import Unsent, is_node_error
from resplock.client.runtime.pipeline import Pipeline, Request, Signal

_WAKE_INTERVAL_S = 120.0
"""How often a queued caller wakes to notice a fork."""


class Call:
    """Collects the replies to all copies of one command."""

    pipeline: Pipeline
    """The connection of the latest copy."""

    def __init__(self, signal: Signal, *, may_read: bool = True) -> None:
        self.signal = signal
        self.may_read = may_read
        """Whether the caller may block to do the I/O of its next copy."""
        self.replies: deque[tuple[Request, Any]] = deque()

    def on_reply(self, request: Request, reply: Any) -> None:
        self.replies.append((request, reply))
        self.signal.set()

    def has_reply(self, current: Request | None = None) -> bool:
        """Return whether there is a reply to use. The failure of an earlier copy's node is of no use."""
        while self.replies:
            request, reply = self.replies[0]
            if request is current or not any(
                isinstance(it, Exception) and is_node_error(it) for it in request.replies or [reply]
            ):
                return True
            self.replies.popleft()
        return False


class FairSemaphore:
    """A fair semaphore without a mutex. `leave` works in every state, so an interrupt leaks nothing."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._queue: dict[Signal, None] = {}

    async def enter(self, signal: Signal, deadline: float) -> None:
        """Wait for the caller's turn. Raises Unsent at the deadline."""
        self._queue[signal] = None
        while signal not in self._admitted():
            if (left_s := deadline - clock()) <= 0:
                raise Unsent(TimeoutError("timed out behind other calls that need a connection"))
            await signal.wait(min(left_s, _WAKE_INTERVAL_S))

    def leave(self, signal: Signal) -> None:
        self._queue.pop(signal, None)
        for each in self._admitted():
            each.set()

    def _admitted(self) -> list[Signal]:
        return list(islice(self._queue.copy(), self.limit))
