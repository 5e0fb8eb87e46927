"""Compare resplock, Redis, RedisRaft and etcd in the configuration of docs/production.md.

`make bench-deployed` runs this benchmark. It needs OpenSSL's headers, and a RedisRaft build with TLS.

All connections use TLS, also those between nodes, and clients log in as a user who is limited to a key
prefix. Connections are opened before the measurement starts. Every system is aged first, and resplock
again whenever its cached replies are about to expire, so that the results are those of the steady state.

    resplock    the commands of the official clients: on all nodes, on the leader, and on one follower
    Redis       the commands of redis-py's lock
    RedisRaft   the same, on the leader: followers redirect clients, except in an experimental mode
    etcd        a transaction and a delete, spread over all nodes

RedisRaft and etcd are measured only if their paths are given. If a system fails at a load point, as etcd
does when its requests time out, the tables say so.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from bench import figures, publish
from bench.clients.lockbench import OFFICIAL_CLIENTS, REDIS_PY, parse_points
from bench.compare import ALL_NODES, LEADER, ONE_FOLLOWER, SETTLE_S, RunningLoad, schedule
from bench.output import dataset
from bench.output.dataset import Dataset
from bench.output.report import Point, Run
from bench.output.terminal import bar, progress
from bench.systems.security import Security
from bench.systems.servers import SPARE_FILES, BenchError, benchmark, data_parent, raise_file_limit
from resplock import limits


class Setup(NamedTuple):
    """One row of the results: a system, and how its clients use it."""

    label: str
    system: str
    targets: slice
    scripts: tuple[str, ...]
    """See `Lockbench.command`."""


OURS = dataset.COMPILED_CLUSTER
SETUPS = (
    Setup(dataset.REDIS, dataset.REDIS, ALL_NODES, REDIS_PY),
    Setup(OURS, OURS, ALL_NODES, OFFICIAL_CLIENTS),
    Setup(dataset.LEADER_ONLY, OURS, LEADER, OFFICIAL_CLIENTS),
    Setup(dataset.FOLLOWER_ONLY, OURS, ONE_FOLLOWER, OFFICIAL_CLIENTS),
    Setup(dataset.REDISRAFT, dataset.REDISRAFT, LEADER, REDIS_PY),
    Setup(dataset.ETCD, dataset.ETCD, ALL_NODES, ()),
)
AGING_POINT = Point(32, 32)
AGING_RUN_S = 5
AGING_CYCLES = limits.REQUESTS_MAX * 11 // 10
"""More than the reply cache holds, so that every measured acquire evicts a reply."""
RECENT_S = limits.REPLY_CACHE_TTL_MS / 1000 - 120
"""How long a cycle's cached reply counts. The margin is for opening the connections of the next run."""
OTHERS_AGING_S_MAX = 60


class Aging:
    """Runs load on a system until it has completed AGING_CYCLES cycles within the last RECENT_S."""

    def __init__(
        self, run: Callable[[Setup], float], clock: Callable[[], float] = time.monotonic
    ) -> None:
        """run: runs some load, and returns the number of cycles."""
        self._run, self._clock = run, clock
        self._runs: dict[str, list[tuple[float, float]]] = defaultdict(list)
        """The start time and the cycles of each system's runs."""

    def top_up(self, setup: Setup) -> None:
        """Replace the cycles that are no longer recent. Another system may stop after OTHERS_AGING_S_MAX."""
        label, start = setup.system, self._clock()
        while (cycles := self._recent_cycles(label)) < AGING_CYCLES:
            now = self._clock()
            if label != OURS and now - start >= OTHERS_AGING_S_MAX:
                return
            if now - start >= RECENT_S:
                raise BenchError("its cached replies expire before the cache is full")
            progress(f"aging {label}: {bar(cycles, AGING_CYCLES)}")
            self._runs[label].append((now, self._run(setup)))

    def _recent_cycles(self, label: str) -> float:
        since = self._clock() - RECENT_S
        return sum(cycles for start, cycles in self._runs[label] if start > since)


def measure_survivors(
    run: Callable[[Setup, Point], Run], setups: Sequence[Setup], points: list[Point], rounds: int
) -> list[Run]:
    """Return the runs of each setup at the load points where it completes every round. Report the others."""
    runs: list[Run] = []
    failed: set[tuple[str, str]] = set()
    for setup, point in schedule(setups, points, rounds):
        if (setup.label, str(point)) in failed:
            continue
        try:
            runs.append(run(setup, point))
        except BenchError as error:
            print(f"{setup.label}: failed with {point} connections: {error}", flush=True)
            failed.add((setup.label, str(point)))
    return [each for each in runs if (each.server, each.point) not in failed]


def measure(options: argparse.Namespace) -> Dataset:
    """Measure every available system at every load point."""
    results = figures.empty_results(options)
    results.machine = figures.describe_machine()
    security = Security(data_parent() / "certs")
    labels = list(dict.fromkeys(setup.system for setup in SETUPS))
    systems = figures.find_systems(options, results, labels, security)
    setups = [setup for setup in SETUPS if setup.system in systems]
    results.versions = {setup.label: results.versions[setup.system] for setup in setups}

    def start_load(setup: Setup, point: Point, durations: argparse.Namespace) -> RunningLoad:
        server, generator, _ = systems[setup.system]
        return RunningLoad(
            generator, durations, server, point, setup.scripts, targets=setup.targets
        )

    def run_aging(setup: Setup) -> float:
        durations = argparse.Namespace(seconds=AGING_RUN_S, warmup=0)
        with start_load(setup, AGING_POINT, durations) as load:
            return load.result().cycles_per_s * AGING_RUN_S

    aging = Aging(run_aging)

    def run(setup: Setup, point: Point) -> Run:
        if setup.system == OURS:
            aging.top_up(setup)
        with start_load(setup, point, options) as load:
            result = load.result(SETTLE_S if setup.system == OURS else 0.0)
        # A ratio to a system that has all but stopped would be meaningless.
        if result.cycles_per_s * options.seconds < point.connections:
            raise BenchError("it completed fewer cycles than there are connections")
        return result._replace(server=setup.label)

    with ExitStack() as stack:
        for system in systems.values():
            stack.enter_context(system.server)
        for setup in setups:
            if setup.system != OURS:
                aging.top_up(setup)
        results.runs = measure_survivors(run, setups, options.points, options.rounds)
    return results


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.deployed", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    figures.add_peer_options(parser)
    parser.add_argument("--rounds", type=int, default=10, help="runs per load point (default: 10)")
    parser.add_argument(
        "--seconds", type=float, default=2, help="duration of each run (default: 2)"
    )
    parser.add_argument(
        "--warmup", type=float, default=0.5, help="warm-up seconds per run (default: 0.5)"
    )
    parser.add_argument(
        "--points",
        type=parse_points,
        default="64,256,1000,4000,16x16",
        metavar="LIST",
        help="a list of CONNECTIONS or CONNECTIONSxPIPELINE (default: %(default)s)",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write every run to FILE")
    parser.add_argument("--publish", action="store_true", help="update the docs with the results")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds <= 0 or options.warmup < 0:
        parser.error("--rounds and --seconds must be positive, and --warmup at least 0")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    raise_file_limit(max(point.connections for point in options.points) + SPARE_FILES, "--points")
    results = measure(options)
    if options.json:
        results.save(options.json)
    print(f"{'; '.join(results.versions.values())}; {results.machine}")
    print(f"Medians of {results.rounds} runs of {results.seconds:g} s\n")
    print(publish.workload_tables(results))
    # Only the other systems may fail under load.
    labels = [setup.label for setup in SETUPS if setup.system == OURS]
    if not all(results.runs_of(label, str(point)) for label in labels for point in options.points):
        return 1
    if options.publish:
        results.save(publish.DEPLOYED_DATA)
        publish.publish()
    return 0


if __name__ == "__main__":
    sys.exit(main())
