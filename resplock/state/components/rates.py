"""Acquisitions and releases per second, over the last few seconds of the replicated clock.

Pure and derived: the samples are not stored in snapshots, and start empty after a restore.
"""

from collections import deque
from typing import final

from resplock.state.components.totals import Totals

_SAMPLE_INTERVAL_MS = 1_000
_SAMPLES = 6


@final
class Rates:
    """A sliding window of samples of `Totals`, at most one per second."""

    __slots__ = ("_next_ms", "_samples", "_totals")

    def __init__(self, totals: Totals) -> None:
        self._totals = totals
        self._samples: deque[tuple[int, int, int]] = deque(maxlen=_SAMPLES)
        """(timestamp, acquisitions, releases), oldest first."""
        self._next_ms = 0

    def sample(self, timestamp_ms: int) -> None:
        """Take a sample if the sampling interval has elapsed. Called once per entry."""
        if timestamp_ms < self._next_ms:
            return
        self._next_ms = timestamp_ms + _SAMPLE_INTERVAL_MS
        self._samples.append((timestamp_ms, self._totals.acquisitions, self._totals.releases))

    def per_second(self, timestamp_ms: int) -> tuple[int, int]:
        """Return (acquisitions, releases) per second up to `timestamp_ms`, rounded down."""
        if not self._samples:
            return 0, 0
        since_ms, acquisitions, releases = self._samples[0]
        # A shorter interval would exaggerate the rate, or divide by zero.
        elapsed_ms = max(timestamp_ms - since_ms, 1_000)
        totals = self._totals
        return (
            (totals.acquisitions - acquisitions) * 1000 // elapsed_ms,
            (totals.releases - releases) * 1000 // elapsed_ms,
        )
