"""Run the trials and print their results. Exit with status 1 if any fails."""

import argparse
import shutil
import signal
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from time import monotonic

from tests.clients.compat.production.deployment import ROUTES, Deployment
from tests.clients.compat.production.libraries import LIBRARIES
from tests.clients.compat.production.trials import FAULTS, run_trial
from tests.framework import network

TRIALS = [
    (route, fault)
    for route, fault in product(ROUTES, FAULTS)
    if route != "direct" or fault == "restart"  # the other faults take away its only node
]
SLICE_TRIALS = [("direct", "restart"), ("sentinel", "isolated-leader")]
SLICE_LIBRARIES = ("redis-py", "redis-semaphore")


def report_trial(route: str, fault: str, libraries: Sequence[str], python: str) -> bool:
    """Run one trial, and return whether it passed. The logs of a failed trial are kept."""
    directory, start_s = Path(tempfile.mkdtemp(prefix="resplock-production-")), monotonic()
    print(f"{route}, {fault} ({directory})", flush=True)
    with ExitStack() as cleanup:
        deployment = Deployment(directory, route, libraries, python, cleanup)
        applications = run_trial(deployment, FAULTS[fault], libraries)
    for each in applications:
        grants = sum(len(worker.holds) for worker in each.workers)
        times = "".join(f", {name}: {time_s:.1f} s" for name, time_s in each.recoveries_s.items())
        print(
            f"  {each.library:16} {'FAILED' if each.problems else 'passed'}  {grants} grants{times}"
        )
        for problem in each.problems:
            print(f"      {problem}")
    print(f"  took {monotonic() - start_s:.0f} s", flush=True)
    if has_passed := not any(each.problems for each in applications):
        shutil.rmtree(directory)
    return has_passed


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.clients.compat.production", description=__doc__
    )
    parser.add_argument("--route", nargs="+", choices=ROUTES, default=ROUTES)
    parser.add_argument("--fault", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--library", nargs="+", choices=LIBRARIES)
    parser.add_argument("--slice", action="store_true", help="run only CI's trials and libraries")
    parser.add_argument("--python", default=sys.executable, help="the servers' interpreter")
    options = parser.parse_args()
    libraries = options.library or (SLICE_LIBRARIES if options.slice else LIBRARIES)
    trials = [
        (route, fault)
        for route, fault in (SLICE_TRIALS if options.slice else TRIALS)
        if route in options.route and fault in options.fault
    ]
    if not trials:
        parser.error("no trial has this route and fault")
    if reason := network.skip_reason():
        parser.error(reason)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # to stop the servers
    python = str(Path(options.python).absolute())
    results = [report_trial(route, fault, libraries, python) for route, fault in trials]
    print(f"{sum(results)} of {len(results)} trials passed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
