"""The results of an endurance run, and their bounds."""

import statistics
from collections.abc import Callable
from pathlib import Path
from typing import Self

import msgspec

from bench.output.results import Measurement

PARTS = 5
"""A run is divided into this many parts. The first one is the warm-up."""
DRIFT_PERCENT_MAX = 10


class Sample(msgspec.Struct, kw_only=True):
    """The measurements of one interval. All intervals have the same number of cycles."""

    cycles_per_s: float
    acquire_p99_ms: float
    cpu_us: float
    """The CPU time of all nodes per cycle."""
    generator_cpu_us: float
    """The same for the load generator. Its work is constant, so this follows the machine's speed."""
    memory_mb: float
    """The highest resident memory of a node."""
    disk_mb: float
    """The size of the largest data directory."""


class Timeline(msgspec.Struct, kw_only=True):
    """Everything that one run measured."""

    date: str
    machine: str
    version: str
    cycles: int
    elections: int = 0
    errors: int = 0
    lost_locks: int = 0
    samples: list[Sample] = []

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read a file that `save` wrote. Raises OSError or msgspec.DecodeError."""
        return msgspec.json.decode(path.read_bytes(), type=cls)

    def save(self, path: Path) -> None:
        """Write the results as JSON."""
        path.write_bytes(msgspec.json.format(msgspec.json.encode(self), indent=1) + b"\n")

    def median(self, value: Callable[[Sample], float]) -> float:
        """Return the median of a value after the warm-up."""
        return statistics.median(map(value, self.samples[len(self.samples) // PARTS :]))

    def drift_percent(self, value: Callable[[Sample], float]) -> float:
        """Return how far the median of any later part is from that of the first part after the warm-up."""
        size = len(self.samples) // PARTS
        first, *later = (
            statistics.median(map(value, self.samples[part * size : (part + 1) * size]))
            for part in range(1, PARTS)
        )
        return max(abs(median / first - 1) for median in later) * 100

    def measurements(self) -> list[Measurement]:
        """Return the run's summary, with the bounds that it must meet."""
        return [
            Measurement("Cycles per second", self.median(lambda each: each.cycles_per_s), ""),
            Measurement(
                "Acquire latency, p99", self.median(lambda each: each.acquire_p99_ms), "ms"
            ),
            Measurement("CPU time per cycle", self.median(lambda each: each.cpu_us), "µs"),
            Measurement("Peak memory", max(each.memory_mb for each in self.samples), "MB"),
            Measurement("Peak disk use", max(each.disk_mb for each in self.samples), "MB"),
            Measurement("Drift of CPU time", self.drift_percent(lambda each: each.cpu_us), "%"),
            Measurement(
                "Drift of CPU time, relative to the load generator",
                self.drift_percent(lambda each: each.cpu_us / each.generator_cpu_us),
                "%",
                at_most=DRIFT_PERCENT_MAX,
            ),
            Measurement(
                "Drift of memory",
                self.drift_percent(lambda each: each.memory_mb),
                "%",
                at_most=DRIFT_PERCENT_MAX,
            ),
            Measurement("Elections", self.elections, "", at_most=0),
            Measurement("Errors", self.errors, "", at_most=0),
            Measurement("Lost locks", self.lost_locks, "", at_most=0),
        ]
