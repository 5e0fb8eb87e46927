"""Compare the Go SDK with redsync: uncontended lock cycles per second, and client CPU time per cycle.

Both libraries run in one process (gobench/) against the same server, in pairs of runs whose order
alternates. The CPU time excludes the server. Each ratio is the median of the per-pair ratios.
"""

import argparse
import json
import statistics
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench.output.results import Measurement, run
from bench.systems.servers import ROOT, Resplock, data_parent, fetch_go, output_of, report_header

SOURCE = ROOT / "bench" / "gobench"
METRICS = (("cycles_per_s", "lock cycles", "/s"), ("cpu_us", "CPU time per cycle", "us"))


def compare(
    program: str, server: Resplock, goroutines: int, options: argparse.Namespace
) -> Iterator[Measurement]:
    command = [
        *(program, f"-address={server.host}:{server.port}", f"-goroutines={goroutines}"),
        *(f"-cycles={options.cycles}", f"-pairs={options.pairs}"),
    ]
    runs = [json.loads(line) for line in output_of(command).splitlines()]
    for metric, title, unit in METRICS:
        ours, theirs = (
            [each[metric] for each in runs if each["library"] == library]
            for library in ("resplock", "redsync")
        )
        ratios = [one / other for one, other in zip(ours, theirs, strict=True)]
        what = f"concurrency {goroutines}, {title}"
        yield Measurement(f"{what}: resplock", statistics.median(ours), unit)
        yield Measurement(f"{what}: redsync", statistics.median(theirs), unit)
        yield Measurement(f"{what}: ratio", statistics.median(ratios), "")


def measure(options: argparse.Namespace) -> Iterator[Measurement]:
    go = fetch_go()
    parent = data_parent()
    with tempfile.TemporaryDirectory() as directory:
        program = f"{directory}/gobench"
        output_of([go, "build", "-o", program], SOURCE)
        redsync = output_of([go, "list", "-m", "github.com/go-redsync/redsync/v4"], SOURCE)
        versions = output_of([go, "env", "GOVERSION"]), f"redsync {redsync.split()[1]}"
        with Resplock(parent) as server:
            print(
                f"{report_header(parent, server.version(), *versions)}; "
                f"{options.pairs} pairs of {options.cycles} cycles in alternating order"
            )
            for goroutines in options.goroutines:
                yield from compare(program, server, goroutines, options)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.go_client", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--cycles", type=int, default=1000, help="cycles per run (default: 1000)")
    parser.add_argument("--pairs", type=int, default=21, help="runs per library (default: 21)")
    parser.add_argument(
        "--goroutines", type=int, nargs="+", default=[1, 50], help="concurrency (default: 1 50)"
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to FILE")
    options = parser.parse_args()
    if min(options.cycles, options.pairs, *options.goroutines) < 1:
        parser.error("--cycles, --pairs and --goroutines must be at least 1")
    return options


def main() -> int:
    options = parse_options()
    options.check = False
    return run("bench.go_client", measure(options), options)


if __name__ == "__main__":
    sys.exit(main())
