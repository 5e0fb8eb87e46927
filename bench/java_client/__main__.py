"""The entry point of `python -m bench.java_client`. See the package's docstring."""

import argparse
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from bench import go_client, java_client
from bench.contention import drivers
from bench.output.results import Measurement, run
from bench.systems.cluster import Cluster
from bench.systems.security import KEY_PREFIX, PASSWORD, USER, Security
from bench.systems.servers import (
    ROOT,
    BenchError,
    cpu_s_of,
    data_parent,
    fetch_go,
    output_of,
    report_header,
)

BUILD = ROOT / "build" / "java-client"
UNITS = {"cycles": "/s", "handoffs": "/s", "CPU time per cycle": "us"}


class Workload(NamedTuple):
    """What a driver's threads do."""

    name: str
    threads: int
    is_hot: bool


PARALLEL = Workload("50 threads, 50 locks", 50, is_hot=False)
WORKLOADS = (
    Workload("1 thread", 1, is_hot=False),
    PARALLEL,
    Workload("8 clients, 1 lock", 8, is_hot=True),
)


def build() -> dict[str, list[str]]:
    """Build the drivers, and return the command for each library. Raises BenchError."""
    go = fetch_go()
    output_of([go, "build", "-o", str(BUILD / "cycles"), "./cycles"], go_client.SOURCE)
    drivers.redisson()  # our driver shares its jars and its client configuration
    path = f"{BUILD}:{drivers.BUILD}:{drivers.BUILD}/*"
    sdk = (ROOT / "sdk/java/src/main/java/resplock").glob("*.java")
    sources = map(str, [*sdk, Path(__file__).with_name("Cycles.java")])
    output_of(["javac", "-proc:none", "-d", str(BUILD), "-cp", path, *sources])
    java = ["java", "-Dslf4j.internal.verbosity=ERROR", "-cp", path, "Cycles"]
    return {
        "Java": [*java, "resplock"],
        "Go": [str(BUILD / "cycles")],
        "Redisson": [*java, "redisson"],
    }


def run_once(driver: subprocess.Popen[str], workload: Workload, seconds: float) -> dict[str, float]:
    """Return the workload's metrics, by their names in `UNITS`. Raises BenchError."""
    assert driver.stdout is not None
    started_at, cpu_before_s = time.monotonic(), cpu_s_of(driver.pid)
    print(workload.threads, workload.is_hot, seconds, file=driver.stdin, flush=True)
    if not (line := driver.stdout.readline()):
        raise BenchError(f"a driver exited with status {driver.wait()}")
    elapsed_s, cpu_s = time.monotonic() - started_at, cpu_s_of(driver.pid) - cpu_before_s
    cycles, handoffs = map(int, line.split())
    metrics = {"cycles": cycles / elapsed_s, "CPU time per cycle": cpu_s * 1e6 / cycles}
    return metrics | ({"handoffs": handoffs / elapsed_s} if workload.is_hot else {})


def warm_up(driver: subprocess.Popen[str], cycles: float) -> None:
    """Run about this many cycles. Redisson can time out if it opens all its connections concurrently."""
    threads = 0
    while cycles > 0 or threads < PARALLEL.threads:
        threads = min(threads + 5, PARALLEL.threads)
        cycles -= run_once(driver, PARALLEL._replace(threads=threads), seconds=1)["cycles"]


def compare(
    running: dict[str, subprocess.Popen[str]], workload: Workload, options: argparse.Namespace
) -> Iterator[Measurement]:
    for driver in running.values():
        run_once(driver, workload, 3 * options.seconds)  # each workload has its own hot paths
    runs: dict[str, list[dict[str, float]]] = {name: [] for name in running}
    for number in range(options.rounds):
        for name in reversed(running) if number % 2 else running:
            runs[name].append(run_once(running[name], workload, options.seconds))
    for metric in runs["Java"][0]:
        what = f"{workload.name}, {metric}"
        values = {name: [each[metric] for each in found] for name, found in runs.items()}
        for name, found in values.items():
            yield Measurement(f"{what}: {name}", statistics.median(found), UNITS[metric])
        pairs = zip(values["Java"], values["Redisson"], strict=True)
        ratio = statistics.median(ours / theirs for ours, theirs in pairs)
        yield Measurement(f"{what}: Java / Redisson", ratio, "")


def measure(options: argparse.Namespace) -> Iterator[Measurement]:
    commands, parent = build(), data_parent()
    security, cluster = Security(parent / "certs"), Cluster(parent, 3)
    with ExitStack() as stack:
        stack.enter_context(cluster.secured(security))
        jdk = output_of(["java", "--version"]).splitlines()[0]
        header = report_header(parent, cluster.version(), jdk)
        print(f"{header}; medians of {options.rounds} rounds of {options.seconds:g} s")
        leader = cluster.leader()
        arguments = [f"{leader.host}:{leader.port}", security.ca, USER, PASSWORD, KEY_PREFIX]
        running = {}
        for name, command in commands.items():
            driver = subprocess.Popen(
                [*command, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
            running[name] = stack.enter_context(driver)
            warm_up(driver, options.warmup)
        for workload in WORKLOADS:
            yield from compare(running, workload, options)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m bench.java_client", description=java_client.__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--rounds", type=int, default=7, help="runs per library (default: 7)")
    parser.add_argument("--seconds", type=float, default=3, help="per run (default: 3)")
    parser.add_argument(
        "--warmup", type=int, default=50_000, help="cycles per library (default: 50000)"
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to FILE")
    parser.set_defaults(check=False)
    options = parser.parse_args()
    if min(options.rounds, options.seconds, options.warmup) < 1:
        parser.error("--rounds, --seconds and --warmup must be at least 1")
    return run("bench.java_client", measure(options), options)


if __name__ == "__main__":
    sys.exit(main())
