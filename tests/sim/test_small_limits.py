"""Runs with lowered limits violate no invariant, and do reach those limits."""

from __future__ import annotations

import pytest

from tests.sim.environment.world import S
from tests.sim.knobs import Knobs
from tests.sim.mutants.mutation import STRINGS
from tests.sim.simulation import Simulation, simulate
from tests.sim.small_limits import SMALLEST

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
REACHED = {
    "BATCH_BYTES_MAX", "BATCH_COMMANDS_MAX", "BATCH_COMMANDS_TARGET", "DEADLINES_PRESORTED_PER_TICK",
    "DIGEST_KEYS_BYTES_MAX", "DISCONNECTS_PER_COMMAND", "DRY_RUN_ALWAYS_BATCH_MAX", "FORWARDED_COMMANDS_MAX",
    "MEAN_HOLD_TIMES_MAX", "PROPOSALS_QUEUED_MAX", "QUORUM_ONLY_CLIENTS_MAX", "SLOW_COMMITS",
    "SNAPSHOT_LOG_BYTES_MIN", "WAITERS_MAX", "WATCHED_MAX", "raft.config.READS_PENDING_MAX",
    "state.snapshots.codec._CHUNK_BYTES",
}  # fmt: skip
"""The limits that this run must reach. The others need rarer events, or are not used in a comparison."""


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
    report = Simulation(1, knobs=Knobs(**MIXED, small_limits=SMALLEST | watched)).run()
    assert report.violation == ""
    assert {name for name, limit in watched.items() if limit.is_reached} == REACHED


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1004, 1005, 1176], ids=["memory", "watches", "diverged keys"])
def test_seed_with_small_limits(seed: int) -> None:
    assert simulate(seed).violation == ""
