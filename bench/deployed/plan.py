"""What bench.deployed measures: the rows, the load points, and the length of the runs. No I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from bench.clients.lockbench import OFFICIAL_CLIENTS, REDIS_PY, random_arrivals
from bench.compare import ALL_NODES, LEADER, ONE_FOLLOWER
from bench.output import dataset
from bench.output.dataset import ARRIVALS, CONNECTIONS, LIBRARIES
from bench.output.report import INTERVAL_ROUNDS_MIN, Point

OURS = dataset.COMPILED_CLUSTER
SYNC_DELAY_MS = 2
"""About what a sync takes on a cloud volume."""
POINTS = (*map(Point, (1, 16, 64, 256, 1000)), Point(16, 16))
README_POINTS = (Point(1), Point(256))
SLOW_CONNECTIONS_MAX = 256
MANY_CONNECTIONS = 1000
"""From here on, a cycle takes so long that runs must be longer, and there are fewer of them."""
MANY_CONNECTIONS_REMARK = (
    f"From {MANY_CONNECTIONS:,} connections on, there are at most {INTERVAL_ROUNDS_MIN} runs, which are 50% "
    "longer per 1,000 connections."
)
ETCD_REMARK = "The runs of etcd are twice as long, because its cycles are slower."
ARRIVALS_PER_S = 500
ARRIVALS_POINT = Point(64)
"""So many connections that an arrival finds an idle one."""
GOROUTINES = (Point(1), Point(64))


class Setup(NamedTuple):
    """One row of the results: a system, and how its clients use it."""

    label: str
    system: str
    targets: slice
    scripts: tuple[str, ...] = ()
    """See `Lockbench.command`."""


class Workload(NamedTuple):
    """The rows and columns of one set of tables."""

    name: str
    setups: list[Setup]
    points: list[Point]
    omitted: list[tuple[str, str]]
    """See `Dataset.omitted`."""


# The runs take turns in this order, so the main pair is adjacent: clients on the leader, and RedisRaft.
SETUPS = (
    Setup(dataset.REDIS, dataset.REDIS, ALL_NODES, REDIS_PY),
    Setup(OURS, OURS, ALL_NODES, OFFICIAL_CLIENTS),
    Setup(dataset.FOLLOWER_ONLY, OURS, ONE_FOLLOWER, OFFICIAL_CLIENTS),
    Setup(dataset.LEADER_ONLY, OURS, LEADER, OFFICIAL_CLIENTS),
    Setup(dataset.REDISRAFT, dataset.REDISRAFT, LEADER, REDIS_PY),
    Setup(dataset.ETCD, dataset.ETCD, ALL_NODES),
)
LIBRARY_SETUPS = (
    Setup(dataset.GO_SDK, OURS, ALL_NODES),
    Setup(dataset.REDSYNC, dataset.REDISRAFT, LEADER),
)


def is_resplock(system: str) -> bool:
    """Return whether a system is this checkout or another one."""
    return system == OURS or system.startswith(dataset.CHECKOUT_PREFIX)


def on_leader(system: str) -> Setup:
    """Return the setup of a checkout with clients on its leader."""
    label = dataset.LEADER_ONLY if system == OURS else system
    return Setup(label, system, LEADER, OFFICIAL_CLIENTS)


def side_by_side(checkouts: Sequence[str]) -> list[Setup]:
    """Return the setups that compare this checkout with others and with RedisRaft, all on the leader."""
    redisraft = [setup for setup in SETUPS if setup.system == dataset.REDISRAFT]
    return [*map(on_leader, (*checkouts, OURS)), *redisraft]


def workloads(
    chosen_points: list[Point] | None, is_slow: bool, checkouts: Sequence[str] = ()
) -> list[Workload]:
    """Return the workloads of one disk.

    chosen_points: the load points for all systems. By default, etcd runs only at those of the README, as
        does Redis with slow syncs, which saves minutes.
    checkouts: the labels of other checkouts. With any, the only workload is their comparison.
    """
    points = [
        point
        for point in dict.fromkeys(chosen_points or POINTS)
        if not is_slow or (point.pipeline == 1 and point.connections <= SLOW_CONNECTIONS_MAX)
    ]
    if checkouts:
        return [Workload(CONNECTIONS, side_by_side(checkouts), points, [])]
    omitted = [
        (system, str(point))
        for system in ((dataset.REDIS, dataset.ETCD) if is_slow else (dataset.ETCD,))
        for point in points
        if not chosen_points and point not in README_POINTS
    ]
    arriving = [
        setup._replace(scripts=random_arrivals(setup.scripts, ARRIVALS_PER_S))
        for setup in SETUPS
        if setup.system in (OURS, dataset.REDISRAFT)
    ]
    return [
        Workload(CONNECTIONS, list(SETUPS), points, omitted),
        Workload(ARRIVALS, arriving, [ARRIVALS_POINT], []),
        Workload(LIBRARIES, list(LIBRARY_SETUPS), list(GOROUTINES), []),
    ]


def rounds_at(point: Point, rounds: int) -> int:
    """Return the number of runs at a load point."""
    is_many = point.unpipelined.connections >= MANY_CONNECTIONS
    return min(rounds, INTERVAL_ROUNDS_MIN) if is_many else rounds


def stretch_at(setup: Setup, point: Point) -> float:
    """Return the factor by which a run is longer than --seconds and --warmup."""
    cycles_in_flight = point.unpipelined.connections
    stretch = 1 + cycles_in_flight / 2000 if cycles_in_flight >= MANY_CONNECTIONS else 1
    return stretch * 2 if setup.system == dataset.ETCD else stretch


def remark_on(workload: Workload) -> str:
    """Describe the exceptions that `rounds_at` and `stretch_at` make in a workload."""
    has_many = any(each.unpipelined.connections >= MANY_CONNECTIONS for each in workload.points)
    has_etcd = any(setup.system == dataset.ETCD for setup in workload.setups)
    return " ".join([MANY_CONNECTIONS_REMARK] * has_many + [ETCD_REMARK] * has_etcd)
