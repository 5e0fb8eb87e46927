"""Random logs that aim at no particular rule, and so can reveal a change that was given no flag."""

import random
from unittest import mock

from resplock import operations as ops
from tests import ROOT
from tests.release.formats.commands import Commands, scripts_in
from tests.release.formats.log_builder import LogBuilder, can_be_logged
from tests.simulation.explore.locks.alphabets import ALPHABETS
from tests.simulation.explore.locks.space import LockSpace
from tests.simulation.explore.locks.steps import Action, Alphabet
from tests.simulation.explore.locks.world import World
from tests.unit.state.harness import new_table

_STEPS = 40
_UNLOGGED = (Action.BACKUP, Action.RESTORE)


def walk(alphabet: Alphabet, seed: str) -> LogBuilder:
    """Return the log of one random path through an alphabet of the exhaustive search."""
    rng, log, space, apply = random.Random(seed), LogBuilder(), LockSpace(alphabet), World._apply

    def apply_and_log(world: World, operation: ops.Operation, connection: int) -> ops.Answer:
        log.index, log.now_ms = world.index, world.now_ms
        log.send(operation, connection=connection)
        return apply(world, operation, connection)

    if any(step.action is Action.LAG for step in alphabet.steps):
        log.limits["EXPIRATIONS_PER_ENTRY"] = 0
    world, upgrade_step = space.initial(), rng.choice((0, 0, 0, _STEPS // 3))
    with mock.patch.object(World, "_apply", apply_and_log):
        for number in range(_STEPS):
            if number == upgrade_step:
                log.upgrade()
            steps = [each for each in space.steps(world) if each.action not in _UNLOGGED]
            # Frequent ticks would end most holds before a second command meets them.
            weights = [0.3 if each.action is Action.TICK else 1 for each in steps]
            world = space.after(world, rng.choices(steps, weights)[0])
    return log


def walks(version: str, stride: int) -> dict[str, LogBuilder]:
    """Return a walk through one in `stride` alphabets. Each release gets other ones."""
    names = random.Random(version).sample(sorted(ALPHABETS), len(ALPHABETS) // stride)
    return {name: walk(ALPHABETS[name], f"{version} {name}") for name in sorted(names)}


def at_memory_limit(level: int) -> LogBuilder:
    """Return random commands of every type, while the memory limit moves around the size of the data."""
    rng, log, table = random.Random(level), LogBuilder(), new_table(level)
    commands = Commands(rng, table, scripts_in(ROOT / "tests/unit/state"), [])
    log.limits["MEMORY_RESERVE_BYTES_MIN"] = 4_000
    for number in range(200):
        if number % 10 == 0:
            log.limit_memory(int(table.memory.used_bytes * rng.uniform(0.3, 1.1)) + 1)
        log.now_ms += rng.choice((0, 5, 700))
        batch = [commands.draw() for _ in range(6)]
        batch = [each for each in batch if can_be_logged(each, level)]
        table.apply(log.index, log.now_ms, batch)
        log.send(*batch, connection=rng.randint(1, 3))
    return log
