"""The phase with slow links must provide what I96 assumes: a link that is faster than the writes."""

from __future__ import annotations

from dataclasses import replace

from tests.simulation.sim.environment.world import S
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.mutants.slow_links import SLOW_LINK
from tests.simulation.sim.simulation import Simulation


def test_link_is_sized_for_traffic_after_upgrade() -> None:
    """The leader rejects the new command until it raises the feature level, and then logs far more.

    Without faults, the upgrade starts just before the phase, and the follower's outage would postpone it.
    """
    upgrade = {"is_upgrade": True, "pioneers": 3, "clients": 1, "operations_per_s": 5}
    short = {"faulty": 1 * S, "healed": 7 * S}
    report = Simulation(1, knobs=replace(Knobs(), **SLOW_LINK | upgrade | short)).run()
    assert report.violation == ""
    assert report.coverage["slow link phases"] == 1
