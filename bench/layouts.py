"""Measure the latency of one client in clusters that span several sites, for each choice of leader.

Each node runs in its own network namespace, and the client runs next to n1 and connects to it. Leadership is
moved with `leader-priority`. Requires root, and Linux with TUN devices. `make bench-layouts` runs this
benchmark.
"""

import argparse
import socket
import statistics
import sys
import time
from pathlib import Path
from typing import override

from bench.clients.client import Client
from bench.systems.cluster import CONVERGENCE_DEADLINE_S, Cluster, Node
from bench.systems.servers import BenchError, benchmark, data_parent, report_header
from bench.systems.slow_links import SlowLinks

LAYOUTS = {
    "two sites 10 ms apart, tiebreaker n3 at 80 ms": {(1, 2): 10, (1, 3): 80, (2, 3): 80},
    "three regions 10 ms apart": {(1, 2): 10, (1, 3): 10, (2, 3): 10},
    "three regions 80 ms apart": {(1, 2): 80, (1, 3): 80, (2, 3): 80},
}
"""The round-trip time between each pair of nodes, in milliseconds."""
WARM_UP_CYCLES = 5


class NamespacedNode(Node):
    """A node that runs in its own network namespace."""

    def __init__(self, parent: Path, node_id: str, links: SlowLinks) -> None:
        super().__init__(parent, node_id)
        self._links = links
        self._number = int(node_id.removeprefix("n"))
        self.host = links.address(self._number)

    @override
    def command(self) -> list[str]:
        return [*self._links.inside(self._number), *super().command()]

    @override
    def connect(self, timeout_s: float = 60) -> socket.socket:
        with self._links.entered(self._number):
            return super().connect(timeout_s)


def move_leadership(cluster: Cluster, leader: Node) -> None:
    """Give `leader` the only nonzero priority, and wait until it leads."""
    for node in cluster.nodes:
        with Client(node.connect()) as client:
            client.call("CONFIG", "SET", "leader-priority", str(int(node is leader)))
    deadline = time.monotonic() + CONVERGENCE_DEADLINE_S
    while cluster.leader() is not leader:
        if time.monotonic() > deadline:
            raise BenchError(f"leadership did not move to {leader.id}")
        time.sleep(0.2)


def acquire_latencies_ms(node: Node, cycles: int) -> list[float]:
    """Acquire and release a lock repeatedly, and return the duration of each acquire."""
    latencies: list[float] = []
    with Client(node.connect()) as client:
        for _ in range(WARM_UP_CYCLES + cycles):
            start = time.perf_counter()
            reply = client.call_map("LOCK.ACQUIRE", "layout", "bench", "TTL", "30000")
            latencies.append(1000 * (time.perf_counter() - start))
            if reply["status"] != b"granted":
                raise BenchError(f"the lock was not granted: {reply}")
            client.call("LOCK.RELEASE", "layout", "bench")
    return latencies[WARM_UP_CYCLES:]


def measure(parent: Path, name: str, cycles: int) -> None:
    """Print one row for each leader of a layout."""
    round_trips_ms = LAYOUTS[name]
    delays_s = {pair: round_trip_ms / 2000 for pair, round_trip_ms in round_trips_ms.items()}
    timeout = f"--election-timeout-ms={max(500, 10 * max(round_trips_ms.values()))}"
    with (
        SlowLinks(3, 0, delays_s) as links,
        Cluster(
            parent,
            3,
            timeout,
            "--no-protected-mode",
            kind=lambda path, id: NamespacedNode(path, id, links),
        ) as cluster,
    ):
        print(f"\n{report_header(parent, cluster.version())}; {name}")
        print(f"{'leader':>6} {'acquire p50':>12} {'p90':>9}")
        for leader in cluster.nodes:
            move_leadership(cluster, leader)
            deciles = statistics.quantiles(acquire_latencies_ms(cluster.nodes[0], cycles), n=10)
            print(f"{leader.id:>6} {deciles[4]:9.1f} ms {deciles[8]:6.1f} ms", flush=True)


@benchmark
def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.layouts", description=__doc__)
    parser.add_argument("--cycles", type=int, default=50, help="acquires per row (default: 50)")
    options = parser.parse_args()
    if options.cycles < 10:
        parser.error("--cycles must be at least 10")
    for name in LAYOUTS:
        measure(data_parent(), name, options.cycles)
    return 0


if __name__ == "__main__":
    sys.exit(main())
