"""A reproducible run of random log entries, which tests repeat in other processes."""

import hashlib
import random

from resplock.operations import Granted, WaitEnded, encode_batch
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
