"""Measure throughput and latency when the network links between the nodes have a delay.

Each of three nodes runs in its own network namespace, and the load generator runs in the leader's.
A command costs one round trip between nodes and one sync, regardless of the number of connections.

Requires the repository's .venv, gcc, root, and Linux with TUN devices. `make bench-far` runs this
benchmark.
"""

from __future__ import annotations

import argparse
import socket
import subprocess
import sys
from pathlib import Path

from bench.clients.lockbench import Lockbench, parse_points, parse_result
from bench.output.report import Point
from bench.output.terminal import progress
from bench.systems.cluster import Cluster, Node
from bench.systems.servers import BenchError, benchmark, data_parent, report_header
from bench.systems.slow_links import SlowLinks

NODES = 3


class NamespacedNode(Node):
    """A node that runs in its own network namespace."""

    def __init__(self, parent: Path, node_id: str, links: SlowLinks) -> None:
        super().__init__(parent, node_id)
        self._links = links
        self._number = int(node_id.removeprefix("n"))
        self.host = links.address(self._number)

    def command(self) -> list[str]:
        return [*self.inside, *super().command()]

    @property
    def inside(self) -> tuple[str, ...]:
        """The command prefix that runs a program in this node's namespace."""
        return self._links.inside(self._number)

    def connect(self, timeout_s: float = 60) -> socket.socket:
        with self._links.entered(self._number):
            return super().connect(timeout_s)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.far", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument(
        "--delay-ms", type=float, default=1, help="one-way delay between nodes (default: 1)"
    )
    parser.add_argument(
        "--points",
        type=parse_points,
        default=[Point(1), Point(16), Point(64), Point(256)],
        metavar="LIST",
        help="a list of CONNECTIONS or CONNECTIONSxPIPELINE (default: 1,16,64,256)",
    )
    parser.add_argument(
        "--seconds", type=float, default=3, help="duration of each run (default: 3)"
    )
    parser.add_argument(
        "--warmup", type=float, default=1, help="warm-up seconds per run (default: 1)"
    )
    options = parser.parse_args()
    if options.delay_ms < 0 or options.seconds <= 0 or options.warmup < 0:
        parser.error("--delay-ms, --seconds and --warmup must be positive")
    return options


def measure(cluster: Cluster, options: argparse.Namespace) -> None:
    """Run lockbench at each load point and print one row per point."""
    lockbench = Lockbench()
    print(f"{'connections':>11} {'cycles/s':>9} {'acquire p50':>12} {'p99':>9}")
    for point in options.points:
        progress(f"{point} connections")
        leader = cluster.leader()
        assert isinstance(leader, NamespacedNode)
        command = lockbench.command(leader, point, options.seconds, options.warmup)
        done = subprocess.run(
            [*leader.inside, *command], capture_output=True, text=True, check=False
        )
        found = parse_result(done.stdout, done.stderr)
        if done.returncode or found["errors"] or not found["all_cycles"]:
            raise BenchError(f"lockbench at {point} reported errors: {found}")
        progress("")
        p50_ms, p99_ms = found["acquire_p50_us"] / 1000, found["acquire_p99_us"] / 1000
        print(f"{point!s:>11} {found['cycles_per_s']:9,.0f} {p50_ms:9.2f} ms {p99_ms:6.2f} ms")


@benchmark
def main() -> int:
    options = parse_options()
    parent = data_parent()
    with (
        SlowLinks(NODES, options.delay_ms / 1000) as links,
        Cluster(parent, NODES, kind=lambda path, id: NamespacedNode(path, id, links)) as cluster,
    ):
        what = f"{options.delay_ms:g} ms one-way delay between nodes"
        print(f"{report_header(parent, cluster.version())}; {what}")
        measure(cluster, options)
    return 0


if __name__ == "__main__":
    sys.exit(main())
