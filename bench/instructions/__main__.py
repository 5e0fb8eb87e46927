"""The command line of bench.instructions."""

import argparse
import datetime
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import msgspec

from bench import instructions, publish
from bench.instructions import builds, report
from bench.instructions.cluster import CountedCluster, Setup
from bench.instructions.report import Results, Row
from bench.instructions.runner import Case, Runner
from bench.output.terminal import report_failures
from bench.systems.security import Security
from bench.systems.servers import ROOT, BenchError, Build, benchmark, data_parent
from bench.width import loads as width
from bench.width.loads import Load, logged_in, matching, official_cycle, shaped

LOW_RATE = "low-rate"
_LOW_RATE_PAUSE_US = 50_000
LOADS = width.LOADS | {
    LOW_RATE: Load(
        "`official` at 10 cycles per second, all of which the history stores",
        partial(shaped, official_cycle, connections=1),
    )
}
DATA = ROOT / "docs" / "figures-instructions.json"
PAGE = ROOT / "bench" / "RESULTS.md"
PURE_PYTHON, RELEASE_BUILD = "the pure-Python build", "the release build"


def cases_of(options: argparse.Namespace) -> list[Case]:
    """Return the selected loads, after recording their libraries if necessary. Raises BenchError."""
    return [
        Case(
            name,
            LOADS[name].description,
            logged_in(LOADS[name].ours) if options.user else LOADS[name].ours(),
            _LOW_RATE_PAUSE_US if name == LOW_RATE else 0,
        )
        for name in options.loads
    ]


def count(
    cases: list[Case], build: Build, options: argparse.Namespace
) -> Iterator[tuple[str, Row]]:
    """Count the cases on new clusters. Only those with a user get a cluster secret. Raises BenchError."""
    for logs_in in (False, True):
        # Deleting a large fill would take longer than counting a load.
        group = [each for each in cases if each.plan.logs_in == logs_in]
        group.sort(key=lambda each: each.has_large_fill)
        if not group:
            continue
        with tempfile.TemporaryDirectory(prefix="resplock-instructions-") as scratch:
            tls = Security(Path(scratch, "certificates")) if options.tls else None
            setup = Setup(build, tls, options.cache_sim)
            with CountedCluster(setup, Path(scratch), logs_in and not tls) as cluster:
                runner = Runner(cluster, options.keep)
                for case in group:
                    try:
                        yield case.name, runner.count(case)
                    except (BenchError, OSError) as error:
                        raise BenchError(f"{case.name} failed: {error}") from error


def empty_results(build: Build, options: argparse.Namespace) -> Results:
    variants = {
        PURE_PYTHON: not build.is_compiled(),
        RELEASE_BUILD: builds.is_release_build(build),
        "TLS": options.tls,
        "a restricted user": options.user,
    }
    return Results(
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        version=build.version(),
        toolchain=builds.toolchain_of(build),
        variant=[name for name, is_used in variants.items() if is_used],
    )


def require_usable(results: Results, baseline: Results | None, options: argparse.Namespace) -> None:
    """Raise BenchError if the counts could not be checked or published as the options ask."""
    if (baseline or options.publish) and PURE_PYTHON in results.variant:
        raise BenchError("the server is the pure-Python build; run `make compile`")
    if baseline and (reason := report.why_incomparable(results, baseline, options.loads)):
        raise BenchError(
            f"cannot check against {options.check}: {reason}. Make a matching baseline with "
            "--publish, or with --json FILE for --check FILE."
        )
    if options.publish and (results.variant or set(options.loads) != set(LOADS)):
        raise BenchError("--publish needs all loads, without --tls and --user")


def measure(baseline: Results | None, options: argparse.Namespace) -> Results:
    """Count the selected loads, and save the results after each. Raises BenchError."""
    build = Build(options.checkout.resolve())
    if (baseline or options.publish) and builds.is_release_build(build) and build.is_compiled():
        build = builds.compile_copy(build)
    results, start = empty_results(build, options), time.monotonic()
    require_usable(results, baseline, options)
    if options.keep:
        options.keep.mkdir(parents=True, exist_ok=True)
    for name, row in count(cases_of(options), build, options):
        rows = results.rows | {name: row}
        results.rows = {each: rows[each] for each in options.loads if each in rows}
        save(results, options.json)
        print(f"{time.monotonic() - start:.0f} s: counted {name}", file=sys.stderr)
    return results


def save(results: Results, path: Path) -> None:
    path.write_bytes(msgspec.json.format(msgspec.json.encode(results)) + b"\n")


def load(path: Path) -> Results:
    """Read the results of an earlier run. Raises BenchError or OSError."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=Results)
    except msgspec.DecodeError as error:
        raise BenchError(f"{path} has no results of bench.instructions: {error}") from error


def page_with(results: Results) -> str:
    """Return bench/RESULTS.md with these results. Raises BenchError."""
    text = f"{publish.link_to(DATA)} has the same counts.\n\n{report.sections(results)}"
    return publish.with_sections(PAGE, {"instructions": text})


def check(results: Results, baseline: Results) -> int:
    """Print the comparison, and return the exit status."""
    print(f"\n{report.changes(results, baseline)}", flush=True)
    if note := report.toolchain_note(results, baseline):
        print(f"\n{note}", flush=True)
    return report_failures(report.rises(results, baseline))


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.instructions",
        description=instructions.__doc__,
        epilog=width.help_text({name: each.description for name, each in LOADS.items()}),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add(
        "--loads",
        type=partial(matching, list(LOADS)),
        default=list(LOADS),
        metavar="LIST",
        help="names or glob patterns, such as plain,redisson-*",
    )
    add("--checkout", type=Path, default=ROOT, metavar="DIR", help="count the checkout in DIR")
    add("--tls", action="store_true", help="use TLS for clients and between the nodes")
    add("--user", action="store_true", help="log in as a user who is limited to a key prefix")
    add("--cache-sim", action="store_true", help="also simulate the leader's cache misses")
    add("--keep", type=Path, metavar="DIR", help="save the profiles for callgrind_annotate")
    add(
        "--json",
        type=Path,
        metavar="FILE",
        help="write the counts to FILE (default: build/bench/instructions.json)",
    )
    add("--load", type=Path, metavar="FILE", help="use the counts in FILE instead of counting")
    add(
        "--check",
        type=Path,
        nargs="?",
        const=DATA,
        metavar="FILE",
        help=f"fail if a count is over {report.RISE_MAX:.0%}% above the published one, or that in FILE",
    )
    add("--publish", action="store_true", help="store the counts, and update bench/RESULTS.md")
    options = parser.parse_args()
    if not (options.checkout / "resplock" / "server").is_dir():
        parser.error(f"--checkout must be a checkout of resplock, but is {options.checkout}")
    options.json = options.json or data_parent() / "instructions.json"
    if not options.json.parent.is_dir():
        parser.error(f"--json: {options.json.parent} is not a directory")
    return options


@benchmark
def main() -> int:
    options = parse_options()
    baseline = options.check and load(options.check)
    if options.load:
        results = load(options.load)
        if missing := [name for name in options.loads if name not in results.rows]:
            raise BenchError(f"{options.load} has no count for {', '.join(missing)}; see --loads")
        results.rows = {name: results.rows[name] for name in options.loads}
        require_usable(results, baseline, options)
    else:
        results = measure(baseline, options)
    print(report.sections(results))
    if baseline and (status := check(results, baseline)):
        return status
    if options.publish:
        PAGE.write_text(page_with(results))
        save(results, DATA)
    return 0


if __name__ == "__main__":
    sys.exit(main())
