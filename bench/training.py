"""Run a typical load on an instrumented build, which records the profile for `make compile-release`.

usage: python -m bench.training CHECKOUT

A three-node cluster on the loopback interface serves the LOCK commands and the locks of redis-py and
Redisson, through the leader and through a follower. Each node writes its profile when it exits.
"""

import itertools
import subprocess
import sys
from pathlib import Path

from bench.clients.lockbench import OFFICIAL_CLIENTS, REDIS_PY, REDISSON, Lockbench, parse_result
from bench.output.report import Point
from bench.systems.cluster import resplock_of
from bench.systems.servers import BenchError, Build, benchmark, data_parent

NODES = 3
POINTS = (Point(1), Point(64), Point(16, 16))
WORKLOADS = ((), OFFICIAL_CLIENTS, REDIS_PY, REDISSON)
RUN_S = 1.0


def train(build: Build) -> None:
    """Run every workload. Raises BenchError if a node fails, or a workload completes no lock cycle."""
    lockbench = Lockbench()
    with resplock_of(data_parent(), NODES, build) as cluster:
        leader, follower, *_ = cluster.processes()
        for node, scripts in itertools.product((leader, follower), WORKLOADS):
            cycles = 0
            for point in POINTS:
                command = lockbench.command(node, point, RUN_S, 0, scripts)
                done = subprocess.run(command, capture_output=True, text=True, check=False)
                # Errors are tolerated, because a busy build machine can cause an election.
                cycles += parse_result(done.stdout, done.stderr)["all_cycles"]
            if not cycles:
                raise BenchError(f"{node.name} completed no lock cycle")


@benchmark
def main() -> int:
    train(Build(Path(sys.argv[1])))
    return 0


if __name__ == "__main__":
    sys.exit(main())
