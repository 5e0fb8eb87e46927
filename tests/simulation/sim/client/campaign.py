"""Run the Python client in the simulator: random seeds, or a sweep of short scripts."""

import argparse
import sys

from tests.simulation.sim import campaign, outcomes
from tests.simulation.sim.campaign import say
from tests.simulation.sim.client.mutants import MUTANTS, mutant_applied
from tests.simulation.sim.client.plans import Faults, describe, parse_faults
from tests.simulation.sim.client.seeds import simulate
from tests.simulation.sim.client.sweep import SCRIPTS, run, sweep


def main(argv: list[str] | None = None) -> None:
    """Run the command line. Exit with status 1 if a run failed."""
    parser = campaign.argument_parser(__doc__)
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
        return bool(run(SCRIPTS[options.script], faults, say).violation)
    if options.sweep is not None:
        return sum(_sweep(name, options.depth, faults) for name in options.sweep or SCRIPTS) > 0
    return bool(campaign.run(simulate, outcomes.CLIENT, options))


def _sweep(name: str, depth: int, faults: Faults) -> int:
    runs = failed = 0
    for outcome in sweep(SCRIPTS[name], depth, faults=faults):
        runs += 1
        if outcome.violation:
            failed += 1
            say(f"--script {name} {describe(outcome.faults)}: {outcome.violation}")
    say(f"{name}: {failed} of {runs} runs failed, at depth {depth}")
    return failed
