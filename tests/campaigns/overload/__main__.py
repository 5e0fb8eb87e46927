"""Overload three real nodes with redis-benchmark and redis-cli. The exit status is 1 if a load fails."""

import argparse
import resource
import secrets
import shutil
import sys
import tempfile
import time
from collections.abc import Iterable
from itertools import chain, islice, takewhile
from pathlib import Path

from tests.campaigns.overload import drill, loads
from tests.campaigns.overload.drill import Outcome, Setup
from tests.campaigns.overload.loads import Load

_DESCRIPTORS = 8_192
_SEARCHED_LOADS = 1_000


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.campaigns.overload", description=__doc__)
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--slice", action="store_true", help="run the loads of CI; implies --noisy")
    mode("--find-limit", action="store_true", help="raise the load until a holder loses its lock")
    mode("--only", metavar="TEXT", help="run the seed's first load whose name contains TEXT")
    option = parser.add_argument
    option("--minutes", type=float, default=8, help="add random loads until this time (default 8)")
    option("--seed", type=int, default=secrets.randbelow(10**6), help="selects the random loads")
    option("--noisy", action="store_true", help="use longer timeouts, for a shared machine")
    option("--checkout", type=Path, metavar="DIR", help="run the nodes of another checkout")
    return parser.parse_args()


def _run(load: Load, setup: Setup) -> Outcome:
    """Run a load and print its row. Keep the logs only if it fails."""
    print(f"{load!s:55}", end="", flush=True)
    directory = Path(tempfile.mkdtemp(prefix="resplock-overload-"))
    outcome = drill.run(load, setup, directory)
    print(
        f"{outcome.commands:10,} {outcome.seconds:7.1f} {outcome.peak_mib:8} {outcome.elections:9} "
        f"{outcome.ttl_left_s:6.1f} s  {'FAILED' if outcome.problems else 'ok'}"
    )
    if outcome.problems:
        print(*(f"    {line}" for line in (*outcome.problems, f"logs: {directory}")), sep="\n")
    else:
        shutil.rmtree(directory)
    return outcome


def _find_limit(setup: Setup) -> int:
    """Print the first step at which a holder loses its lock. Return 1 if no step passes."""
    served = None
    for load in loads.STEPS:
        outcome = _run(load, setup)
        if outcome.has_lost_lock:
            print(f"A holder lost its {drill.TTL_S} s lock at: {load}")
            break
        if not outcome.problems:
            served = load
    else:
        print("No step ended with a lost lock on a running cluster.")
    print(f"The highest load that passed all checks: {served}")
    return int(served is None)


def _select(arguments: argparse.Namespace) -> Iterable[Load]:
    if arguments.slice:
        return loads.SLICE
    sample = loads.sample(arguments.seed)
    if arguments.only:
        known = chain(loads.FIXED, loads.STEPS, islice(sample, _SEARCHED_LOADS))
        return [load for load in known if arguments.only in str(load)][:1]
    end_s = time.monotonic() + 60 * arguments.minutes
    return chain(loads.FIXED, takewhile(lambda _: time.monotonic() < end_s, sample))


def main() -> int:
    arguments = _arguments()
    # redis-benchmark inherits the limit, and does not raise it.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(_DESCRIPTORS, hard)), hard))
    if arguments.checkout and not (arguments.checkout / "resplock" / "server").is_dir():
        sys.exit(f"--checkout must be a checkout of resplock, but is {arguments.checkout}")
    setup = Setup(arguments.slice or arguments.noisy, arguments.checkout)
    print(f"{f'load (seed {arguments.seed})':55}  commands seconds peak MiB elections TTL left")
    if arguments.find_limit:
        return _find_limit(setup)
    passed = [not _run(load, setup).problems for load in _select(arguments)]
    print(f"{sum(passed)} of {len(passed)} loads passed")
    return int(not passed or not all(passed))


if __name__ == "__main__":
    sys.exit(main())
