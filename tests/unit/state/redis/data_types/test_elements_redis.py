"""Random collection commands, compared with a real redis-server.

They are sent alone, in transactions and in scripts.
"""

import random
from collections.abc import Callable
from typing import Any

import hiredis
import pytest

from resplock import limits
from resplock.errors import CommandError
from resplock.operations import Eval, Exec, ExecResult, LoggedQuery, Query, ScriptReply
from resplock.redis.data_types import GRAMMARS
from resplock.resp.commands import find
from resplock.resp.local_call import LocalCall
from resplock.resp.replies import encode_error, encode_result
from tests.framework.table_invariants import check_table
from tests.framework.tiers import sampled
from tests.unit.resp.real_redis import RealRedis, parsed
from tests.unit.state.redis.data_types import basic_commands
from tests.unit.state.redis.data_types.advanced_commands import (
    CALL,
    KEYS,
    UNORDERED,
    of_hashes_and_lists,
    of_sets,
    of_sorted_sets,
    of_sorting,
    of_waits_for_lists,
)
from tests.unit.state.redis.data_types.wall_clock_table import WallClockTable

NOT_IN_SCRIPTS = ("BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "BZPOPMAX")
"""They can be called there since Redis 7.2."""
TWO_ERRORS = ("ZUNION", "ZINTER", "ZDIFF", "ZUNIONSTORE", "ZINTERSTORE", "ZDIFFSTORE", "ZINTERCARD")
"""Redis looks at the types of their keys before it reads their options."""


class Both:
    """Sends each command to both the lock table and a redis-server."""

    def __init__(self, real: RealRedis) -> None:
        self.ours, self.real = WallClockTable(), real
        real.ask("FLUSHALL")

    def alone(self, words: list[str]) -> tuple[Any, Any]:
        return self.ours.ask(words), self.real.ask(*words)

    def in_transaction(self, words: list[str]) -> tuple[Any, Any]:
        self.real.ask("MULTI")
        self.real.ask(*words)
        theirs = self.real.ask("EXEC")
        if isinstance(theirs, hiredis.ReplyError):
            return None, None  # rejected at queue time
        try:
            bound = find([words[0].encode()]).bind([word.encode() for word in words], 0)
        except CommandError as error:
            return parsed(encode_error(error)), theirs[0]
        assert not isinstance(bound, LocalCall)
        answer = self._apply(Exec((LoggedQuery(bound) if isinstance(bound, Query) else bound,)))
        assert isinstance(answer, ExecResult)
        assert answer.results is not None
        return parsed(encode_result(answer.results[0], 2)), theirs[0]

    def in_script(self, words: list[str]) -> tuple[Any, Any]:
        answer = self._apply(Eval(CALL, (), tuple([word.encode() for word in words])))
        assert isinstance(answer, ScriptReply)
        return parsed(answer.resp2), self.real.ask("EVAL", CALL, "0", *words)

    def _apply(self, operation: Any) -> Any:
        self.ours.index += 1
        table = self.ours.table
        return table.apply(self.ours.index, table.clock_ms, [operation])[0]


def comparable(words: list[str], reply: Any) -> Any:
    """Normalize what Redis leaves unspecified: order, the sign of 0, and which of two errors wins."""
    if words[0] in TWO_ERRORS and isinstance(reply, hiredis.ReplyError):
        return "an error"
    if words[0][0] == "Z" and isinstance(reply, list) and b"-0" in reply:
        reply = [b"0" if word == b"-0" else word for word in reply]
    if words[0].endswith("SCAN") and isinstance(reply, list):
        size = 1 if words[0] == "SSCAN" else 2
        return [reply[0], sorted(zip(*[iter(reply[1])] * size, strict=True))]
    is_unordered = words[0] in UNORDERED or {"BY", "ALPHA"} <= set(words)
    if is_unordered and isinstance(reply, list):
        return sorted(reply)
    return basic_commands.comparable(words, reply)


DRAWS = [
    *(of_sets, of_sorted_sets, of_hashes_and_lists, of_waits_for_lists, of_sorting),
    basic_commands.command,
    *(basic_commands.of_sorted_sets, basic_commands.of_lists),
]


def test_generators_cover_every_collection_command() -> None:
    rng = random.Random(0)
    drawn = {draw(rng)[0].encode() for draw in DRAWS for _ in range(1000)}
    assert GRAMMARS.keys() - drawn == set()


@pytest.mark.parametrize("seed", sampled(range(3), every=3, others=pytest.mark.slow))
@pytest.mark.parametrize("way", ["alone", "in_transaction", "in_script"])
@pytest.mark.parametrize("draw", DRAWS)
def test_random_collection_commands_match_redis(
    draw: Callable[[random.Random], list[str]], way: str, seed: int, real_redis: RealRedis
) -> None:
    rng, both = random.Random(seed), Both(real_redis)
    log: list[str] = []
    for _ in range(600):
        key = rng.choice(KEYS)
        words = [key if word == "k" else word for word in draw(rng)]
        log.append(" ".join(words))
        if way == "in_script" and words[0] in NOT_IN_SCRIPTS:
            continue
        mine, theirs = getattr(both, way)(words)
        assert str(comparable(words, mine)) == str(comparable(words, theirs)), "\n".join(log[-12:])
        if rng.random() < 0.05:
            check_table(both.ours.table)


@pytest.mark.parametrize("way", ["alone", "in_transaction", "in_script"])
def test_long_keys_match_redis(way: str, real_redis: RealRedis) -> None:
    rng, both = random.Random(0), Both(real_redis)
    count = limits.ELEMENTS_MAX + 3_000
    for start in range(0, count, 500):
        names = [str(number) for number in range(start, start + 500)]
        pairs = [word for name in names for word in (str(rng.randrange(5_000)), name)]
        for words in (["SADD", "s", *names], ["ZADD", "z", *pairs], ["HSET", "h", *pairs[::-1]]):
            both.alone(words)
    for number in range(500):
        name, score, few = rng.randrange(count), rng.randrange(5_000), rng.randint(1, 9)
        line = rng.choice(
            (
                *(f"HSET h {name} {score}", f"HDEL h {name}", f"HMGET h {name} {score}", "HLEN h"),
                *(f"SADD s {name}", f"SREM s {name}", f"SISMEMBER s {name}", f"SMOVE s t {name}"),
                *(f"ZADD z {score} {name}", f"ZINCRBY z {few} {name}", f"ZREM z {name}"),
                *(f"ZRANK z {name}", f"ZREVRANK z {name}", f"ZCOUNT z ({score} {name}"),
                *(f"ZRANGE z {name} {name + few}", f"ZREVRANGEBYSCORE z {score} 0 LIMIT 3 {few}"),
                *(
                    f"ZPOPMIN z {few}",
                    f"ZPOPMAX z {few}",
                    f"ZREMRANGEBYSCORE z {score} {score + few}",
                ),
            )
        )
        words = ("ZREMRANGEBYRANK z 100 10200" if number == 480 else line).split()
        mine, theirs = getattr(both, way)(words)
        assert mine == theirs, words
    check_table(both.ours.table)
