"""Compare this checkout's CPU time per 1,000 lock cycles with that of a release.

`make bench-release` runs this benchmark. It compiles the release first, unless that build is cached.

Both versions run with default settings, or with --deployed as in bench.deployed. The workloads are
bare LOCK commands, those of the official clients, and those of Redis lock libraries. The report shows the
median of the per-pair ratios (checkout / release), with a confidence interval of at least 95% if
there are six or more pairs. CPU time is the sum over all nodes. Each pair uses new processes, so
the interval also covers the variation between processes. Within a pair, the two loads take short
turns, so that a change in the machine's speed affects both versions equally.
"""

from __future__ import annotations

import argparse
import itertools
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from bench.clients.lockbench import OFFICIAL_CLIENTS, REDIS_PY, Lockbench, parse_points
from bench.compare import ALL_NODES, LEADER, SETTLE_S, Measured, RunningLoad
from bench.output.report import POINTS, Point, Run, confidence_interval
from bench.output.tables import table
from bench.output.terminal import progress, report_failures
from bench.systems.cluster import resplock_of
from bench.systems.security import Security
from bench.systems.servers import (
    CHECKOUT,
    ROOT,
    BenchError,
    Build,
    benchmark,
    data_parent,
    report_header,
)

Pair = tuple[Run, Run]
"""The runs of the release and of the checkout."""
LAST_RELEASE = "0.11.0"
TURN_S = 0.05
WORKLOADS = {"lock": (), "client": OFFICIAL_CLIENTS, "script": REDIS_PY}
"""The `scripts` argument of `Lockbench.command`, by workload."""
CPU_RATIO_MAX = 1.05
"""`--check` fails if the whole confidence interval of a CPU ratio is above this."""


class Case(NamedTuple):
    """A workload at a load point."""

    workload: str
    point: Point


def find_release(name: str) -> Build:
    """Return the build in a directory, or the compiled build of a released version."""
    if Path(name, "resplock").is_dir():
        return Build(Path(name).resolve())
    command = [sys.executable, "-m", "tests.release.upgrades.compiled_release", name]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise BenchError(f"{name} is neither a checkout nor a release that can be compiled")
    return Build(Path(done.stdout.splitlines()[-1]))


def measure_in_turns(
    lockbench: Lockbench, options: argparse.Namespace, servers: Sequence[Measured], case: Case
) -> dict[Measured, Run]:
    """Measure the servers in one case, while all load generators but one are suspended."""
    with ExitStack() as stack:
        loads = {
            server: stack.enter_context(
                RunningLoad(
                    lockbench,
                    options,
                    server,
                    case.point,
                    WORKLOADS[case.workload],
                    targets=ALL_NODES if options.deployed else LEADER,
                )
            )
            for server in servers
        }
        processes = [load.process for load in loads.values()]
        for active in itertools.cycle(processes):
            if all(process.poll() is not None for process in processes):
                break
            for process in processes:
                process.send_signal(signal.SIGCONT if process is active else signal.SIGSTOP)
            time.sleep(TURN_S)
        time.sleep(SETTLE_S)
        return {server: load.result() for server, load in loads.items()}


def measure_pairs(release: Build, options: argparse.Namespace) -> dict[Case, list[Pair]]:
    """Measure `options.pairs` pairs for each workload and load point."""
    security = Security(data_parent() / "certs") if options.deployed else None
    lockbench = Lockbench(security)
    workloads = [options.only] if options.only else list(WORKLOADS)
    pairs: dict[Case, list[Pair]] = {
        Case(workload, point): [] for workload in workloads for point in options.points
    }
    for number in range(options.pairs):
        old, new = (resplock_of(data_parent(), options.nodes, each) for each in (release, CHECKOUT))
        order = (old, new) if number % 2 == 0 else (new, old)
        with ExitStack() as stack:
            for server in order:
                stack.enter_context(server.secured(security))
            # Discarded: the first run includes work that a new node does once.
            measure_in_turns(lockbench, options, order, list(pairs)[-1])
            for case, found in pairs.items():
                progress(
                    f"pair {number + 1} of {options.pairs}, {case.workload}, {case.point} connections"
                )
                runs = measure_in_turns(lockbench, options, order, case)
                found.append((runs[old], runs[new]))
    progress("")
    return pairs


def total_cpu_ms(run: Run) -> float:
    """Return the CPU time of all nodes per 1,000 cycles."""
    return sum(run.cpu_ms_per_1000)


def format_ratio(pairs: list[Pair], value: Callable[[Run], float]) -> str:
    """Format the median ratio of a value, checkout to release, and its confidence interval."""
    ratios = [value(new) / value(old) for old, new in pairs]
    low, high = confidence_interval(ratios)
    return f"**{statistics.median(ratios):.2f}** ({low:.2f} to {high:.2f})"


def format_table(pairs: dict[Case, list[Pair]]) -> str:
    """Format the results as a Markdown table."""
    header = [
        "Workload",
        "Connections",
        "Release, CPU",
        "Checkout, CPU",
        "CPU ratio",
        "Throughput ratio",
    ]
    rows = (
        [
            case.workload,
            str(case.point),
            *(
                f"{statistics.median(map(total_cpu_ms, runs)):.1f}"
                for runs in zip(*found, strict=True)
            ),
            format_ratio(found, total_cpu_ms),
            format_ratio(found, lambda run: run.cycles_per_s),
        ]
        for case, found in pairs.items()
    )
    return table(header, rows)


def regressions(pairs: dict[Case, list[Pair]]) -> list[str]:
    """Describe each case in which the checkout certainly exceeds CPU_RATIO_MAX."""
    found = []
    for case, runs in pairs.items():
        low, _ = confidence_interval([total_cpu_ms(new) / total_cpu_ms(old) for old, new in runs])
        if low > CPU_RATIO_MAX:
            found.append(
                f"CPU ratio of {case.workload} at {case.point}: {low:.2f} or more, at most {CPU_RATIO_MAX}"
            )
    return found


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.release", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument(
        "release",
        nargs="?",
        default=LAST_RELEASE,
        help="a version or a checkout (default: %(default)s)",
    )
    parser.add_argument("--nodes", type=int, default=1, help="number of nodes (default: 1)")
    parser.add_argument("--pairs", type=int, default=10, help="runs per version (default: 10)")
    parser.add_argument(
        "--seconds", type=float, default=2, help="duration of each pair (default: 2)"
    )
    parser.add_argument(
        "--warmup", type=float, default=0.3, help="warm-up seconds per pair (default: 0.3)"
    )
    parser.add_argument(
        "--points",
        type=parse_points,
        default=POINTS,
        metavar="LIST",
        help="a list of CONNECTIONS or CONNECTIONSxPIPELINE (default: 1,16,64,256,16x16)",
    )
    parser.add_argument("--only", choices=list(WORKLOADS), help="measure only this workload")
    parser.add_argument(
        "--check",
        action="store_true",
        help=f"exit with status 1 if a CPU ratio is certainly above {CPU_RATIO_MAX}",
    )
    parser.add_argument(
        "--deployed", action="store_true", help="use TLS and a password, and connect to all nodes"
    )
    options = parser.parse_args()
    if options.nodes < 1 or options.pairs < 1 or options.seconds <= 0 or options.warmup < 0:
        parser.error("--nodes, --pairs and --seconds must be positive, --warmup at least 0")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    release = find_release(options.release)
    versions = f"release: {release.version()}; checkout: {CHECKOUT.version()}"
    if release.is_compiled() != CHECKOUT.is_compiled():
        raise BenchError(f"only one of the versions is compiled ({versions})")
    header = report_header(data_parent(), versions)
    print(f"{header}; nodes: {options.nodes}; pairs: {options.pairs}", flush=True)
    pairs = measure_pairs(release, options)
    print(format_table(pairs))
    interval = "95% confidence interval" if options.pairs >= 6 else "range"
    print(f"CPU is in milliseconds per 1,000 cycles. In parentheses: the {interval}.")
    return report_failures(regressions(pairs)) if options.check else 0


if __name__ == "__main__":
    sys.exit(main())
