"""Limits the total time that clients may use in one turn (event loop iteration).

I/O layer. `Connection` limits each client's work per turn, but that work can still take milliseconds, and
there may be 10,000 clients. Once they have used limits.CLIENTS_MS_PER_TURN in total, clients with expensive
work are deferred to later turns, in FIFO order. Clients with little work never check the budget, and are
served in every turn.
"""

from collections import deque
from collections.abc import Callable
from math import inf
from time import monotonic

from resplock import limits


class TurnBudget:
    """The time that clients with expensive work share in the current turn.

    Invariant: while any client is deferred, another turn is scheduled.
    """

    def __init__(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self._call_soon = call_soon
        self._is_scheduled = False
        self._deadline_s = 0.0  # 0: not checked yet in this turn
        self._waiting: deque[Callable[[], None]] = deque()

    def is_spent(self) -> bool:
        """Return whether expensive work must wait for a later turn. A turn's first call starts the timer."""
        now_s = monotonic()
        if not self._deadline_s:
            self._deadline_s = now_s + limits.CLIENTS_MS_PER_TURN / 1000
            self._schedule()
        return now_s >= self._deadline_s

    def defer(self, resume: Callable[[], None]) -> None:
        """Call `resume` in the next turn that has budget left for it."""
        self._waiting.append(resume)
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._call_soon(self._start_turn)

    def _start_turn(self) -> None:
        """Resume deferred clients, at least one, before the sockets are read again."""
        self._is_scheduled = False
        self._deadline_s = inf  # resumed clients must not see a spent budget
        deadline_s = monotonic() + limits.CLIENTS_MS_PER_TURN / 1000
        waiting, self._waiting = self._waiting, deque()
        try:
            while waiting:
                waiting.popleft()()
                if monotonic() >= deadline_s:
                    break
        finally:
            self._deadline_s = 0.0
            if waiting:
                # Clients that were not resumed stay ahead of those that have just deferred again.
                waiting.extend(self._waiting)
                self._waiting = waiting
                self._schedule()
