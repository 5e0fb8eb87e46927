"""Compare the throughput of resplock and `redis-server --appendfsync always` in one run.

Requires the repository's .venv, redis-server and gcc. `make bench` installs them and runs this
benchmark. `make bench-cluster` runs it against the leader of a three-node cluster.

For each connection count, lockbench.c runs the same closed loop of acquire and release against each
server while the other is idle. The two runs form a pair, and their order alternates. Absolute
figures vary with the machine and its load, so the report shows the median of the per-pair ratios.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from subprocess import PIPE
from typing import Any, Protocol, Self

from bench.clients.go_libraries import GoLibraries
from bench.clients.lockbench import (
    REDIS_PY,
    REDISSON,
    Lockbench,
    parse_point,
    parse_points,
    parse_result,
)
from bench.output.dataset import COMPILED_CLUSTER, COMPILED_SINGLE, REDIS, Dataset
from bench.output.report import POINTS, Point, Report, Run, ratios_of
from bench.output.terminal import progress, report_failures
from bench.publish import DATA
from bench.systems.cluster import RaftCluster, resplock_of
from bench.systems.etcd import Etcdbench
from bench.systems.peer import ExternalServer, parse_peer
from bench.systems.servers import (
    BenchError,
    Redis,
    Server,
    benchmark,
    data_parent,
    report_header,
)

type Measured = Server | RaftCluster[Any] | ExternalServer
SETTLE_S = 1.1
"""How long resplock may keep working after a run: it writes the lock history once per second."""
BOUND_FRACTION = 0.9
"""`--check` requires this fraction of the throughput ratios in docs/figures.json."""
LEADER, ONE_FOLLOWER, ALL_NODES = slice(0, 1), slice(1, 2), slice(None)
"""The nodes that clients can connect to, as parts of `Measured.processes`."""


class Labeled(Protocol):
    """Anything that has a row in the results."""

    @property
    def label(self) -> str: ...


class RunningLoad:
    """A run of the load generator against a single server or a cluster. It starts immediately."""

    def __init__(
        self,
        generator: Lockbench | Etcdbench | GoLibraries,
        options: argparse.Namespace,
        server: Measured,
        point: Point,
        scripts: tuple[str, ...] = (),
        *,
        targets: slice = LEADER,
    ) -> None:
        """Return once the connections are open, so that the CPU time excludes handshakes and logins.

        scripts: see `Lockbench.command`.
        targets: the nodes to connect to.
        """
        self._server, self._point = server, point
        self._nodes: Sequence[Server | ExternalServer] = server.processes()
        first, *others = self._nodes[targets]
        command = generator.command(
            first, point, options.seconds, options.warmup, scripts, others=others
        )
        self.process = subprocess.Popen(command, stdout=PIPE, stderr=PIPE, text=True)
        assert self.process.stdout is not None
        os.read(self.process.stdout.fileno(), 1)  # unbuffered, as `communicate` requires
        self._cpu_before_s = [node.cpu_s() for node in self._nodes]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self.process:
            self.process.kill()

    def result(self, settle_s: float = 0.0) -> Run:
        """Wait until the run has ended, and return its result. Raises BenchError if the run is invalid.

        settle_s: how long after the run the server's CPU time still counts, to include deferred work.
        """
        server, point = self._server, self._point
        output, errors = self.process.communicate()
        time.sleep(settle_s)
        cpu_s = [
            node.cpu_s() - before_s
            for node, before_s in zip(self._nodes, self._cpu_before_s, strict=True)
        ]
        found = parse_result(output, errors)
        if found["errors"] or found["refusals"] or not found["all_cycles"]:
            raise BenchError(f"the load at {point} against {server.name} reported errors: {found}")
        if self.process.returncode:
            raise BenchError(f"the load at {point} against {server.name} failed: {errors.strip()}")
        if server.processes()[0] is not self._nodes[0]:
            raise BenchError(
                f"the leader of {server.name} changed at load point {point}, so the run is invalid"
            )
        return Run(
            server=server.label,
            point=str(point),
            cycles_per_s=found["cycles_per_s"],
            acquire_p50_ms=found["acquire_p50_us"] / 1000,
            acquire_p99_ms=found["acquire_p99_us"] / 1000,
            cpu_ms_per_1000=[each * 1e6 / found["all_cycles"] for each in cpu_s],
        )


def measure(
    generator: Lockbench | Etcdbench,
    options: argparse.Namespace,
    server: Measured,
    point: Point,
    settle_s: float = 0.0,
    scripts: tuple[str, ...] = (),
) -> Run:
    """Run the load generator once, and return `RunningLoad.result`."""
    with RunningLoad(generator, options, server, point, scripts) as load:
        return load.result(settle_s)


def measure_point(
    run: Callable[[Measured, Point], Run], servers: Sequence[Measured], point: Point, rounds: int
) -> list[Run]:
    """Measure every server `rounds` times at one load point."""
    return [run(server, point) for server in take_turns(servers, point, rounds)]


def take_turns[LabeledT: Labeled](
    servers: Sequence[LabeledT], point: Point, rounds: int
) -> Iterator[LabeledT]:
    """Yield every server `rounds` times, reversing their order in each round, and show the progress."""
    for number in range(rounds):
        for server in servers if number % 2 == 0 else reversed(servers):
            progress(f"{point} connections, round {number + 1} of {rounds}: {server.label}")
            yield server
    progress("")


def schedule[LabeledT: Labeled](
    servers: Sequence[LabeledT], points: Sequence[Point], rounds: int
) -> Iterator[tuple[LabeledT, Point]]:
    """Yield the runs in order. Points with equal cycles in flight share their rounds, to be comparable."""
    for load in dict.fromkeys(point.unpipelined for point in points):
        for server in take_turns(servers, load, rounds):
            yield from ((server, point) for point in points if point.unpipelined == load)


def bounds_for(published: Dataset, nodes: int, scripts: tuple[str, ...]) -> dict[Point, float]:
    """Return the minimum throughput ratios to Redis. Empty if this workload has no published results."""
    results = {(): published, REDIS_PY: published.script_results()}.get(scripts)
    system = {1: COMPILED_SINGLE, 3: COMPILED_CLUSTER}.get(nodes, "")
    if results is None or not {system, REDIS} <= set(results.versions):
        return {}
    return {
        parse_point(point): BOUND_FRACTION
        * statistics.median(
            ratios_of(results.runs_of(system, point), results.runs_of(REDIS, point))
        )
        for point in results.points
    }


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.compare", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument(
        "--nodes", type=int, default=1, help="number of resplock nodes (default: 1)"
    )
    parser.add_argument("--pairs", type=int, default=5, help="runs per server (default: 5)")
    parser.add_argument(
        "--seconds", type=float, default=3, help="duration of each run (default: 3)"
    )
    parser.add_argument(
        "--warmup", type=float, default=1, help="warm-up seconds per run (default: 1)"
    )
    parser.add_argument(
        "--points",
        type=parse_points,
        default=POINTS,
        metavar="LIST",
        help="a list of CONNECTIONS or CONNECTIONSxPIPELINE (default: 1,16,64,256,16x16)",
    )
    parser.add_argument(
        "--script",
        dest="scripts",
        action="store_const",
        const=REDIS_PY,
        default=(),
        help="use redis-py's commands on both servers: SET NX PX to acquire, EVALSHA to release",
    )
    parser.add_argument(
        "--redisson",
        dest="scripts",
        action="store_const",
        const=REDISSON,
        help="use Redisson's commands on both servers: two scripts on a hash, and DEL",
    )
    parser.add_argument(
        "--peer",
        dest="peers",
        type=parse_peer,
        action="append",
        default=[],
        metavar="NAME=HOST:PORT",
        help="also measure this running server, with SET NX PX and DEL; can be repeated",
    )
    parser.add_argument("--only", choices=["redis", "resplock"], help="measure only this server")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write every run to FILE")
    parser.add_argument(
        "--check",
        action="store_true",
        help="exit with status 1 if a ratio is well below the one in docs/figures.json",
    )
    options = parser.parse_args()
    if options.nodes < 1 or options.pairs < 1 or options.seconds <= 0 or options.warmup < 0:
        parser.error("--nodes, --pairs, --seconds and --warmup must be positive")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    runs: list[Run] = []
    run_once = partial(measure, Lockbench(), options, scripts=options.scripts)
    parent = data_parent()
    ours = resplock_of(parent, options.nodes)
    known: list[Measured] = [Redis(parent), *options.peers, ours]
    servers = [server for server in known if options.only in (None, server.label)]
    with ExitStack() as stack:
        for server in servers:
            stack.enter_context(server)
        print(
            f"{report_header(parent, *(server.version() for server in servers))}; "
            f"{options.pairs} pairs of {options.seconds:g} s in alternating order"
        )
        report = Report(bounds_for(Dataset.load(DATA), options.nodes, options.scripts))
        for point in options.points:
            found = measure_point(run_once, servers, point, options.pairs)
            report.add(point, found)
            runs += found
    report.finish()
    if options.json:
        options.json.write_text(json.dumps([run._asdict() for run in runs], indent=1) + "\n")
    return report_failures(report.missed) if options.check else 0


if __name__ == "__main__":
    sys.exit(main())
