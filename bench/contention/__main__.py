"""The entry point of `python -m bench.contention`. See the package's docstring."""

import argparse
import statistics
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any, NamedTuple

from bench import contention
from bench.contention import drivers
from bench.contention.metrics import Metrics, metrics_of
from bench.figures import NODES, existing_file
from bench.output.tables import table
from bench.output.terminal import progress
from bench.systems.cluster import Cluster, RaftCluster
from bench.systems.etcd import EtcdCluster
from bench.systems.security import Security
from bench.systems.servers import BenchError, Redis, Server, benchmark, data_parent, report_header

HEADER = [
    "Lock",
    "Waiters",
    "Grants/s",
    "Handoffs/s",
    "Wait p99, ms",
    "Longest wait, ms",
    "Fairness",
]
FORMATS = (",.0f", ",.0f", ",.1f", ",.0f", ".2f")
"""The format of each field of `Metrics`."""


class Contender(NamedTuple):
    """A lock client and its server."""

    name: str
    server: Server | RaftCluster[Any]
    command: list[str]


def find_contenders(options: argparse.Namespace) -> Iterator[Contender]:
    """Yield the contenders whose drivers can be built, and report the others as skipped."""
    parent = data_parent()
    redis = Redis(parent)
    known: list[tuple[str, Server | RaftCluster[Any], Callable[[], list[str]]]] = [
        ("resplock", Cluster(parent, NODES), partial(drivers.go, "resplock")),
        ("redis-py", redis, drivers.redis_py),
        ("Redisson", redis, drivers.redisson),
    ]
    if options.etcd:
        cluster = EtcdCluster(parent, NODES, options.etcd.absolute())
        known.insert(1, ("etcd", cluster, partial(drivers.go, "etcd")))
    for name, server, build in known:
        try:
            yield Contender(name, server, build())
        except BenchError as error:
            print(f"{name}: skipped: {error}", flush=True)


def measure(
    contenders: list[Contender], waiters: int, options: argparse.Namespace
) -> Iterator[list[str]]:
    """Let the contenders take turns, and yield a row of medians for each."""
    runs: dict[str, list[Metrics]] = {each.name: [] for each in contenders}
    for number in range(options.rounds):
        for name, server, command in contenders if number % 2 == 0 else reversed(contenders):
            progress(f"{waiters} waiters, round {number + 1} of {options.rounds}: {name}")
            grants = drivers.run(
                command, server.processes(), waiters, options.warmup + options.seconds
            )
            runs[name].append(metrics_of(grants, waiters, options.warmup, options.seconds))
    progress("")
    for name, found in runs.items():
        medians = map(statistics.median, zip(*found, strict=True))
        yield [name, str(waiters), *map(format, medians, FORMATS)]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.contention", description=contention.__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--etcd", type=existing_file, metavar="FILE", help="the etcd binary")
    parser.add_argument(
        "--waiters", type=int, nargs="+", default=[2, 16, 256], help="(default: 2 16 256)"
    )
    parser.add_argument("--rounds", type=int, default=3, help="runs per row (default: 3)")
    parser.add_argument(
        "--seconds", type=float, default=4, help="duration of each run (default: 4)"
    )
    parser.add_argument(
        "--warmup", type=float, default=4, help="warm-up seconds per run (default: 4)"
    )
    options = parser.parse_args()
    if min(options.rounds, options.seconds, *options.waiters) <= 0 or options.warmup < 0:
        parser.error("--rounds, --seconds and --waiters must be positive, and --warmup at least 0")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    contenders = list(find_contenders(options))
    servers = list(dict.fromkeys(each.server for each in contenders))
    security = Security(data_parent() / "certs")
    with ExitStack() as stack:
        for server in servers:
            stack.enter_context(server.secured(security))
        print(report_header(data_parent(), *(server.version() for server in servers)))
        print(f"Medians of {options.rounds} runs of {options.seconds:g} s\n", flush=True)
        print(
            table(
                HEADER,
                [row for each in options.waiters for row in measure(contenders, each, options)],
            )
        )
    return 0


if __name__ == "__main__":
    sys.exit(main())
