"""Mutants of the indexes over holds and waiters: see `tests.simulation.sim.mutants`."""

from typing import Any

from resplock.state.components.hold_index import HoldIndex
from resplock.state.store import Store
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with
from tests.simulation.sim.scenarios import QUEUES

SHARED = QUEUES | {"several": 0.0, "keys": 2, "kinds": ("shared", "semaphore")}
"""Knobs for a run in which locks have several holders."""


@detected_by("unit/state/locks/test_many_holders.py", "test_snapshots_and_digests_match_0_11_0")
def renewal_keeps_old_end_time_in_hold_index(patch: Patch) -> None:
    """I11: the hold index keeps the end time from before the renewal, and the hold expires early."""
    real = HoldIndex._replace

    def replace(self: HoldIndex[Any], key: int, hold: Any) -> None:
        old = self._at(key)
        real(self, key, hold)
        if 0 < old.ends_ms < hold.ends_ms:
            real(self, key, old)
            for block in self._blocks:
                if key in block.keys:
                    block.holds[block.keys.index(key)] = hold

    patch.setattr(HoldIndex, "_replace", replace)


@mutant_with(**SHARED)
def released_owner_stays_in_hold_index(patch: Patch) -> None:
    """I11: a lookup of the released owner returns another owner's hold."""
    real = HoldIndex._remove

    def remove(self: HoldIndex[Any], key: int) -> None:
        shards = self._shards
        real(self, key)
        self._shards = shards

    patch.setattr(HoldIndex, "_remove", remove)


@mutant_with(**QUEUES | {"disturbs": 0.8, "vanishes": 0.2})
def disconnected_waiter_is_not_indexed(patch: Patch) -> None:
    """I11: a disconnected waiter stays in the queue, and is granted the lock."""
    patch.setattr(Store, "_index_disconnected_waiters", lambda self, places: None)
