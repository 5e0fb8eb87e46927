"""Compare resplock, Redis, RedisRaft and etcd in the configuration of docs/production.md.

`make bench-deployed` runs this benchmark. It needs OpenSSL's headers, and a RedisRaft build with TLS.

All connections use TLS, also those between nodes, and clients log in as a user who is limited to a key
prefix. Connections are opened before the measurement starts.

    resplock    the commands of the official clients, spread over all nodes
    Redis       the commands of redis-py's lock
    RedisRaft   the same, on the leader: followers redirect clients, except in an experimental mode
    etcd        a transaction and a delete, spread over all nodes

RedisRaft and etcd are measured only if their paths are given. If a system fails at a load point, as etcd
does when its requests time out, the tables say so.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from bench import figures, publish
from bench.clients.lockbench import OFFICIAL_CLIENTS, REDIS_PY, parse_points
from bench.compare import SETTLE_S, Measured, RunningLoad, take_turns
from bench.output import dataset
from bench.output.dataset import Dataset
from bench.output.report import Point, Run
from bench.systems.security import Security
from bench.systems.servers import SPARE_FILES, BenchError, benchmark, data_parent, raise_file_limit

WORKLOADS: dict[str, tuple[str, ...]] = {
    dataset.REDIS: REDIS_PY,
    dataset.COMPILED_CLUSTER: OFFICIAL_CLIENTS,
    dataset.REDISRAFT: REDIS_PY,
    dataset.ETCD: (),
}
"""The `scripts` argument of each system's load generator."""


def measure_survivors(
    run: Callable[[Measured, Point], Run], servers: Sequence[Measured], point: Point, rounds: int
) -> list[Run]:
    """Return the runs of the servers that complete every round at a load point, and report the others."""
    runs: list[Run] = []
    failed: set[str] = set()
    for server in take_turns(servers, point, rounds):
        if server.label in failed:
            continue
        try:
            runs.append(run(server, point))
        except BenchError as error:
            print(f"{server.label}: failed with {point} connections: {error}", flush=True)
            failed.add(server.label)
    return [each for each in runs if each.server not in failed]


def measure(options: argparse.Namespace) -> Dataset:
    """Measure every available system at every load point."""
    results = figures.empty_results(options)
    results.machine = figures.describe_machine()
    security = Security(data_parent() / "certs")
    systems = figures.find_systems(options, results, list(WORKLOADS), security)

    def run(server: Measured, point: Point) -> Run:
        label = server.label
        generator, is_spread = systems[label].generator, label != dataset.REDISRAFT
        with RunningLoad(
            generator, options, server, point, WORKLOADS[label], is_spread=is_spread
        ) as load:
            return load.result(SETTLE_S if label == dataset.COMPILED_CLUSTER else 0.0)

    servers = [system.server for system in systems.values()]
    with ExitStack() as stack:
        for server in servers:
            stack.enter_context(server)
        for point in options.points:
            results.runs += measure_survivors(run, servers, point, options.rounds)
    return results


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.deployed", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    figures.add_peer_options(parser)
    parser.add_argument("--rounds", type=int, default=5, help="runs per load point (default: 5)")
    parser.add_argument(
        "--seconds", type=float, default=3, help="duration of each run (default: 3)"
    )
    parser.add_argument(
        "--warmup", type=float, default=1, help="warm-up seconds per run (default: 1)"
    )
    parser.add_argument(
        "--points",
        type=parse_points,
        default="64,256,1000,4000",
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
    ours = (results.runs_of(dataset.COMPILED_CLUSTER, str(point)) for point in options.points)
    if not all(ours):
        return 1
    if options.publish:
        results.save(publish.DEPLOYED_DATA)
        publish.publish()
    return 0


if __name__ == "__main__":
    sys.exit(main())
