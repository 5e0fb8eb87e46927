"""`apply` is deterministic: hash order, object identity and randomness never affect the state."""

from __future__ import annotations

import hashlib
import os
import random
import subprocess
import sys

import pytest

from resplock.operations import Granted, WaitEnded, encode_batch
from tests import ROOT
from tests.unit.state.harness import new_table
from tests.unit.state.twin import STEPS, Chance, image


def digest(seed: int) -> str:
    """Return a digest of the replies, events and final state of a run of random entries."""
    rng, table, seen = random.Random(seed), new_table(), hashlib.sha256()
    table.collects_events = True
    chance, index, stamp = Chance(rng), 1, 1
    untold: list[WaitEnded] = []
    for _ in range(600):
        stamp += rng.choice(STEPS)
        commands = [chance.command(untold) for _ in range(rng.randint(0, 6))]
        seen.update(encode_batch(commands))
        seen.update(repr(table.apply(index, stamp, commands)).encode())
        ended = table.take_ended_waits()
        untold += [end for end in ended if isinstance(end.outcome, Granted)]
        seen.update(repr((ended, table.take_events())).encode())
        index += len(commands) or 1
    for chunk in image(table):
        seen.update(chunk)
    return seen.hexdigest()


@pytest.mark.standard
def test_results_do_not_depend_on_hash_seed() -> None:
    program = "from tests.unit.state.test_determinism import digest; print(digest(7))"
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
    tables[1].collects_events = True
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
