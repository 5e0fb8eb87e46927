"""Run a range of seeds, and report the failed ones, the outcomes that occurred, and a digest of all traces.

Without --start, the range begins at a random seed, so that every campaign explores new runs. A check proves
nothing about an outcome that never occurs, so a long campaign also fails if it misses a listed one.
"""

import argparse
import gc
import hashlib
import multiprocessing
import os
import secrets
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Set
from functools import partial

from resplock import compiled
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.report import Report

SEEDS_FOR_COVERAGE = 200
"""A campaign of at least this many seeds must reach every listed outcome."""

_BAR_WIDTH = 30
_START_MAX = 10**12

type Simulate = Callable[..., Report]
"""Runs a seed. An optional second argument receives the lines of its trace."""


def argument_parser(description: str | None = __doc__) -> argparse.ArgumentParser:
    """Return a parser for the arguments that all simulators have."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("seed", nargs="?", type=int, help="replay this seed and print its trace")
    parser.add_argument(
        "--seeds",
        type=int,
        default=SEEDS_FOR_COVERAGE,
        help="the number of seeds (default: %(default)s)",
    )
    parser.add_argument("--start", type=int, help="the first seed (default: a random one)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes")
    return parser


def run(simulate: Simulate, outcomes: Set[str], options: argparse.Namespace) -> int:
    """Run the seeds that `options` selects, and return the exit status: 1 for a failure, or else 0."""
    if options.seed is not None:
        report = simulate(options.seed, say)
        state = f"VIOLATION: {report.violation}" if report.violation else "clean"
        say(f"seed {report.seed}: {state}\ndigest {report.digest}")
        return int(bool(report.violation))
    start = secrets.randbelow(_START_MAX) if options.start is None else options.start
    seeds = range(start, start + options.seeds)
    build = "compiled" if compiled.is_in_use() else "pure-Python"
    say(f"{build} build; to repeat this campaign: --start {start} --seeds {len(seeds)}")
    reports = _run_seeds(simulate, seeds, options.jobs)
    is_covered = _report_coverage(reports, outcomes)
    if failed := [str(report.seed) for report in reports if report.violation]:
        say(f"FAILED: {' '.join(failed)}")
    digests = "".join(f"{report.seed} {report.digest}\n" for report in reports)
    digest = hashlib.blake2b(digests.encode(), digest_size=16).hexdigest()
    say(f"digest {digest} of seeds {start}..{seeds.stop - 1}")
    return int(bool(failed) or not is_covered)


def say(text: str = "", end: str = "\n") -> None:
    """Write to stdout immediately."""
    sys.stdout.write(text + end)
    sys.stdout.flush()


def _run_seeds(simulate: Simulate, seeds: range, jobs: int) -> list[Report]:
    """Run the seeds, and show the progress and each violation as it is found."""
    started, reports = time.monotonic(), []
    for report in _reports(partial(_run_seed, simulate), seeds, jobs):
        reports.append(report)
        if report.violation:
            first_line = report.violation.splitlines()[0]
            say(f"\r{'':<{_BAR_WIDTH + 60}}\rseed {report.seed}: {first_line}")
        if sys.stdout.isatty() or len(reports) == len(seeds):
            _draw_progress(reports, len(seeds), time.monotonic() - started)
    say()
    return reports


def _reports(run_seed: Callable[[int], Report], seeds: range, jobs: int) -> Iterator[Report]:
    """Yield the reports in seed order."""
    if jobs <= 1:
        yield from map(run_seed, seeds)
        return
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        yield from pool.imap(run_seed, seeds)


def _run_seed(simulate: Simulate, seed: int) -> Report:
    """Run one seed. Almost all its objects live until the end, so collect garbage only then."""
    gc.disable()
    try:
        return simulate(seed)
    finally:
        gc.enable()
        gc.collect(0)


def _draw_progress(reports: list[Report], total: int, elapsed_s: float) -> None:
    filled = _BAR_WIDTH * len(reports) // total
    bar = "#" * filled + "." * (_BAR_WIDTH - filled)
    rate = sum(report.virtual_us for report in reports) / S / max(elapsed_s, 1e-9)
    failed = sum(bool(report.violation) for report in reports)
    say(f"\r[{bar}] {len(reports)}/{total}  {rate:,.0f} virtual s/s  {failed} failed ", end="")


def _report_coverage(reports: list[Report], outcomes: Set[str]) -> bool:
    """Print what the runs reached, and what they did not. Return whether that is enough."""
    totals = sum((report.coverage for report in reports), Counter[str]())
    runs = Counter(outcome for report in reports for outcome in +report.coverage)
    say(f"{'seeds':>6} {'times':>10}  outcome")
    for outcome in sorted(totals):
        say(f"{runs[outcome]:>6} {totals[outcome]:>10}  {outcome}")
    if histories := sum(report.histories for report in reports):
        undecided = sum(report.undecided for report in reports)
        say(
            f"linearizability undecided for {undecided} of {histories} lock histories "
            f"({undecided / histories:.2%})"
        )
    missed = sorted(outcomes - totals.keys())
    is_enough = not missed or len(reports) < SEEDS_FOR_COVERAGE
    if missed:
        say(f"{'' if is_enough else 'FAILED: '}never reached: {', '.join(missed)}")
    return is_enough
