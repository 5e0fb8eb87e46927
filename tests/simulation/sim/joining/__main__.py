"""The entry point of `python -m tests.simulation.sim.joining`."""

import sys

from tests.simulation.sim import campaign, outcomes
from tests.simulation.sim.joining.scenario import simulate

if __name__ == "__main__":
    sys.exit(campaign.run(simulate, outcomes.JOINING, campaign.argument_parser().parse_args()))
