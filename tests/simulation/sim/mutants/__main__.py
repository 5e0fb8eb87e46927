"""Check whether mutants are detected, and by how many seeds. See the package's docstring."""

import argparse
import sys

from tests.simulation.sim.campaign import say
from tests.simulation.sim.mutants import directed
from tests.simulation.sim.mutants.detection import MUTANTS, try_seed
from tests.simulation.sim.mutants.mutation import mutant_applied
from tests.simulation.sim.scenarios import SEEDS


def main() -> int:
    """Return 1 if a test misses its mutant, or if fewer than half of the seeds detect one."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="the mutants (default: all that name a test)")
    parser.add_argument("--trace", type=int, metavar="SEED", help="print the trace of this seed")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in MUTANTS]:
        parser.error(f"no such mutant: {', '.join(unknown)}")
    names = options.names or [name for name, mutant in MUTANTS.items() if mutant.test]
    tested = [name for name in names if MUTANTS[name].test]
    problems = directed.find_problems(tested) if tested else {}
    for name in names:
        if name in tested:
            say(f"{name}: {problems.get(name, 'detected')} ({MUTANTS[name].test})")
        elif options.trace is not None:
            with mutant_applied(name):
                MUTANTS[name].scenario(options.trace, say)
        elif 2 * _count_detections(name) < len(SEEDS):
            problems[name] = "too rare"
            say(f"{name}: too rare; give it knobs that provoke the bug, or a directed test")
    return int(bool(problems))


def _count_detections(name: str) -> int:
    reports = [report for seed in SEEDS if (report := try_seed(name, seed))]
    for report in reports:
        say(f"seed {report.seed}: {report.violation.splitlines()[0][:100]}")
    say(f"{name}: detected by {len(reports)} of {len(SEEDS)} seeds")
    return len(reports)


if __name__ == "__main__":
    sys.exit(main())
