"""Random sorted set and list commands, compared with a real redis-server."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from tests.unit.resp.real_redis import RealRedis
from tests.unit.state.data_types.test_strings_redis import Ours

KEYS = ["a", "b"]
MEMBERS = ["m", "n", "o", "", "12", "z"]
SCORES = ["1", "-2.5", "0", "0.25", "7", "inf", "-inf", "x", "1e3"]
BOUNDS = ["-inf", "+inf", "0", "(0", "1", "(7", "(-2.5", "x", "3"]
PLACES = ["0", "1", "-1", "-2", "5", "-9", "x"]


def of_sorted_sets(rng: random.Random) -> list[str]:
    pairs = [
        word for _ in range(rng.randint(1, 3)) for word in (rng.choice(SCORES), rng.choice(MEMBERS))
    ]
    options = rng.choices(["NX", "XX", "GT", "LT", "CH", "INCR"], k=rng.choice((0, 0, 1, 2)))
    member, low, high = rng.choice(MEMBERS), rng.choice(BOUNDS), rng.choice(BOUNDS)
    first, last = rng.choice(PLACES), rng.choice(PLACES)
    shown = rng.choice(
        [[], ["WITHSCORES"], ["LIMIT", "1", "2"], ["LIMIT", "0", "-1", "WITHSCORES"]]
    )
    return rng.choice(
        [
            *([["ZADD", "k", *options, *pairs]] * 6),
            *([["ZADD", "k", *pairs]] * 4),
            *(["ZINCRBY", "k", rng.choice(SCORES), member], ["ZREM", "k", member], ["ZCARD", "k"]),
            *(["ZREMRANGEBYSCORE", "k", low, high], ["ZREMRANGEBYRANK", "k", first, last]),
            *(
                ["ZPOPMIN", "k"],
                ["ZPOPMAX", "k", "2"],
                ["ZPOPMIN", "k", "-1"],
                ["ZPOPMIN", "k", "0"],
            ),
            *(["ZSCORE", "k", member], ["ZMSCORE", "k", member, "m"], ["ZRANK", "k", member]),
            *(["ZREVRANK", "k", member], ["ZCOUNT", "k", low, high]),
            *(["ZRANGE", "k", first, last, *shown], ["ZREVRANGE", "k", first, last, *shown[:1]]),
            *(["ZRANGE", "k", low, high, "BYSCORE", *shown], ["ZRANGE", "k", first, last, "REV"]),
            *(["ZRANGE", "k", low, high, "REV", "BYSCORE", *shown], ["ZRANGE", "k", low, high]),
            *(
                ["ZRANGEBYSCORE", "k", low, high, *shown],
                ["ZREVRANGEBYSCORE", "k", low, high, *shown],
            ),
            *(
                ["TYPE", "k"],
                ["DEL", "k"],
                ["SADD", "k", "m"],
                ["RENAME", "k", "b"],
                ["EXPIRE", "k", "-1"],
            ),
        ]
    )


def of_lists(rng: random.Random) -> list[str]:
    items = rng.choices(MEMBERS, k=rng.randint(1, 3))
    item, first, last = items[0], rng.choice(PLACES), rng.choice(PLACES)
    ends = rng.choices(["LEFT", "RIGHT", "left", "x"], [5, 5, 1, 1], k=2)
    return rng.choice(
        [
            *([["LPUSH", "k", *items], ["RPUSH", "k", *items]] * 4),
            *(["LPUSHX", "k", item], ["RPUSHX", "k", item], ["LPOP", "k"], ["RPOP", "k"]),
            *(
                ["LPOP", "k", first],
                ["RPOP", "k", "2"],
                ["LSET", "k", rng.choice(PLACES[:-1]), item],
            ),
            *(
                ["LINSERT", "k", rng.choice(["BEFORE", "after", "x"]), item, "new"],
                ["LREM", "k", first, item],
            ),
            *(["LTRIM", "k", first, last], ["LMOVE", "k", "b", *ends], ["RPOPLPUSH", "k", "a"]),
            *(
                ["LLEN", "k"],
                ["LINDEX", "k", rng.choice(PLACES[:-1])],
                ["LRANGE", "k", first, last],
                ["LRANGE", "k", "0", "-1"],
            ),
            *(
                ["TYPE", "k"],
                ["DEL", "k"],
                ["SET", "k", "v"],
                ["COPY", "k", "b", "REPLACE"],
                ["GET", "k"],
            ),
        ]
    )


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("draw", [of_sorted_sets, of_lists])
def test_random_sorted_set_and_list_commands_match_redis(
    draw: Callable[[random.Random], list[str]], seed: int, real_redis: RealRedis
) -> None:
    rng, ours = random.Random(seed), Ours()
    real_redis.ask("FLUSHALL")
    log: list[str] = []
    for _ in range(1500):
        key = rng.choice(KEYS)
        words = [key if word == "k" else word for word in draw(rng)]
        log.append(" ".join(words))
        mine, theirs = ours.ask(words), real_redis.ask(*words)
        assert str(mine) == str(theirs), "\n".join(log[-12:])
        if rng.random() < 0.05:
            ours.table.check()
