"""The entry point of `python -m tests.simulation.sim.pipelines`."""

import sys

from tests.simulation.sim import campaign, outcomes
from tests.simulation.sim.pipelines.scenario import simulate

if __name__ == "__main__":
    sys.exit(campaign.run(simulate, outcomes.PIPELINES, campaign.argument_parser().parse_args()))
