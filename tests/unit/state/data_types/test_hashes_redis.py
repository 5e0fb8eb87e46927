"""Random hash and set commands, compared with a real redis-server."""

from __future__ import annotations

import random
from typing import Any

import pytest

from resplock import levels
from tests.unit.resp.real_redis import RealRedis
from tests.unit.state.data_types.test_strings_redis import Ours

KEYS = ["a", "b", "c"]
WORDS = ["f", "g", "h", "", "12", "-7", "3.5", "9223372036854775807"]
NUMBERS = ["5", "-3", "0", "9223372036854775807", "x", "1.5"]
UNORDERED = ("HGETALL", "HKEYS", "HVALS", "SMEMBERS")


def command(rng: random.Random) -> list[str]:
    """Draw a command, occasionally with a missing argument."""
    some = [rng.choice(WORDS) for _ in range(rng.randint(1, 4))]
    calls = [
        *(["HSET", "k", *some, rng.choice(WORDS)], ["HMSET", "k", *some, rng.choice(WORDS)]),
        *(["HSETNX", "k", *some[:1], "v"], ["HDEL", "k", *some], ["HGET", "k", *some[:1]]),
        *(["HMGET", "k", *some], ["HGETALL", "k"], ["HKEYS", "k"], ["HVALS", "k"], ["HLEN", "k"]),
        *(["HEXISTS", "k", *some[:1]], ["HSTRLEN", "k", *some[:1]]),
        ["HINCRBY", "k", *some[:1], rng.choice(NUMBERS)],
        ["HINCRBYFLOAT", "k", *some[:1], rng.choice(["1", "-2.25", "x", "1e3"])],
        *(["SADD", "k", *some], ["SREM", "k", *some], ["SCARD", "k"], ["SMEMBERS", "k"]),
        *(["SISMEMBER", "k", *some[:1]], ["SMISMEMBER", "k", *some]),
        *(["SET", "k", "v"], ["SET", "k", "v", "NX"], ["SET", "k", "v", "XX", "GET"], ["GET", "k"]),
        *(["DEL", "k"], ["DEL", "k"], ["TYPE", "k"], ["EXISTS", "k"]),
        *(["EXPIRE", "k", "100"], ["PERSIST", "k"], ["TTL", "k"], ["EXPIRE", "k", "-1"]),
        *(["GETEX", "k"], ["GETDEL", "k"], ["STRLEN", "k"]),
        *(["MSET", "k", "v"], ["MSETNX", "k", "v"], ["MGET", "k", "b"]),
        *(
            ["RENAME", "k", "b"],
            ["COPY", "k", "b"],
            ["COPY", "k", "b", "REPLACE"],
            ["RENAMENX", "k", "b"],
        ),
    ]
    key = rng.choice(KEYS)
    words = [key if word == "k" else word for word in rng.choice(calls)]
    return words[:-1] if rng.random() < 0.02 else words


def comparable(words: list[str], reply: Any) -> Any:
    """Normalize a reply whose order Redis leaves unspecified."""
    if words[0] == "HGETALL" and isinstance(reply, list):
        return dict(zip(reply[::2], reply[1::2], strict=True))
    return sorted(reply) if words[0] in UNORDERED and isinstance(reply, list) else reply


@pytest.mark.parametrize("seed", range(4))
def test_random_hash_and_set_commands_match_redis(seed: int, real_redis: RealRedis) -> None:
    rng, ours = random.Random(seed), Ours()
    real_redis.ask("FLUSHALL")
    log = []
    for _ in range(1500):
        words = command(rng)
        log.append(" ".join(words))
        mine, theirs = ours.ask(words), real_redis.ask(*words)
        assert str(comparable(words, mine)) == str(comparable(words, theirs)), "\n".join(log[-12:])
        if rng.random() < 0.05:
            ours.table.check()


@pytest.mark.parametrize("increment", ["HINCRBY", "HINCRBYFLOAT"])
def test_incrementing_empty_field_matches_redis(increment: str, real_redis: RealRedis) -> None:
    ours = Ours()
    real_redis.ask("FLUSHALL")
    for words in (
        ["HSET", "k", "empty", ""],
        [increment, "k", "empty", "5"],
        ["HGET", "k", "empty"],
        [increment, "k", "missing", "5"],
        [increment, "k", "", "5"],
        [increment, "k", "", "5"],
        [increment, "k", "", ""],
    ):
        assert str(ours.ask(words)) == str(real_redis.ask(*words)), words


@pytest.mark.parametrize("increment", ["HINCRBY", "HINCRBYFLOAT"])
@pytest.mark.parametrize("level", [levels.RELEASE_0_3, levels.RELEASE_0_4])
def test_empty_field_increments_from_zero_below_level_15(increment: str, level: int) -> None:
    ours = Ours(level)
    ours.ask(["HSET", "k", "empty", ""])
    assert int(ours.ask([increment, "k", "empty", "5"])) == 5
