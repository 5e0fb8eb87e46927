"""Runs with lowered limits violate no invariant, and do reach those limits."""

import pytest

from tests.simulation.sim.environment.world import S
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.scenarios import SEEDS, STRINGS
from tests.simulation.sim.simulation import Simulation
from tests.simulation.sim.small_limits import REACHED, SMALLEST

pytestmark = pytest.mark.timeout(300)

MIXED = STRINGS | {
    "strings": 0.3,
    "clients": 24,
    "workers": 6,
    "operations_per_s": 60,
    "kinds": ("exclusive", "shared"),
    "snapshot_entries": 150,
    "compare_every_ms": 1_500,
    "faults": {"pause": 1 * S, "corrupt": 1 * S},
    "faulty": 4 * S,
    "healed": 6 * S,
}


class WatchedLimit(int):
    """A limit that records whether it was compared with a number at least as large."""

    is_reached = False

    def _compare(self, other: int) -> int:
        self.is_reached |= other >= int(self)
        return int(self) - other

    def __lt__(self, other: int) -> bool:
        return self._compare(other) < 0

    def __le__(self, other: int) -> bool:
        return self._compare(other) <= 0

    def __gt__(self, other: int) -> bool:
        return self._compare(other) > 0

    def __ge__(self, other: int) -> bool:
        return self._compare(other) >= 0


def test_run_reaches_smallest_limits_without_violation() -> None:
    watched = {name: WatchedLimit(SMALLEST[name]) for name in REACHED}
    for seed in SEEDS:
        report = Simulation(seed, knobs=Knobs(**MIXED, small_limits=SMALLEST | watched)).run()
        assert report.violation == ""
        if all(limit.is_reached for limit in watched.values()):
            break
    assert {name for name, limit in watched.items() if limit.is_reached} == REACHED
