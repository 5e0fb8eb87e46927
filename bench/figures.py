"""Measure resplock, Redis, RedisRaft and etcd in one run, and update the figures in the docs.

`make bench-figures` runs this benchmark, which takes about 20 minutes. Run it on an idle machine.

It measures both builds of resplock with one and three nodes, Redis with `appendfsync always`, and
three-node RedisRaft and etcd clusters. All servers run throughout, and take turns under the load of
bench.compare. Redis, RedisRaft and the compiled build are also measured with the commands of Redis lock
libraries. The clusters then take turns in the kill and pause rounds of bench.failover.

RedisRaft and etcd are measured only if their paths are given. etcd also requires Go, because its
load generator uses the official client. A system that is missing is reported as skipped.

The results are written to docs/figures.json, from which bench.publish generates the tables and the chart.
"""

import argparse
import datetime
import gc
import os
import platform
import random
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from bench import publish
from bench.clients.load import Load, Workload
from bench.clients.lockbench import REDIS_PY, Lockbench, parse_points
from bench.compare import SETTLE_S, measure, schedule
from bench.failover import Rounds, scenarios
from bench.output import dataset
from bench.output.dataset import FAULTS, Dataset, Failover
from bench.output.report import POINTS, Point, Run
from bench.output.terminal import progress
from bench.systems import etcd, redisraft
from bench.systems.cluster import RaftCluster, resplock_of
from bench.systems.security import Security
from bench.systems.servers import (
    CHECKOUT,
    PURE_PYTHON,
    BenchError,
    Redis,
    Server,
    data_parent,
    file_system,
    stop_on_sigterm,
)
from resplock.limits import ELECTION_TIMEOUT_MS_DEFAULT

NODES = 3
CLIENTS_PER_NODE = 8
ATTEMPTS = 3
"""How often a run is tried. It fails if, for example, the leader changes."""
SYSTEMS = (
    dataset.REDIS,
    dataset.COMPILED_SINGLE,
    dataset.PURE_SINGLE,
    dataset.COMPILED_CLUSTER,
    dataset.PURE_CLUSTER,
    dataset.REDISRAFT,
    dataset.ETCD,
)
SCRIPT_SYSTEMS = (
    dataset.REDIS,
    dataset.COMPILED_SINGLE,
    dataset.COMPILED_CLUSTER,
    dataset.REDISRAFT,
)
"""The systems that are also measured with the commands of Redis lock libraries."""


class System(NamedTuple):
    """A system under test, and its load generator."""

    server: Server | RaftCluster[Any]
    generator: Lockbench | etcd.Etcdbench
    election_timeout_ms: int = ELECTION_TIMEOUT_MS_DEFAULT


def required(path: Path | None, flag: str) -> Path:
    """Return the absolute path of a flag's file. Raises BenchError if the flag was not given."""
    if path is None:
        raise BenchError(f"{flag} was not given")
    return path.absolute()


def find_systems(
    options: argparse.Namespace,
    results: Dataset,
    labels: Sequence[str] = SYSTEMS,
    security: Security | None = None,
) -> dict[str, System]:
    """Return the available systems by label. Record their versions, and why the others are skipped."""
    parent, lockbench = data_parent(), Lockbench(security)

    def compiled(nodes: int) -> System:
        if not CHECKOUT.is_compiled():
            raise BenchError("the compiled build is missing or outdated; run `make compile`")
        return System(resplock_of(parent, nodes), lockbench)

    def pure_python(nodes: int) -> System:
        return System(resplock_of(parent, nodes, PURE_PYTHON), lockbench)

    def redisraft_cluster() -> System:
        module = required(options.redisraft_module, "--redisraft-module")
        server = required(options.redisraft_server, "--redisraft-server")
        cluster = redisraft.RedisRaftCluster(parent, NODES, server, module)
        return System(cluster, lockbench, redisraft.ELECTION_TIMEOUT_MS)

    def etcd_cluster() -> System:
        cluster = etcd.EtcdCluster(parent, NODES, required(options.etcd, "--etcd"))
        return System(cluster, etcd.Etcdbench(security), etcd.ELECTION_TIMEOUT_MS)

    factories: dict[str, Callable[[], System]] = {
        dataset.REDIS: lambda: System(Redis(parent), lockbench),
        dataset.COMPILED_SINGLE: partial(compiled, 1),
        dataset.PURE_SINGLE: partial(pure_python, 1),
        dataset.COMPILED_CLUSTER: partial(compiled, NODES),
        dataset.PURE_CLUSTER: partial(pure_python, NODES),
        dataset.REDISRAFT: redisraft_cluster,
        dataset.ETCD: etcd_cluster,
    }
    systems = {}
    for label in labels:
        try:
            system = factories[label]()
            server = system.server.secured(security)
            first = server.nodes[0] if isinstance(server, RaftCluster) else server
            results.versions[label] = first.version()
        except BenchError as error:
            results.skipped[label] = str(error)
            print(f"{label}: skipped: {error}", flush=True)
        else:
            server.label = label
            systems[label] = system
    return systems


def measure_throughput(
    systems: dict[str, System], options: argparse.Namespace, results: Dataset
) -> None:
    """Add the runs of every system at every load point to `results`."""

    def run(scripts: tuple[str, ...], server: Any, point: Point, attempts: int = ATTEMPTS) -> Run:
        settle_s = SETTLE_S if server.label.startswith("resplock") else 0.0
        try:
            return measure(
                systems[server.label].generator, options, server, point, settle_s, scripts
            )
        except BenchError as error:
            if attempts == 1:
                raise
            print(f"repeating a run: {error}", file=sys.stderr)
            results.discarded.append(f"{server.label} at {point}: {error}")
            return run(scripts, server, point, attempts - 1)

    servers = [system.server for system in systems.values()]
    for server, point in schedule(servers, options.points, options.rounds):
        results.runs.append(run((), server, point))
    servers = [system.server for label, system in systems.items() if label in SCRIPT_SYSTEMS]
    for server, point in schedule(servers, options.points, options.rounds):
        results.script_runs.append(run(REDIS_PY, server, point))


def measure_failover(systems: dict[str, System], count: int, results: Dataset) -> None:
    """Add `count` rounds of each fault on every cluster to `results`."""
    rounds: dict[str, Rounds] = {}
    with ExitStack() as stack:
        for label, (cluster, generator, timeout_ms) in systems.items():
            if not isinstance(cluster, RaftCluster):
                continue
            load: Workload
            if isinstance(generator, etcd.Etcdbench):
                load = stack.enter_context(
                    etcd.EtcdLoad(generator, cluster.nodes, CLIENTS_PER_NODE)
                )
            else:
                load = stack.enter_context(Load(cluster.nodes, CLIENTS_PER_NODE))
            rounds[label] = Rounds(cluster, load, random.Random(1))
            results.failovers[label] = Failover(timeout_ms, {fault: [] for fault in FAULTS})
        for number in range(count):
            for fault in FAULTS:
                for label, failover in results.failovers.items():
                    progress(f"{fault}, round {number + 1} of {count}: {label}")
                    outage_s = scenarios(failover.election_timeout_ms)[fault].run(rounds[label])
                    failover.times_ms[fault].append(outage_s * 1000)
    progress("")


def measure_all(options: argparse.Namespace, results: Dataset) -> None:
    """Start all systems and measure them. Failover uses new clusters, whose nodes restart quickly."""
    systems = find_systems(options, results)
    with ExitStack() as stack:
        for system in systems.values():
            stack.enter_context(system.server)
        measure_throughput(systems, options, results)
    if options.failovers:
        with ExitStack() as stack:
            for system in systems.values():
                if isinstance(system.server, RaftCluster):
                    stack.enter_context(system.server)
            measure_failover(systems, options.failovers, results)


def existing_file(text: str) -> Path:
    """Parse the path of a file. Raises argparse.ArgumentTypeError."""
    if not Path(text).is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a file")
    return Path(text)


def add_peer_options(parser: argparse.ArgumentParser) -> None:
    """Add the flags for the files of etcd and RedisRaft."""
    for flag, what in (
        ("--etcd", "the etcd binary"),
        ("--redisraft-module", "redisraft.so"),
        ("--redisraft-server", "the redis-server binary that loads it, version 7.2"),
    ):
        parser.add_argument(flag, type=existing_file, metavar="FILE", help=what)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.figures", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    add_peer_options(parser)
    parser.add_argument("--rounds", type=int, default=10, help="runs per load point (default: 10)")
    parser.add_argument(
        "--seconds", type=float, default=0.7, help="duration of each run (default: 0.7)"
    )
    parser.add_argument(
        "--warmup", type=float, default=0.3, help="warm-up seconds per run (default: 0.3)"
    )
    parser.add_argument(
        "--points",
        type=parse_points,
        default=POINTS,
        metavar="LIST",
        help="a list of CONNECTIONS or CONNECTIONSxPIPELINE (default: 1,16,64,256,16x16)",
    )
    parser.add_argument(
        "--failovers", type=int, default=9, help="rounds per kind of failover (default: 9)"
    )
    parser.add_argument(
        "--json", type=Path, metavar="FILE", help="write the results to FILE, and not to the docs"
    )
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds <= 0 or options.warmup < 0 or options.failovers < 0:
        parser.error("--rounds and --seconds must be positive, --warmup and --failovers at least 0")
    options.points = list(dict.fromkeys(options.points))
    return options


def describe_machine() -> str:
    """Return the core count, memory, file system and Python version."""
    memory_gib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return (
        f"{os.cpu_count()} {platform.machine()} cores, {memory_gib:.0f} GiB of memory, "
        f"{file_system(data_parent())} and Python {platform.python_version()}"
    )


def empty_results(options: argparse.Namespace) -> Dataset:
    """Return the dataset for a run that starts now."""
    return Dataset(
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        machine="",
        rounds=options.rounds,
        seconds=options.seconds,
        warmup_s=options.warmup,
    )


def main() -> int:
    options = parse_options()
    stop_on_sigterm()
    gc.disable()  # a collection in this process would look like a server outage
    results = empty_results(options)
    try:
        results.machine = describe_machine()
        measure_all(options, results)
        results.save(options.json or publish.DATA)
        print(*publish.sections(results).values(), sep="\n\n")
        if not options.json:
            publish.publish()
    except (BenchError, OSError) as error:
        print(f"bench.figures: {error}", file=sys.stderr)
        if results.runs:
            results.save(incomplete := data_parent() / "figures-incomplete.json")
            print(f"The results so far are in {incomplete}.", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
