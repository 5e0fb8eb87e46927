"""Samples of the cluster's counters, and the rates between them.

Pure. Invariant: at most SAMPLES_MAX samples are kept.
"""

from collections import deque
from collections.abc import Mapping
from itertools import dropwhile

import msgspec

SAMPLES_MAX = 450
"""15 minutes of history, at one sample every 2 s."""

RATES = ("acquisitions", "refusals", "releases", "expired", "broken")
"""The LOCK.STATS totals that are shown as rates."""


class Sample(msgspec.Struct):
    """The cluster's metrics at one point in time. Unknown values are omitted."""

    at_ms: int
    rates: dict[str, float]
    """The increase per second of each total in `RATES`."""
    commands: dict[str, int]
    """The client commands per second on each node."""
    lags: dict[str, int]
    """How many log entries each follower is behind."""
    waiters: int | None = None


class Samples:
    """A ring buffer of the latest samples."""

    def __init__(self) -> None:
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        self._totals: Mapping[str, int] = {}
        self._totals_at_ms = 0

    def add(self, sample: Sample, totals: Mapping[str, int]) -> None:
        """Store a sample, and compute its rates from the previous totals. totals: empty if unknown."""
        elapsed_s = (sample.at_ms - self._totals_at_ms) / 1000
        if totals and self._totals and elapsed_s > 0:
            sample.rates = {
                name: round(max(totals[name] - self._totals[name], 0) / elapsed_s, 1)
                for name in RATES
            }
        if totals:
            self._totals, self._totals_at_ms = totals, sample.at_ms
        self._samples.append(sample)

    def after(self, at_ms: int) -> list[Sample]:
        """Return the samples taken after `at_ms`."""
        return list(dropwhile(lambda sample: sample.at_ms <= at_ms, self._samples))
