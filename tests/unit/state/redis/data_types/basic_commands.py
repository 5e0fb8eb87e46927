"""Random basic commands on hashes, sets, sorted sets and lists, as words. Some are malformed.

In the commands from `of_sorted_sets` and `of_lists`, the caller replaces the word "k" with a key.
"""

import random
from typing import Any

KEYS = ["a", "b", "c"]
WORDS = ["f", "g", "h", "", "12", "-7", "3.5", "9223372036854775807"]
NUMBERS = ["5", "-3", "0", "9223372036854775807", "x", "1.5"]
UNORDERED = ("HGETALL", "HKEYS", "HVALS", "SMEMBERS")


def command(rng: random.Random) -> list[str]:
    """Draw a hash, set or keyspace command, occasionally with a missing argument."""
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
