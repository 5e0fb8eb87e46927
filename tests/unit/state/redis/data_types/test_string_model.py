"""String commands and scripts, mixed with locks of every kind, against the reference model."""

import random

import pytest

from resplock import levels
from resplock.operations import (
    KEEP_TTL,
    Append,
    Copy,
    Del,
    DelEx,
    DelMany,
    Eval,
    Expire,
    GetDel,
    GetEx,
    IncrBy,
    IncrByFloat,
    MSet,
    Operation,
    Persist,
    Rename,
    Restore,
    ScriptFlush,
    ScriptLoad,
    SetIf,
    SetRange,
    SetString,
    WaitEnded,
)
from resplock.script import script_sha1
from tests.unit.state.string_model import EXTEND, MEANINGS, RELEASE, TAKE
from tests.unit.state.twin import NAMES, STEPS, TTLS, Chance, Twin

DATABASE = [name for name in NAMES if name[0] == 0]


class StringChance(Chance):
    """Random commands, mostly string commands."""

    def command(self, untold: list[WaitEnded]) -> Operation:
        pick = self.rng.choice
        name, value, ttl = pick(self.names), pick(self.owners), pick(TTLS)
        at = pick([0, 0, 0, self.rng.randint(1, 100_000)])
        match self.rng.randint(0, 32):
            case kind if kind < 12:
                return super().command(untold)
            case kind if kind < 17:
                gives_old, counts = pick([(False, False), (True, False), (False, True)])
                condition = pick(["", "NX", "NX", "XX"])
                ttl = pick([KEEP_TTL, ttl])
                return SetString(name, value, 0 if at else ttl, condition, at, gives_old, counts)
            case 17 | 18:
                return Del(name)
            case 19:
                return pick([DelMany((name, pick(self.names))), Persist(name)])
            case 20:
                wanted = SetIf(
                    name, value, pick(self.owners), pick([True, False]), 0 if at else ttl, at
                )
                return pick([DelEx(name, value, pick([True, True, False])), wanted])
            case 21:
                moves = GetEx(name, pick([KEEP_TTL, ttl]), at, pick(["", "", "no time"]))
                return pick([GetDel(name), moves])
            case 22 | 23:
                condition = pick([(), ("NX",), ("XX",), ("GT",), ("LT",), ("GT", "XX")])
                ms, is_unix = (at, True) if at else (pick([-5, *TTLS]), False)
                return Expire(name, ms, is_unix, condition)
            case 24:
                return pick([ScriptFlush(), ScriptLoad(pick(list(MEANINGS)))])
            case 25:
                values = pick([(b"7", value), (value, value)])
                names = tuple(self.rng.sample(NAMES, 2))
                return pick([IncrBy(name, -3), Append(name, b"1"), MSet(names, values, True)])
            case 26:
                return MSet((name,), (b"12",))
            case 27 | 28:
                names = (name, pick(self.names))
                same = names[0] == names[1]
                copy = Copy(names, pick([True, False]), pick([True, False]))
                return Rename(names, pick([True, False])) if same else pick([copy, Rename(names)])
            case 29:
                restored = Restore(name, value, 0 if at else ttl, at, pick([True, False]))
                return pick([restored, IncrByFloat(name, b"-1.25"), SetRange(name, 2, b"5")])
            case _:
                return self.script()

    def script(self) -> Operation:
        source = self.rng.choice([RELEASE, *MEANINGS])
        names = [self.rng.choice(DATABASE)]
        if source == TAKE:
            names = self.rng.sample(DATABASE, self.rng.randint(1, 3))
        arguments = [self.rng.choice(self.owners)]
        if source != RELEASE:
            arguments.append(b"%d" % self.rng.choice(TTLS if source == EXTEND else TTLS[1:]))
        by_sha = self.rng.random() < 0.5
        script = script_sha1(source) if by_sha else source
        return Eval(script, tuple(names), tuple(arguments), by_sha)


@pytest.mark.standard
@pytest.mark.parametrize("level", [levels.FIRST, levels.RELEASE_0_4, levels.NEWEST])
@pytest.mark.parametrize("seeds", [range(12), range(12, 24)], ids=str)
def test_string_commands_and_locks_match_model(seeds: range, level: int) -> None:
    """After every entry, replies, ended waits, events and LOCK.GET match the model."""
    for seed in seeds:
        rng = random.Random(seed)
        chance, twin = StringChance(rng, is_present=level >= levels.RELEASE_0_4), Twin(level)
        for step in range(60):
            if step % 12 == 11:
                twin.restore()
            commands = [chance.command(twin.untold) for _ in range(rng.randint(0, 4))]
            twin.step(rng.choice(STEPS), commands)
