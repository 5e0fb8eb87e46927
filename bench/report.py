"""Print the result table of bench.compare: medians, and throughput ratios relative to Redis.

This module does no I/O other than printing.
"""

from __future__ import annotations

import statistics
from typing import NamedTuple

NOISE = 0.9
"""A single load point passes at this fraction of its bound. The geometric mean must reach the full bound."""


class Point(NamedTuple):
    """A load point: the number of connections, and the number of lock cycles in flight on each."""

    connections: int
    pipeline: int = 1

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


class Bounds(NamedTuple):
    """The minimum throughput ratios to Redis for `--check`, and reference ratios of other servers."""

    minimum: dict[Point, float]
    others: dict[str, dict[Point, float]]
    """Ratios of other servers, measured earlier with the same load on a similar machine."""


def _per_point(*values: float) -> dict[Point, float]:
    points = (Point(1), Point(16), Point(64), Point(256), Point(16, 16))
    return dict(zip(points, values, strict=False))


BOUNDS = {
    1: Bounds(_per_point(0.6, 0.75, 0.75, 0.75, 0.7), {}),
    3: Bounds(
        _per_point(0.40, 0.38, 0.42, 0.58, 0.45),
        {
            "RedisRaft": _per_point(0.56, 0.64, 0.56, 0.65, 0.09),
            "etcd": _per_point(0.26, 0.20, 0.14, 0.15),
            "ZooKeeper": _per_point(0.37, 0.29, 0.29, 0.28),
        },
    ),
}
"""The bounds for each cluster size."""


class Report:
    """Prints the table incrementally, and collects the ratios that are below their bounds."""

    def __init__(self, bounds: Bounds | None) -> None:
        """`bounds` is None if no bounds are defined for this run."""
        self.bounds = bounds or Bounds({}, {})
        self.medians: dict[Point, float] = {}
        self.missed: list[str] = []
        header = (
            f"{'connections':>11}  {'server':8} {'cycles/s':>9} {'acquire p50':>12} {'p99':>9}"
            f" {'CPU, ms/1000':>15}  {'ratio':>5} {'min..max':>11}"
        )
        print(header + "".join(f"  {other}" for other in self.bounds.others))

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
            if point in self.bounds.minimum:
                line += self._others([point])
                self._check(f"at point {point}", [point], NOISE)
        print(line.rstrip(), flush=True)
        for name, peer in by_server.items():
            print(f"{f'resplock / {name}':>70}{spread(ours, peer)}", flush=True)

    def finish(self) -> None:
        """Print the geometric mean, if every load point with a bound was measured, and the footnotes."""
        points = list(self.bounds.minimum)
        if points and set(points) <= set(self.medians):
            mean = geometric_mean(self.medians, points)
            what = "geometric mean of the ratios"
            print(f"{what:>70}  {mean:5.2f} {'':11}{self._others(points)}".rstrip())
            self._check("of all points", points, 1.0)
        if self.medians:
            print("\nEach ratio is the median of its pairs.")
        if self.bounds.others:
            print(
                f"{', '.join(self.bounds.others)}: three-node ratios measured on a similar "
                "machine, not in this run. CPU: leader/follower/follower."
            )

    def _others(self, points: list[Point]) -> str:
        """Format the reference columns of other servers, as the geometric mean over `points`."""
        return "".join(
            f"  {geometric_mean(table, points):{len(other)}.2f}"
            if set(points) <= set(table)
            else f"  {'':{len(other)}}"
            for other, table in self.bounds.others.items()
        )

    def _check(self, where: str, points: list[Point], noise: float) -> None:
        ratio, least = (
            geometric_mean(table, points) for table in (self.medians, self.bounds.minimum)
        )
        if ratio < least * noise:
            self.missed.append(f"ratio {where}: {ratio:.2f}, at least {least * noise:.2f}")


def ratios_of(ours: list[Run], theirs: list[Run]) -> list[float]:
    """Return the throughput ratio of each pair of runs."""
    return [a.cycles_per_s / b.cycles_per_s for a, b in zip(ours, theirs, strict=True)]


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
