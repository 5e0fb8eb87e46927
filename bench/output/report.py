"""Print the result table of bench.compare: medians, and throughput ratios relative to Redis.

This module does no I/O other than printing.
"""

import statistics
from math import comb
from typing import NamedTuple, override

NOISE = 0.9
"""A single load point passes at this fraction of its bound. The geometric mean must reach the full bound."""
INTERVAL_ROUNDS_MIN = 6
"""With fewer rounds, even the whole range of the ratios is not a 95% confidence interval."""


class Point(NamedTuple):
    """A load point: the number of connections, and the number of lock cycles in flight on each."""

    connections: int
    pipeline: int = 1

    @property
    def unpipelined(self) -> Point:
        """The point with as many cycles in flight, each on a connection of its own."""
        return Point(self.connections * self.pipeline)

    @override
    def __str__(self) -> str:
        return f"{self.connections}" + (f"x{self.pipeline}" if self.pipeline > 1 else "")


class Run(NamedTuple):
    """The result of one lockbench run against one server."""

    server: str
    point: str
    cycles_per_s: float
    acquire_p50_ms: float
    acquire_p99_ms: float
    cpu_ms_per_1000: list[float]
    """User and system CPU time per 1,000 cycles, for each process. In a cluster, the leader is first."""


POINTS = [Point(1), Point(16), Point(64), Point(256), Point(16, 16)]
"""The default load points."""


class Report:
    """Prints the table incrementally, and collects the ratios that are below their bounds."""

    def __init__(self, bounds: dict[Point, float] | None) -> None:
        """`bounds` is None if no bounds are defined for this run."""
        self.bounds = bounds or {}
        self.medians: dict[Point, float] = {}
        self.missed: list[str] = []
        print(
            f"{'connections':>11}  {'server':8} {'cycles/s':>9} {'acquire p50':>12} {'p99':>9}"
            f" {'CPU, ms/1000':>15}  {'ratio':>5} {'min..max':>11}"
        )

    def add(self, point: Point, runs: list[Run]) -> None:
        """Print the rows of one load point."""
        by_server: dict[str, list[Run]] = {}
        for run in runs:
            by_server.setdefault(run.server, []).append(run)
        ours, theirs = by_server.pop("resplock", []), by_server.pop("redis", [])
        if theirs:
            print(format_medians(point, theirs), flush=True)
        for peer in by_server.values():
            print(format_medians(point, peer) + spread(peer, theirs), flush=True)
        if not ours:
            return
        line = format_medians(point, ours) + spread(ours, theirs)
        if theirs:
            self.medians[point] = statistics.median(ratios_of(ours, theirs))
            if point in self.bounds:
                self._check(f"at point {point}", [point], NOISE)
        print(line.rstrip(), flush=True)
        for name, peer in by_server.items():
            print(f"{f'resplock / {name}':>70}{spread(ours, peer)}", flush=True)

    def finish(self) -> None:
        """Print the geometric mean, if every load point with a bound was measured, and the footnotes."""
        points = list(self.bounds)
        if points and set(points) <= set(self.medians):
            mean = geometric_mean(self.medians, points)
            what = "geometric mean of the ratios"
            print(f"{what:>70}  {mean:5.2f}")
            self._check("of all points", points, 1.0)
        if self.medians:
            print(
                "\nEach ratio is the median of its pairs. CPU time is listed by node, leader first."
            )

    def _check(self, where: str, points: list[Point], noise: float) -> None:
        ratio, least = (geometric_mean(table, points) for table in (self.medians, self.bounds))
        if ratio < least * noise:
            self.missed.append(f"ratio {where}: {ratio:.2f}, at least {least * noise:.2f}")


def ratios_of(ours: list[Run], theirs: list[Run]) -> list[float]:
    """Return the throughput ratio of each pair of runs."""
    return [a.cycles_per_s / b.cycles_per_s for a, b in zip(ours, theirs, strict=True)]


def confidence_interval(ratios: list[float]) -> tuple[float, float]:
    """Return the narrowest sign-test interval that contains the true median with at least 95% confidence.

    With fewer than INTERVAL_ROUNDS_MIN ratios, return their full range.
    """
    ordered, count, outside = sorted(ratios), len(ratios), 0.0
    for left_out in range(count // 2):
        outside += 2 * comb(count, left_out) / 2**count
        if outside > 0.05:
            return ordered[max(left_out - 1, 0)], ordered[min(count - left_out, count - 1)]
    return ordered[0], ordered[-1]


def spread(ours: list[Run], theirs: list[Run]) -> str:
    """Format the median, minimum and maximum of the ratios. Return "" if `theirs` is empty."""
    if not theirs:
        return ""
    ratios = ratios_of(ours, theirs)
    return f"  {statistics.median(ratios):5.2f} {min(ratios):5.2f}..{max(ratios):4.2f}"


def geometric_mean(table: dict[Point, float], points: list[Point]) -> float:
    """Return the geometric mean of the table's values at `points`."""
    return statistics.geometric_mean(table[point] for point in points)


def format_medians(point: Point, runs: list[Run]) -> str:
    """Format one server's median results at one load point."""
    cpu = [
        statistics.median(process)
        for process in zip(*(run.cpu_ms_per_1000 for run in runs), strict=True)
    ]
    return (
        f"{point!s:>11}  {runs[0].server:8}"
        f" {statistics.median(run.cycles_per_s for run in runs):9,.0f}"
        f" {statistics.median(run.acquire_p50_ms for run in runs):9.2f} ms"
        f" {statistics.median(run.acquire_p99_ms for run in runs):6.2f} ms"
        f" {'/'.join(f'{each:.1f}' for each in cpu):>15}"
    )
