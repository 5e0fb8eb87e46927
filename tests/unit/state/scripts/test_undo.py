"""Scripts and transactions that reach a limit leave the state unchanged."""

from __future__ import annotations

import random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireOptions,
    BlockingPop,
    Del,
    Eval,
    Exec,
    FunctionFlush,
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
    Rejected,
    RemoveElements,
    Rename,
    SAdd,
    ScriptFlush,
    ScriptLoad,
    ScriptReply,
    Watch,
    ZAdd,
    ZCombine,
    ZPop,
)
from resplock.script import script_sha1
from resplock.state.table import LockTable
from resplock.types import lock_name
from tests.unit.state.harness import new_table
from tests.unit.state.transactions import Steps
from tests.unit.state.twin import NAMES, Chance, image

LIBRARY = b"#!lua name=l%d\nredis.register_function('f%d', function() return 1 end)"
HASH, SET, SCORES, LIST, OTHER = [lock_name(0, each) for each in (b"h", b"s", b"z", b"l", b"o")]
KEYS = (HASH, SET, SCORES, LIST, OTHER)
FOREVER = b" while true do end"


class Replica:
    """A table that keeps events, and the next index of its log."""

    def __init__(self, level: int = levels.NEWEST) -> None:
        self.table = new_table(level)
        self.table.collects_events = True
        self.index = 1
        self.stamp_ms = 1_000

    def apply(self, *operations: Operation) -> list[Any]:
        outcomes: list[Any] = self.table.apply(self.index, self.stamp_ms, operations)
        self.index += len(operations)
        return outcomes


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


def prepared(rng: random.Random) -> Replica:
    """Return a table with every kind of record: holds, queues, elements, cached replies, watched keys."""
    replica, chance, elements = Replica(), Chance(rng, is_present=True), Elements(rng)
    replica.apply(Watch((*NAMES, *KEYS)), FunctionLoad(LIBRARY % (1, 1), False))
    replica.apply(ScriptLoad(b"return 1"))
    for number in range(30):
        replica.stamp_ms += rng.choice([0, 1, 40])
        waits = Acquire(
            rng.choice(NAMES), b"w%d" % number, 500, b"r", options=AcquireOptions(blocking=False)
        )
        replica.apply(rng.choice([chance.command([]), waits]), elements.step(), elements.step())
    return replica


def steps_of(rng: random.Random) -> list[Operation]:
    """Return random commands that a transaction may contain."""
    steps, elements = Steps(rng), Elements(rng)
    return [rng.choice([steps, elements]).step() for _ in range(rng.randint(1, 25))]


def state_of(table: LockTable) -> tuple[Any, ...]:
    """Return everything that a command may change, whether replicas share it or not."""
    table.check()
    parts = (
        dict(table.watched),
        table.last_change_number,
        list(table.events),
        list(table.ended_waits),
    )
    return (*image(table), *parts, table.scripts.sources(), [each.name for each in table.libraries])


@pytest.mark.standard
@given(st.integers(0, 2**32))
def test_transaction_over_limit_is_rolled_back(seed: int) -> None:
    rng = random.Random(seed)
    replica = prepared(rng)
    replica.apply()
    steps = steps_of(rng)
    for each in (ScriptFlush(), FunctionFlush(), FunctionLoad(LIBRARY % (2, 2), False)):
        steps.insert(rng.randint(0, len(steps)), each)
    before = state_of(replica.table)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "TRANSACTION_STEPS_MAX", rng.randint(1, len(steps) - 1))
        [outcome] = replica.apply(Exec(tuple(steps)))
    assert isinstance(outcome, Rejected)
    assert (outcome.code, outcome.text[:12]) == ("EXECABORT", "Transaction ")
    assert state_of(replica.table) == before
    undisturbed = prepared(random.Random(seed))
    undisturbed.apply()
    undisturbed.index = replica.index
    later = [Chance(rng, is_present=True).command([]) for _ in range(10)]
    assert replica.apply(*later) == undisturbed.apply(*later)
    assert image(replica.table) == image(undisturbed.table)


COMMANDS = b"""
    hset h 1 2|hincrby h 3 1|hdel h 1 2 3|sadd s 1 2|srem s 2|zadd z 1 1 2 2|zincrby z 5 1|zrem z 1
    zpopmin z 2|zremrangebyrank z 0 1|rpush l 1 2|lpush l 3|lpop l|rpop l 2|lrem l 0 1|ltrim l 1 -2
    linsert l before 1 7|rpoplpush l o|lmove o l left right|del h|del l z|rename l o|copy h o replace
    zunionstore o 2 z s|sort l store o|spop s|smove s o 1|set a 1|set a 2 px 50|del a b|getdel c|incr n
    pexpire h 100|persist h|expire a 0|time|publish c m|zmpop 2 z o max|blpop l 1|set b x nx|mset a 1 b 2
    append n 1|lset l 0 9
"""
CALLS = [each.split() for each in COMMANDS.replace(b"\n", b"|").split(b"|") if each.strip()]


@pytest.mark.standard
@given(st.integers(0, 2**32))
def test_script_over_limit_is_rolled_back(seed: int) -> None:
    rng = random.Random(seed)
    replica = prepared(rng)
    calls = [rng.choice(CALLS) for _ in range(rng.randint(1, 30))]
    words = [b"redis.pcall(%b)" % b",".join([b"'%b'" % word for word in call]) for call in calls]
    source = b" ".join(words) + FOREVER
    replica.apply(ScriptLoad(source))
    before = state_of(replica.table)
    [outcome] = replica.apply(Eval(script_sha1(source), KEYS, by_sha=True))
    assert isinstance(outcome, ScriptReply)
    assert outcome.resp2.startswith(b"-ERR the script takes more than ")
    assert state_of(replica.table) == before
