"""`apply` is deterministic: hash order, object identity and randomness never affect the state."""

import os
import random
import subprocess
import sys

import pytest

from tests import ROOT
from tests.unit.state.harness import new_table
from tests.unit.state.seeded_run import digest
from tests.unit.state.twin import STEPS, Chance, image


@pytest.mark.standard
def test_results_do_not_depend_on_hash_seed() -> None:
    program = "from tests.unit.state.seeded_run import digest; print(digest(7))"
    digests = {
        subprocess.run(
            [sys.executable, "-c", program],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": seed},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for seed in ("0", "1", "4242")
    }
    assert digests == {digest(7) + "\n"}


def test_collecting_events_does_not_change_replicated_state() -> None:
    tables = [new_table(), new_table()]
    tables[1].collects_events = tables[1].collects_command_events = True
    rng = random.Random(3)
    chance, index, stamp = Chance(rng), 1, 1
    for _ in range(200):
        stamp += rng.choice(STEPS)
        commands = [chance.command([]) for _ in range(rng.randint(0, 6))]
        outcomes = [table.apply(index, stamp, commands) for table in tables]
        assert outcomes[0] == outcomes[1]
        assert tables[0].take_ended_waits() == tables[1].take_ended_waits()
        assert tables[0].take_events() == []
        index += len(commands) or 1
    assert image(tables[0]) == image(tables[1])
