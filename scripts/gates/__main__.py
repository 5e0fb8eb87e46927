"""Run the gates of CI, or the gates of a release that have not yet passed with their current inputs."""

from __future__ import annotations

import argparse
import fcntl
import sys
from collections.abc import Sequence
from pathlib import Path

from scripts.gates import catalog
from scripts.gates.catalog import Gate
from scripts.gates.inputs import uncommitted_files
from scripts.gates.runner import Result, Runner, summary


def resume(runner: Runner, gates: Sequence[Gate], keeps_going: bool) -> list[Result]:
    """Run the gates that have no stored pass, and return the status of all."""
    failures = {}
    for gate in gates:
        if not runner.stored_result(gate).has_passed:
            result = runner.run(gate, stores_pass=True)
            if not result.has_passed:
                failures[gate] = result
                if not keeps_going:
                    break
    # Hash again, because an edit during a later gate invalidates the earlier passes.
    return [failures.get(gate) or runner.stored_result(gate) for gate in gates]


def main(arguments: Sequence[str], root: Path) -> int:
    """Return 0 if every selected gate has passed."""
    parser = argparse.ArgumentParser(prog="python3 -m scripts.gates", description=__doc__)
    parser.add_argument("check", choices=("ci", "release"))
    parser.add_argument("names", nargs="*", metavar="GATE", help="run only these gates")
    parser.add_argument("--list", action="store_true", help="show each gate's status, and run none")
    parser.add_argument(
        "--keep-going", action="store_true", help="continue after a failure, as CI does"
    )
    options = parser.parse_intermixed_args(arguments)
    known = {gate.name: gate for gate in (catalog.CI if options.check == "ci" else catalog.RELEASE)}
    if unknown := [name for name in options.names if name not in known]:
        parser.error(f"unknown gate {unknown[0]!r}; the gates are {', '.join(known)}")
    gates = [known[name] for name in options.names or known]
    runner = Runner(root)
    if options.list:
        print(summary(gates, [runner.stored_result(gate) for gate in gates]))
        return 0
    if options.check == "release" and (files := uncommitted_files(root)):
        parser.error(f"some gates test HEAD, so commit or remove the changes to {', '.join(files)}")
    with (runner.directory / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            parser.error(f"another check is running in {root}; wait until it ends")
        if options.check == "ci":
            # The passes are in a tracked file, which a contributor's run must leave unchanged.
            results = [runner.run(gate, stores_pass=False) for gate in gates]
        else:
            results = resume(runner, gates, options.keep_going)
    print(f"\n{summary(gates, results)}")
    return int(not all(result.has_passed for result in results))


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:], Path(__file__).resolve().parents[2]))
    except KeyboardInterrupt:
        sys.exit("interrupted; the passes so far are stored")
