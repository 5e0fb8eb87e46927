"""Limit how many commands of one client use or open a connection concurrently.

Without a limit, a thousand concurrent calls each open a connection. The handshakes delay each other until
they time out and start again, so that no call succeeds, and the renewals fail with them.

The limit starts low, and rises slowly while commands queue up and the server keeps replying. Renewals go to
the front of the queue, and have places that no other command can take.
"""

from __future__ import annotations

import math
import threading
from collections import OrderedDict

from resplock.client.protocol.effects import Priority, clock
from resplock.client.runtime.platform import Signal

# The width is the current limit: the number of places for concurrent commands.
WIDTH_MIN = 4
WIDTH_MAX = 64
RENEWAL_RESERVE = 2
_GROWTH_INTERVAL_S = 0.05
LIMITED_S = 2.0
"""How long a client opens no further connections after the server has rejected one."""


class Gate:
    """A fair semaphore with priorities. Thread-safe.

    A caller is identified by a ticket, which is any object. `leave` works in every state, so that an
    interrupt cannot leak a place.
    """

    def __init__(self, width_max: int = WIDTH_MAX) -> None:
        self.progress_at = -math.inf
        """When a caller last left after a success, while the gate was full."""
        self._width, self._width_max = WIDTH_MIN, width_max
        self._inside: set[object] = set()
        self._queues: list[OrderedDict[object, Signal]] = [OrderedDict() for _ in Priority]
        self._was_full = False
        """Whether a caller has recently found no free place. If not, `leave` takes a fast path."""
        # When the width may next rise, and until when `limit` also suspends the reserve for renewals.
        self._grows_at = self._limited_until = -math.inf
        self._mutex = threading.RLock()  # a signal handler may use a lock

    def __len__(self) -> int:
        return len(self._inside)

    def __contains__(self, ticket: object) -> bool:
        return ticket in self._inside

    def enter(self, ticket: object, priority: Priority, signal: Signal | None = None) -> bool:
        """Return whether there was a free place. If not, queue for one, provided that there is a `signal`."""
        with self._mutex:
            if len(self._inside) < self._width or self._has_room(priority):
                self._inside.add(ticket)
                return True
            if not self._was_full:  # a short burst needs no more connections
                self._was_full = True
                self._grows_at = max(self._grows_at, clock() + _GROWTH_INTERVAL_S)
            if signal is not None:
                self._queues[priority][ticket] = signal
            return False

    def leave(self, ticket: object, *, has_succeeded: bool) -> None:
        """Give up a place or a queue position, and admit the next callers."""
        with self._mutex:
            if has_succeeded and self._was_full:  # otherwise no caller needs the time
                self.progress_at = clock()
            if ticket not in self._inside:
                for queue in self._queues:
                    queue.pop(ticket, None)
                return
            self._inside.remove(ticket)
            if self._was_full:
                self._admit(may_grow=has_succeeded)

    def narrow(self) -> None:
        """Start over after a node has failed, because the next node needs new connections."""
        self._width = min(self._width, WIDTH_MIN)

    def limit(self) -> None:
        """Share one connection for a while, because the server accepts no more."""
        self._width = 1
        self._grows_at = self._limited_until = clock() + LIMITED_S

    def _has_room(self, priority: int) -> bool:
        has_reserve = priority == Priority.RENEWAL and clock() >= self._limited_until
        return len(self._inside) < self._width + RENEWAL_RESERVE * has_reserve

    def _admit(self, *, may_grow: bool) -> None:
        """Widen the gate by one place if that is due, and give the free places to the queued callers."""
        if may_grow and self.progress_at >= self._grows_at:
            # Demand that ended long ago is no reason to grow.
            if self.progress_at < self._grows_at + _GROWTH_INTERVAL_S or any(self._queues):
                self._width = min(self._width + 1, self._width_max)
            self._grows_at = self.progress_at + _GROWTH_INTERVAL_S
            self._was_full = any(self._queues)
        for priority, queue in enumerate(self._queues):
            while queue and self._has_room(priority):
                ticket, signal = queue.popitem(last=False)
                self._inside.add(ticket)
                signal.set()
