"""Random schedules of three whole nodes: see `tests.node.schedule`. A seed reproduces a run."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from tests.node.schedule import Schedule

SEEDS_A_PART, PARTS = 25, 2
MET = {
    "Granted", "InDoubt", "NoLeader", "Moved", "NotProposed", "refused by a read", "queries",
    "ForwardCommands", "ForwardQueries", "ForwardAdminRequest", "flaps", "wipes", "snapshots",
}  # fmt: skip
"""What each part has to come across: a checker that sees nothing finds nothing."""


@pytest.mark.parametrize("part", range(PARTS))
def test_clients_are_answered_truthfully_and_in_order(part: int) -> None:
    met: Counter[str] = Counter()
    for seed in range(part * SEEDS_A_PART, (part + 1) * SEEDS_A_PART):
        try:
            met += Schedule(seed).run().coverage
        except AssertionError as error:
            raise AssertionError(f"Schedule({seed}).run() fails: {error}") from error
    assert MET - set(met) == set()


def test_a_seed_is_one_run() -> None:
    """The same log, whatever else the process has done."""
    first = Schedule(7).run().history
    random.Random(99).random()
    assert Schedule(7).run().history == first
