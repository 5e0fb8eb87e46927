"""Run the Python client in the simulator: random seeds, or a sweep of short scripts."""

import argparse
import secrets
import sys
from collections import Counter

from tests.simulation.sim.client.mutants import MUTANTS, mutant_applied
from tests.simulation.sim.client.plans import Faults, describe, parse_faults
from tests.simulation.sim.client.seeds import simulate
from tests.simulation.sim.client.sweep import SCRIPTS, run, sweep


def main(argv: list[str] | None = None) -> None:
    """Run the command line. Exit with status 1 if a run failed."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulation.sim.client", description=__doc__
    )
    parser.add_argument("seed", nargs="?", type=int, help="replay this seed and print its trace")
    parser.add_argument("--seeds", type=int, default=100, help="the number of seeds (default: 100)")
    parser.add_argument("--start", type=int, help="the first seed (default: a random one)")
    parser.add_argument("--sweep", nargs="*", choices=SCRIPTS, help="sweep these scripts, or all")
    parser.add_argument("--depth", type=int, default=1, help="the faults per run (default: 1)")
    parser.add_argument("--script", choices=SCRIPTS, help="replay this script and print its trace")
    parser.add_argument(
        "--fault",
        action="append",
        default=[],
        help="a fault for the script, or for each run of the sweep, such as late:LOCK.RELEASE:1",
    )
    parser.add_argument("--mutant", choices=MUTANTS, metavar="NAME", help="run with this mutant")
    options = parser.parse_args(argv)
    with mutant_applied(options.mutant):
        sys.exit(int(_has_violation(options)))


def _has_violation(options: argparse.Namespace) -> bool:
    faults = parse_faults(options.fault)
    if options.script:
        return bool(run(SCRIPTS[options.script], faults, _say).violation)
    if options.sweep is not None:
        return sum(_sweep(name, options.depth, faults) for name in options.sweep or SCRIPTS) > 0
    if options.seed is not None:
        return bool(simulate(options.seed, _say)[0])
    start = secrets.randbelow(10**12) if options.start is None else options.start
    return _run_seeds(range(start, start + options.seeds)) > 0


def _say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def _sweep(name: str, depth: int, faults: Faults) -> int:
    runs = failed = 0
    for outcome in sweep(SCRIPTS[name], depth, faults=faults):
        runs += 1
        if outcome.violation:
            failed += 1
            _say(f"--script {name} {describe(outcome.faults)}: {outcome.violation}")
    _say(f"{name}: {failed} of {runs} runs failed, at depth {depth}")
    return failed


def _run_seeds(seeds: range) -> int:
    _say(f"to repeat this campaign: --start {seeds.start} --seeds {len(seeds)}")
    failed, coverage = 0, Counter[str]()
    for seed in seeds:
        violation, cluster = simulate(seed)
        coverage += cluster.coverage
        if violation:
            failed += 1
            _say(f"seed {seed}: {violation}")
    _say(", ".join(f"{count} {event}" for event, count in sorted(coverage.items())))
    _say(f"{failed} of {len(seeds)} seeds failed")
    return failed
