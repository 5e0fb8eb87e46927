"""Replicas with random records of every kind, and random commands that change those records."""

import random

from resplock.operations import (
    Acquire,
    AcquireOptions,
    BlockingPop,
    Del,
    FunctionLoad,
    HIncrBy,
    HSet,
    ListPop,
    ListPush,
    LMove,
    LoggedQuery,
    LRem,
    LTrim,
    Operation,
    Publish,
    RemoveElements,
    Rename,
    SAdd,
    ScriptLoad,
    Watch,
    ZAdd,
    ZCombine,
    ZPop,
)
from resplock.types import lock_name
from tests.unit.state.harness import ReplicaWithEvents
from tests.unit.state.transactions import Steps
from tests.unit.state.twin import NAMES, Chance

LIBRARY = b"#!lua name=l%d\nredis.register_function('f%d', function() return 1 end)"
"""A function library. Format it with a number for its name and one for its function's name."""
HASH, SET, SCORES, LIST, OTHER = [lock_name(0, each) for each in (b"h", b"s", b"z", b"l", b"o")]
KEYS = (HASH, SET, SCORES, LIST, OTHER)


class Elements:
    """Random collection commands."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng

    def step(self) -> Operation:
        pick = self._rng.choice
        one, two = [b"%d" % self._rng.randint(0, 9) for _ in range(2)]
        score = float(self._rng.randint(-3, 3))
        steps: list[Operation] = [
            HSet(HASH, (one, two)),
            HIncrBy(HASH, one, 1),
            RemoveElements(HASH, "hash", (one, two)),
            SAdd(SET, (one, two)),
            RemoveElements(SET, "set", (one,)),
            ZAdd(SCORES, ((score, one), (score, two))),
            ZAdd(SCORES, ((score, one),), increments=True),
            RemoveElements(SCORES, "zset", (one, two)),
            ZPop(SCORES, 2, pick([True, False])),
            ListPush(LIST, (one, two), pick([True, False])),
            ListPop(LIST, pick([True, False]), pick([None, 2])),
            LRem(LIST, pick([-1, 0, 1]), one),
            LTrim(LIST, pick([0, 1]), pick([-1, 4])),
            LMove((LIST, OTHER), pick([True, False]), pick([True, False])),
            BlockingPop((LIST, OTHER)),
            Del(pick(KEYS)),
            Rename((pick(KEYS), pick(KEYS))),
            LoggedQuery(ZCombine((SCORES, SET), "union")),
            Publish(b"channel", one),
        ]
        return pick(steps)


def random_replica(rng: random.Random) -> ReplicaWithEvents:
    """Return a table with every kind of record: holds, queues, elements, cached replies, watched keys."""
    replica, chance, elements = ReplicaWithEvents(), Chance(rng, is_present=True), Elements(rng)
    replica.apply(Watch((*NAMES, *KEYS)), FunctionLoad(LIBRARY % (1, 1), False))
    replica.apply(ScriptLoad(b"return 1"))
    for number in range(30):
        replica.stamp_ms += rng.choice([0, 1, 40])
        waits = Acquire(
            rng.choice(NAMES), b"w%d" % number, 500, b"r", options=AcquireOptions(blocking=False)
        )
        replica.apply(rng.choice([chance.command([]), waits]), elements.step(), elements.step())
    return replica


def random_steps(rng: random.Random) -> list[Operation]:
    """Return random commands that a transaction may contain."""
    steps, elements = Steps(rng), Elements(rng)
    return [rng.choice([steps, elements]).step() for _ in range(rng.randint(1, 25))]
