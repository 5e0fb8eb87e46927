"""Check that a leader under full load causes no spurious elections.

Requires the repository's .venv and gcc. `make bench-stability` installs them and runs this
benchmark.

Three nodes run on this machine while lockbench.c saturates the leader. If the load delays
heartbeats too long, the followers elect a new leader and the term increases, which counts as a
failure.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, NamedTuple

from bench.clients.lockbench import Lockbench, parse_point, parse_result
from bench.output.report import Point
from bench.output.terminal import bar, progress
from bench.systems.cluster import Cluster
from bench.systems.servers import benchmark, data_parent, report_header

WATCH_S = 1.0
WARMUP_S = 1.0


class Result(NamedTuple):
    """The result of one stability run."""

    minutes: float
    leaders: tuple[str, str]
    """The leader's ID before and after the run."""
    terms: tuple[int, int]
    """The highest term of any node before and after the run."""
    changes: list[str]
    """A description of each observed term increase, with the time since the start."""
    load: dict[str, Any]
    """The parsed output of lockbench."""

    @property
    def elections(self) -> int:
        """The number of elections, measured as the increase of the term."""
        return self.terms[1] - self.terms[0]

    @property
    def is_clean(self) -> bool:
        """Whether the run had no elections and no errors."""
        return not self.elections and not self.load["errors"]


def measure(cluster: Cluster, lockbench: Lockbench, point: Point, minutes: float) -> Result:
    """Put the leader under load for `minutes`, and record every term increase."""
    leader = cluster.wait_until_healthy()
    term = first_term = max(cluster.terms().values())
    changes: list[str] = []
    process = subprocess.Popen(
        lockbench.command(leader, point, minutes * 60, WARMUP_S),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    began = time.monotonic()
    try:
        while process.poll() is None:
            passed_s = time.monotonic() - began
            term_now = max(cluster.terms().values(), default=term)
            if term_now > term:
                changes.append(f"{passed_s:,.0f} s: term {term} -> {term_now}")
                term = term_now
            progress(f"{bar(passed_s, minutes * 60)} term {term}, {len(changes)} elections")
            time.sleep(WATCH_S)
        output, errors = process.communicate()
    finally:
        process.kill()
        process.wait()
        progress("")
    leader_after = cluster.wait_until_healthy()
    last_term = max(cluster.terms().values())
    return Result(
        minutes,
        (leader.id, leader_after.id),
        (first_term, last_term),
        changes,
        parse_result(output, errors),
    )


def show(point: Point, result: Result) -> None:
    """Print the result as a table."""
    load = result.load
    cycles = load["all_cycles"]
    lines = [
        ("connections", str(point)),
        ("minutes of load", f"{result.minutes:g}"),
        ("acquire-release cycles", f"{cycles:,}"),
        ("cycles per second", f"{load['cycles_per_s']:,.0f}"),
        ("acquire latency, p99", f"{load['acquire_p99_us'] / 1000:,.1f} ms"),
        ("longest time without a reply", f"{load['longest_gap_us'] / 1000:,.1f} ms"),
        ("errors", f"{load['errors']:,}"),
        ("leader, before and after", " ".join(result.leaders)),
        ("term, before and after", " ".join(str(term) for term in result.terms)),
        ("elections", str(result.elections)),
    ]
    for what, value in lines:
        print(f"{what:34} {value}")
    for change in result.changes:
        print(f"  {change}")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.stability",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--minutes", type=float, default=30, help="default: 30")
    parser.add_argument("--nodes", type=int, default=3, help="default: 3")
    parser.add_argument(
        "--point",
        type=parse_point,
        default=Point(64),
        help="CONNECTIONS or CONNECTIONSxPIPELINE, such as 16x16 (default: 64)",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the result to FILE")
    parser.add_argument(
        "--check", action="store_true", help="exit with status 1 if there is an election"
    )
    options = parser.parse_args()
    if options.minutes <= 0 or options.nodes < 1:
        parser.error("--minutes and --nodes must be positive")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    lockbench = Lockbench()
    parent = data_parent()
    with Cluster(parent, options.nodes) as cluster:
        print(report_header(parent, cluster.version()))
        result = measure(cluster, lockbench, options.point, options.minutes)
    show(options.point, result)
    if options.json:
        options.json.write_text(json.dumps(result._asdict(), indent=1) + "\n")
    return 1 if options.check and not result.is_clean else 0


if __name__ == "__main__":
    sys.exit(main())
