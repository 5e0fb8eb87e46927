"""The samples of LATENCY: when each event reached the latency threshold, and how long it took.

Pure. Each event keeps its latest samples, at most one per second, with that second's highest latency.
"""

from collections import deque
from typing import NamedTuple

from resplock import limits


class Sample(NamedTuple):
    """The highest latency in one second."""

    unix_s: int
    duration_ms: int


class LatencyEvent:
    """The samples of one event."""

    __slots__ = ("max_ms", "samples")

    def __init__(self) -> None:
        self.samples: deque[Sample] = deque(maxlen=limits.LATENCY_SAMPLES_MAX)
        """The samples, newest last. There is always at least one after the first call of `record`."""
        self.max_ms = 0
        """The highest latency ever, including samples that were dropped."""

    def record(self, unix_s: int, duration_ms: int) -> None:
        self.max_ms = max(self.max_ms, duration_ms)
        if self.samples and self.samples[-1].unix_s == unix_s:
            duration_ms = max(duration_ms, self.samples.pop().duration_ms)
        self.samples.append(Sample(unix_s, duration_ms))


class LatencyEvents:
    """All recorded events by name."""

    def __init__(self) -> None:
        self._events: dict[str, LatencyEvent] = {}

    def record(self, event: str, unix_s: int, duration_ms: int) -> None:
        """Record a latency sample. `event` must come from a small fixed set of names."""
        self._events.setdefault(event, LatencyEvent()).record(unix_s, duration_ms)

    def latest(self) -> list[tuple[str, LatencyEvent]]:
        """Return every recorded event."""
        return list(self._events.items())

    def history(self, event: str) -> list[Sample]:
        """Return the samples of an event, oldest first."""
        found = self._events.get(event)
        return list(found.samples) if found else []

    def reset(self, events: tuple[str, ...]) -> int:
        """Remove these events, or all events if none is named. Return the number removed."""
        names = [name for name in (events or tuple(self._events)) if name in self._events]
        for name in dict.fromkeys(names):
            del self._events[name]
        return len(dict.fromkeys(names))
