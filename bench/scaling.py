"""Measure each node's CPU time per lock cycle, and estimate the capacity of separate machines.

`make bench-scaling` runs this benchmark. The clients connect to the leader, are spread over the followers,
or are spread over all nodes. A follower reads, parses and replies to its own clients, and forwards their
commands in batches, which takes that work off the leader.

All nodes share this machine, so the throughput here says little about separate machines. The capacity is
therefore an estimate, not a measurement: a node has one event loop, so a cluster is saturated when its
busiest node uses a whole core. The estimate ignores the time that a node waits for its disk.
"""

import argparse
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack
from itertools import product
from subprocess import PIPE

from bench.clients.lockbench import REDIS_PY, Lockbench, parse_result
from bench.compare import SETTLE_S
from bench.output.report import Point
from bench.output.tables import table
from bench.output.terminal import progress
from bench.systems.cluster import Cluster
from bench.systems.servers import CHECKOUT, BenchError, benchmark, data_parent, report_header

CLUSTER_SIZES = (3, 5)
PLACEMENTS = {"Leader": slice(0, 1), "Followers": slice(1, None), "All nodes": slice(None)}
"""The nodes to which the clients connect, in a list that starts with the leader."""
type Costs = list[float]
"""The CPU time of each node in one run, in microseconds per cycle of the cluster. The leader is first."""


def spread(connections: int, nodes: int) -> list[int]:
    """Return the number of connections for each of `nodes` nodes, as evenly as possible."""
    return [len(range(first, connections, nodes)) for first in range(nodes)]


def measure(
    lockbench: Lockbench, options: argparse.Namespace, cluster: Cluster, placement: str
) -> Costs:
    """Run one load generator per node of the placement. Raises BenchError if the run is invalid."""
    nodes = cluster.processes()
    targets = nodes[PLACEMENTS[placement]]
    before_s = [node.cpu_s() for node in nodes]
    with ExitStack() as stack:
        generators = []
        for node, connections in zip(
            targets, spread(options.connections, len(targets)), strict=True
        ):
            command = lockbench.command(
                node, Point(connections), options.seconds, 0, options.scripts
            )
            generator = stack.enter_context(
                subprocess.Popen(command, stdout=PIPE, stderr=PIPE, text=True)
            )
            stack.callback(generator.kill)
            generators.append(generator)
        results = [parse_result(*generator.communicate()) for generator in generators]
    time.sleep(SETTLE_S)
    used_s = [node.cpu_s() - each for node, each in zip(nodes, before_s, strict=True)]
    if any(each["errors"] or each["refusals"] or not each["all_cycles"] for each in results):
        raise BenchError(f"the load against {cluster.name} reported errors: {results}")
    if cluster.leader() is not nodes[0]:
        raise BenchError(f"the leader of {cluster.name} changed, so the run is invalid")
    cycles = sum(each["all_cycles"] for each in results)
    return [each * 1e6 / cycles for each in used_s]


def measure_all(options: argparse.Namespace) -> dict[tuple[int, str], list[Costs]]:
    """Return the runs by cluster size and placement."""
    lockbench = Lockbench()
    runs: dict[tuple[int, str], list[Costs]] = {}
    clusters = {size: Cluster(data_parent(), size) for size in CLUSTER_SIZES}
    with ExitStack() as stack:
        for cluster in clusters.values():
            stack.enter_context(cluster)
            measure(lockbench, options, cluster, "All nodes")  # a new node does some work only once
        # The sizes take turns, so that a change in the machine's speed affects them equally.
        for number, size, placement in product(range(options.rounds), clusters, PLACEMENTS):
            progress(f"{size} nodes, round {number + 1} of {options.rounds}: {placement}")
            costs = measure(lockbench, options, clusters[size], placement)
            runs.setdefault((size, placement), []).append(costs)
    progress("")
    return runs


def format_table(runs: dict[tuple[int, str], list[Costs]]) -> str:
    """Format the medians, and the capacity that follows from them, as a Markdown table."""
    header = [
        "Nodes",
        "Clients connect to",
        "Leader, µs per cycle",
        "Busiest follower, µs per cycle",
        "Estimated capacity, cycles/s",
    ]
    rows = []
    for (size, placement), found in runs.items():
        leader_us = statistics.median(costs[0] for costs in found)
        follower_us = statistics.median(max(costs[1:]) for costs in found)
        capacity = round(1e6 / max(leader_us, follower_us), -2)
        rows.append(
            [str(size), placement, f"{leader_us:.0f}", f"{follower_us:.0f}", f"{capacity:,.0f}"]
        )
    return table(header, rows, 2)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.scaling", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--connections", type=int, default=256, help="in total (default: 256)")
    parser.add_argument("--rounds", type=int, default=5, help="runs per row (default: 5)")
    parser.add_argument(
        "--seconds", type=float, default=2, help="duration of each run (default: 2)"
    )
    parser.add_argument(
        "--script",
        dest="scripts",
        action="store_const",
        const=REDIS_PY,
        default=(),
        help="use redis-py's commands: SET NX PX to acquire, EVALSHA to release",
    )
    options = parser.parse_args()
    if options.connections < max(CLUSTER_SIZES) or options.rounds < 1 or options.seconds <= 0:
        parser.error(
            f"--connections must be at least {max(CLUSTER_SIZES)}, --rounds and --seconds positive"
        )
    return options


@benchmark
def main() -> int:
    options = parse_options()
    header = report_header(data_parent(), CHECKOUT.version())
    print(f"{header}; {options.connections} connections; rounds: {options.rounds}", flush=True)
    print(format_table(measure_all(options)))
    print(
        "The capacity is an estimate for separate machines: one core of the busiest node, without disk waits."
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
