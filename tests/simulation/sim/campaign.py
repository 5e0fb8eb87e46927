"""Run a range of seeds, and report the failed ones and a combined digest of all traces.

Without --start, the range begins at a random seed, so that every campaign explores new runs.
"""

import argparse
import gc
import hashlib
import multiprocessing
import os
import secrets
import sys
import time
from collections.abc import Iterator

from resplock import compiled
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.simulation import Report, simulate

_BAR_WIDTH = 30
_START_MAX = 10**12


def main(argv: list[str] | None = None) -> None:
    """Run the command line. Exit with status 1 if a seed failed."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.sim", description=__doc__)
    parser.add_argument("seed", nargs="?", type=int, help="replay this seed and print its trace")
    parser.add_argument("--seeds", type=int, default=100, help="the number of seeds (default: 100)")
    parser.add_argument("--start", type=int, help="the first seed (default: a random one)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes")
    parser.add_argument("--pure-python", action="store_true", help="ignore the compiled build")
    options = parser.parse_args(argv)
    if options.seed is not None:
        sys.exit(_replay(options.seed))
    start = secrets.randbelow(_START_MAX) if options.start is None else options.start
    sys.exit(_campaign(range(start, start + options.seeds), options.jobs))


def _say(text: str = "", end: str = "\n") -> None:
    sys.stdout.write(text + end)
    sys.stdout.flush()


def _replay(seed: int) -> int:
    report = simulate(seed, _say)
    _say(_summary(report))
    return 1 if report.violation else 0


def _campaign(seeds: range, jobs: int) -> int:
    build = "compiled" if compiled.is_in_use() else "pure-Python"
    _say(f"{build} build; to repeat this campaign: --start {seeds.start} --seeds {len(seeds)}")
    started = time.monotonic()
    digest = hashlib.blake2b(digest_size=16)
    failed: list[Report] = []
    virtual_us = calls = faults = histories = unknown = 0
    for done, report in enumerate(_reports(seeds, jobs), 1):
        digest.update(f"{report.seed} {report.digest}\n".encode())
        virtual_us += report.virtual_us
        calls += report.calls
        faults += report.faults
        histories += report.histories
        unknown += report.undecided
        if report.violation:
            failed.append(report)
            _say(
                f"\r{'':<{_BAR_WIDTH + 60}}\rseed {report.seed}: {report.violation.splitlines()[0]}"
            )
        _progress(done, len(seeds), virtual_us, time.monotonic() - started, len(failed))
    _say()
    _say(f"{calls} client commands, {faults} faults, {virtual_us // S} virtual seconds")
    _say(
        f"linearizability undecided for {unknown} of {histories} lock histories "
        f"({unknown / max(histories, 1):.2%})"
    )
    if failed:
        _say(f"FAILED: {' '.join(str(report.seed) for report in failed)}")
    _say(f"digest {digest.hexdigest()} of seeds {seeds.start}..{seeds.stop - 1}")
    return 1 if failed else 0


def _reports(seeds: range, jobs: int) -> Iterator[Report]:
    """Yield the reports in seed order."""
    if jobs <= 1:
        yield from map(_simulate, seeds)
        return
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        yield from pool.imap(_simulate, seeds)


def _simulate(seed: int) -> Report:
    """Run one seed. Almost all its objects live until the end, so collect garbage only then."""
    gc.disable()
    try:
        return simulate(seed)
    finally:
        gc.enable()
        gc.collect(0)


def _progress(done: int, total: int, virtual_us: int, elapsed_s: float, failed: int) -> None:
    """Draw a progress bar. Without a terminal, draw only the final one."""
    if not sys.stdout.isatty() and done < total:
        return
    filled = _BAR_WIDTH * done // total
    rate = virtual_us / S / max(elapsed_s, 1e-9)
    bar = "#" * filled + "." * (_BAR_WIDTH - filled)
    _say(f"\r[{bar}] {done}/{total}  {rate:,.0f} virtual s/s  {failed} failed ", end="")


def _summary(report: Report) -> str:
    state = f"VIOLATION: {report.violation}" if report.violation else "clean"
    return (
        f"seed {report.seed}: {state}\n{report.calls} calls, {report.answered} answered, "
        f"{report.entries} entries, {report.faults} faults, {report.terms} terms, "
        f"{report.transfers} snapshots sent, {report.resumed} of them resumed, "
        f"{report.unfenced_lost} unfenced updates lost\n"
        f"digest {report.digest}"
    )
