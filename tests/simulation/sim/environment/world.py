"""Virtual time: an event queue, independent random streams, and the trace of a run.

Times are integer microseconds. Simultaneous events run in the order in which they were scheduled.
"""

import hashlib
import random
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any

MS = 1_000
S = 1_000_000
EVENTS_MAX = 2_000_000
"""Ten times the event count of the busiest seed. Exceeding it indicates a livelock."""


class Violation(BaseException):
    """A rule was violated. This is a BaseException so that the code under test cannot swallow it."""


class Trace:
    """A running hash of a run's events. `log`, if given, receives the readable lines."""

    def __init__(self, log: Callable[[str], None] | None = None) -> None:
        self.log = log
        self._hash = hashlib.blake2b(digest_size=16)
        self.update = self._hash.update

    def digest(self) -> str:
        """Return a digest that is equal for identical runs."""
        return self._hash.hexdigest()


class World:
    """The virtual clock, event queue, randomness and trace of one run."""

    def __init__(self, seed: int, log: Callable[[str], None] | None = None) -> None:
        self.seed = seed
        self.now = 0
        self.trace = Trace(log)
        self._heap: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._serial = 0

    def rng(self, stream: str) -> random.Random:
        """Return an independent random stream, so that draws for one concern do not affect the others."""
        return random.Random(f"{self.seed}/{stream}")

    def after(self, delay_us: int, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule `action` to run after `delay_us`."""
        self._serial += 1
        if self._serial > EVENTS_MAX:
            raise Violation("too many events: probably a livelock")
        heappush(self._heap, (self.now + delay_us, self._serial, action, arguments))

    def run(self, until_us: int) -> None:
        """Run all events up to `until_us`, and advance the clock to that time."""
        heap = self._heap
        while heap and heap[0][0] <= until_us:
            self.now, _, action, arguments = heappop(heap)
            action(*arguments)
        self.now = until_us

    def note(self, who: str, what: str) -> None:
        """Add a readable line to the trace. Use this for rare events; messages are only hashed."""
        line = f"{self.now / S:11.6f} {who:<4} {what}"
        self.trace.update(line.encode())
        if self.trace.log is not None:
            self.trace.log(line)


def exponential_delay(rng: random.Random, mean_us: int) -> int:
    """Return an exponentially distributed delay with mean `mean_us`, of at least 1 microsecond."""
    return max(int(rng.expovariate(1.0) * mean_us), 1)
