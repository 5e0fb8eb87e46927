"""Run the endurance load against a cluster, and sample the nodes after each interval."""

import contextlib
import json
import subprocess
import time
from pathlib import Path
from typing import NamedTuple, override

from bench.endurance.timeline import Sample, Timeline
from bench.go_client import SOURCE
from bench.output.terminal import bar, progress
from bench.systems.cluster import Cluster, Node
from bench.systems.security import KEY_PREFIX, PASSWORD, USER, Security
from bench.systems.servers import BenchError, cpu_s_of, fetch_go, output_of

NODES = 3
CHART_MEMORY_MIB = 768
CHART_FLAGS = ("--disk-size", "972mb")


class ChartNode(Node):
    """A node with the chart's memory limit, from which it derives `maxmemory` as it would in a pod."""

    @override
    def command(self) -> list[str]:
        return ["prlimit", f"--data={CHART_MEMORY_MIB * 2**20}", *super().command()]


class Clocks(NamedTuple):
    """The elapsed time and the CPU times, whose differences make a sample."""

    wall_s: float
    nodes_cpu_s: float
    generator_cpu_s: float


def chart_cluster(parent: Path, security: Security, *flags: str) -> Cluster:
    """Return a cluster with the chart's default resources, not yet started."""
    return Cluster(parent, NODES, *CHART_FLAGS, *flags, kind=ChartNode).secured(security)


def generator_command(cluster: Cluster, security: Security, held: int) -> list[str]:
    """Build the load generator, and return its command line without the length of the run."""
    go = fetch_go()
    program = str(cluster.nodes[0].parent / "endurance")
    output_of([go, "build", "-o", program, "./endurance"], SOURCE)
    urls = ",".join(f"rediss://{USER}:{PASSWORD}@{node.host}:{node.port}" for node in cluster.nodes)
    return [
        program,
        f"-urls={urls}",
        f"-ca={security.ca}",
        f"-prefix={KEY_PREFIX}",
        f"-held={held}",
    ]


def disk_mb(directory: Path) -> float:
    """Return the space that a running node's files use."""
    blocks = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            blocks += path.stat().st_blocks
    return blocks * 512 / 1e6


def record(timeline: Timeline, cluster: Cluster, command: list[str], samples: int) -> None:
    """Run `timeline.cycles` cycles, and add the results. Raises BenchError if a process exits early."""
    interval = timeline.cycles // samples
    first_term = max(cluster.terms().values())
    command = [*command, f"-interval={interval}", f"-lines={samples}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as generator:

        def next_line() -> tuple[str, Clocks]:
            assert generator.stdout is not None
            line = generator.stdout.readline()
            if not line:
                raise BenchError(f"the load generator exited with status {generator.wait()}")
            for node in cluster.nodes:
                if not node.running:
                    raise BenchError(f"{node.name} exited:\n{node.log()[-4000:]}")
            nodes_cpu_s = sum(node.cpu_s() for node in cluster.nodes)
            return line, Clocks(time.monotonic(), nodes_cpu_s, cpu_s_of(generator.pid))

        try:
            _, before = next_line()
            for number in range(samples):
                progress(bar(number, samples))
                line, after = next_line()
                reported = json.loads(line)
                timeline.errors, timeline.lost_locks = reported["errors"], reported["lost_locks"]
                spent = Clocks(*(new - old for new, old in zip(after, before, strict=True)))
                timeline.samples.append(
                    Sample(
                        cycles_per_s=round(interval / spent.wall_s),
                        acquire_p99_ms=round(reported["acquire_p99_ms"], 1),
                        cpu_us=round(spent.nodes_cpu_s * 1e6 / interval, 1),
                        generator_cpu_us=round(spent.generator_cpu_s * 1e6 / interval, 1),
                        memory_mb=round(max(node.memory_mb() for node in cluster.nodes), 1),
                        disk_mb=round(max(disk_mb(node.directory) for node in cluster.nodes), 1),
                    )
                )
                before = after
        finally:
            generator.kill()
            progress("")
    cluster.leader()  # fails unless every node replies
    timeline.elections = max(cluster.terms().values()) - first_term
