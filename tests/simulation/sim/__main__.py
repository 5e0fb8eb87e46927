"""The entry point of `python -m tests.simulation.sim`. See the package's docstring."""

import sys

from resplock import compiled

if __name__ == "__main__":
    if "--pure-python" not in sys.argv:
        # This precedes the imports. The compiled I/O layer would accept no simulated engine or clock.
        compiled.choose(exclude=("resplock.server.",))
    from tests.simulation.sim import campaign, outcomes
    from tests.simulation.sim.simulation import simulate

    parser = campaign.argument_parser()
    parser.add_argument("--pure-python", action="store_true", help="ignore the compiled build")
    sys.exit(campaign.run(simulate, outcomes.MAIN, parser.parse_args()))
