"""The command line of bench.deployed."""

import argparse
import sys
import time
from pathlib import Path

import msgspec

from bench import deployed, figures, publish
from bench.clients.lockbench import parse_points
from bench.deployed import plan, report
from bench.deployed.aging import AGING
from bench.deployed.runner import Site
from bench.output import dataset
from bench.output.dataset import ARRIVALS, CONNECTIONS, LIBRARIES, Dataset, part_name
from bench.systems.security import Security
from bench.systems.servers import SPARE_FILES, BenchError, benchmark, data_parent, raise_file_limit

SLOW_SYNCS, LOCAL_DISK = "slow-syncs", "local-disk"
DEFAULTS = {"rounds": 9, "seconds": 0.7, "warmup": 0.2}
"""Nine rounds are the fewest whose confidence interval excludes the highest and the lowest ratio."""
DELAY_CPU_SHARE_MAX = 0.1
"""The share of one core above which the CPU time for delaying a system's syncs distorts its results."""
OUR_LABELS = {
    each.label for each in (*plan.SETUPS, *plan.LIBRARY_SETUPS) if each.system == plan.OURS
}


def measure(options: argparse.Namespace) -> Dataset:
    """Measure every workload on both disks, and save the results after each."""
    points = options.points or plan.POINTS
    raise_file_limit(max(point.connections for point in points) + SPARE_FILES, "--points")
    start, machine = time.monotonic(), figures.describe_machine()
    security = Security(data_parent() / "certs")
    results = figures.empty_results(options)
    parts: dict[str, Dataset] = {}
    # The slow disk is first, because it has more ways to fail.
    for is_slow in [
        disk == SLOW_SYNCS for disk in (SLOW_SYNCS, LOCAL_DISK) if disk not in options.skip
    ]:
        for workload, part in Site(options, security, is_slow).measure():
            if workload == CONNECTIONS and not is_slow:
                results = part
            else:
                parts[part_name(workload, is_slow)] = part
            results.machine, results.arguments, results.parts = (
                machine,
                arguments_of(options),
                parts,
            )
            results.versions = results.versions or part.versions
            results.unpublishable = "the benchmark did not finish"
            results.save(options.json)
            elapsed_s = time.monotonic() - start
            print(f"{elapsed_s:.0f} s: measured {part_name(workload, is_slow)}", flush=True)
    results.unpublishable = unpublishable_reason(options)
    results.save(options.json)
    print(f"Every run is in {options.json}.\n")
    return results


def unpublishable_reason(options: argparse.Namespace) -> str:
    """Return why the results of these options do not belong in the docs, or an empty string."""
    if options.smoke:
        return "it is a smoke test"
    if options.checkout:
        return "it compares checkouts"
    return next(
        (f"it has --skip {part}" for part in options.skip if part in (LOCAL_DISK, AGING)), ""
    )


def arguments_of(options: argparse.Namespace) -> str:
    """Return the options that change what is measured, other than the files of the systems."""
    changed = [name for name, default in DEFAULTS.items() if getattr(options, name) != default]
    words = [f"--{name} {getattr(options, name):g}" for name in changed]
    if options.points:
        words.append(f"--points {','.join(map(str, options.points))}")
    words += [f"--checkout {directory}" for directory in options.checkout]
    return " ".join([*words, *(f"--skip {name}" for name in options.skip)])


def problems_of(results: Dataset) -> list[str]:
    """Return the reasons why the results are invalid. Only the other systems may fail under load."""
    problems = []
    for name, part in {CONNECTIONS: results, **results.parts}.items():
        problems += [
            f"{name}: {label} failed with {point} connections"
            for label, point in part.failed
            if label in OUR_LABELS or plan.is_resplock(label)
        ]
        problems += [
            f"{name}: delaying the syncs of {label} took {each.cpu_s / each.seconds:.0%} of a core"
            for label, each in part.sync_delays.items()
            if each.cpu_s > DELAY_CPU_SHARE_MAX * each.seconds
        ]
    return problems


def load(path: Path) -> Dataset:
    """Read the results of an earlier run. Raises BenchError or OSError."""
    try:
        results = Dataset.load(path)
    except (msgspec.DecodeError, TypeError, AttributeError) as error:
        raise BenchError(f"{path} does not contain benchmark results: {error}") from error
    if dataset.LEADER_ONLY not in results.versions:
        raise BenchError(f"{path} does not contain results of bench.deployed")
    return results


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.deployed", description=deployed.__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    figures.add_peer_options(parser)
    parser.set_defaults(**DEFAULTS)
    parser.add_argument("--rounds", type=int, help="runs per load point (default: %(default)s)")
    parser.add_argument(
        "--seconds",
        type=float,
        help="duration of each run (default: %(default)s), doubled for random arrivals and etcd. "
        + plan.MANY_CONNECTIONS_REMARK.replace("%", "%%"),
    )
    parser.add_argument("--warmup", type=float, help="warm-up seconds (default: %(default)s)")
    parser.add_argument(
        "--points",
        type=parse_points,
        metavar="LIST",
        help="a list of CONNECTIONS or CONNECTIONSxPIPELINE for all systems (default: "
        f"{','.join(map(str, plan.POINTS))}, but only 1,256 for etcd, and for Redis with slow syncs)",
    )
    parser.add_argument(
        "--skip",
        action="append",
        default=[],
        choices=(SLOW_SYNCS, LOCAL_DISK, ARRIVALS, LIBRARIES, AGING),
        help="leave out this part; may be repeated",
    )
    parser.add_argument(
        "--checkout",
        action="append",
        default=[],
        type=Path,
        metavar="DIR",
        help="compare only this checkout, the compiled one in DIR and RedisRaft, in the closed loop with "
        "clients on the leader; may be repeated",
    )
    parser.add_argument(
        "--smoke",
        action="store_true",
        help="only test the benchmark, with the pure-Python build and without aging",
    )
    parser.add_argument(
        "--json",
        type=Path,
        metavar="FILE",
        help="write every run to FILE (default: build/bench/deployed.json)",
    )
    parser.add_argument(
        "--load", type=Path, metavar="FILE", help="use the runs in FILE instead of measuring"
    )
    parser.add_argument("--publish", action="store_true", help="update the docs with the results")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds <= 0 or options.warmup < 0:
        parser.error("--rounds and --seconds must be positive, and --warmup at least 0")
    if options.publish and (reason := unpublishable_reason(options)):
        parser.error(f"the results cannot be published: {reason}")
    if {SLOW_SYNCS, LOCAL_DISK} <= set(options.skip):
        parser.error(f"--skip may name {SLOW_SYNCS} or {LOCAL_DISK}, but not both")
    for directory in options.checkout:
        if not (directory / "resplock" / "server").is_dir():
            parser.error(f"--checkout must be a checkout of resplock, but is {directory}")
    options.json = options.json or data_parent() / "deployed.json"
    if not options.json.parent.is_dir():
        parser.error(f"--json: {options.json.parent} is not a directory")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    results = load(options.load) if options.load else measure(options)
    print(f"{'; '.join(dict.fromkeys(results.versions.values()))}; {results.machine}\n")
    print(report.sections(results))
    if problems := problems_of(results):
        print(*problems, sep="\n", file=sys.stderr)
        return 1
    if options.publish:
        if results.unpublishable:
            raise BenchError(f"the results cannot be published: {results.unpublishable}")
        results.save(publish.DEPLOYED_DATA)
        publish.publish()
    return 0


if __name__ == "__main__":
    sys.exit(main())
