"""Random collection commands beyond `basic_commands`: multi-key, blocking, scanning and sorting.

Commands are lists of words, and some are malformed. The caller replaces the word "k" with one of `KEYS`.
"""

import random

KEYS = ["a", "b", "c"]
NAMES = ["m", "n", "o", "", "12", "-7", "zz"]
SCORES = ["1", "-2.5", "0", "0.25", "inf", "-inf", "1e3"]
COUNTS = ["0", "1", "2", "-1", "x", "9"]
NAME_BOUNDS = ["-", "+", "[m", "(m", "[", "(zz", "[n", "m"]
ENDS = ["LEFT", "RIGHT", "right", "x"]
UNORDERED = ("SUNION", "SINTER", "SDIFF", "SPOP", "SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER")
"""Commands for which Redis does not specify the order, or the choice, of elements."""
SOON = "0.001"
TIMEOUTS = [SOON, SOON, SOON, "-1", "x"]
CALL = b"return redis.pcall(unpack(ARGV))"
"""A script that executes its arguments as a command."""


def of_sets(rng: random.Random) -> list[str]:
    name, count = rng.choice(NAMES), rng.choice(COUNTS)
    several = rng.choices(["a", "b", "c", "none"], k=rng.randint(1, 3))
    return rng.choice(
        [
            *([["SADD", "k", *rng.choices(NAMES, k=3)]] * 6),
            *(["SMOVE", "k", "b", name], ["SMOVE", "k", "k", name], ["SREM", "k", name]),
            *([f"S{how}", *several] for how in ("UNION", "INTER", "DIFF")),
            *([f"S{how}STORE", "k", *several] for how in ("UNION", "INTER", "DIFF")),
            *(["SINTERCARD", "2", "k", "b"], ["SINTERCARD", "2", "k", "b", "LIMIT", count]),
            *(["SINTERCARD", count, "k"], ["SPOP", "k", "99"], ["SPOP", "none"]),
            *(["SPOP", "k", "0"], ["SPOP", "k", "-1"], ["SPOP", "k", "1", "2"]),
            *(["SRANDMEMBER", "k", "99"], ["SRANDMEMBER", "none"], ["SRANDMEMBER", "none", "1"]),
            *(["SSCAN", "k", "0"], ["SSCAN", "k", "0", "MATCH", "[mn]*", "COUNT", "99"]),
            *(["SSCAN", "k", "x"], ["ZADD", "k", "1", name], ["TYPE", "k"], ["DEL", "k"]),
            ["SET", "k", "v"],
            *(["EXPIRE", "k", "100"], ["PERSIST", "k"], ["EXPIRE", "k", "-1"], ["EXISTS", "k"]),
        ]
    )


def of_sorted_sets(rng: random.Random) -> list[str]:
    count, low, high = rng.choice(COUNTS), rng.choice(NAME_BOUNDS), rng.choice(NAME_BOUNDS)
    several = rng.choices(["a", "b", "c", "none"], k=rng.randint(1, 3))
    counted = [str(len(several)), *several]
    aggregate = ["AGGREGATE", rng.choice(["SUM", "min", "MAX", "x"])]
    weights = ["WEIGHTS", *rng.choices(["2", "-1", "0.5", "inf", "0"], k=len(several))]
    more = rng.choice([[], [], aggregate, weights, [*weights, *aggregate], ["WEIGHTS", "1"]])
    shown = rng.choice([[], ["WITHSCORES"]])
    pairs = [word for _ in range(3) for word in (rng.choice(SCORES), rng.choice(NAMES))]
    limit = rng.choice([[], ["LIMIT", "1", "2"], ["LIMIT", "0", "-1"]])
    return rng.choice(
        [
            *([["ZADD", "k", *pairs]] * 8),
            *([["ZADD", "lex", "0", rng.choice(NAMES)]] * 4),
            *([f"Z{how}", *counted, *more, *shown] for how in ("UNION", "INTER")),
            *([f"Z{how}STORE", "k", *counted, *more] for how in ("UNION", "INTER")),
            *(["ZDIFF", *counted, *shown], ["ZDIFFSTORE", "k", *counted]),
            *(["ZINTERCARD", *counted], ["ZINTERCARD", "2", "k", "b", "LIMIT", count]),
            *(["ZMPOP", *counted, "MIN"], ["ZMPOP", *counted, "max", "COUNT", count]),
            *(["ZMPOP", "0", "k", "MIN"], ["ZMPOP", "1", "k", "x"], ["ZUNION", "0", "k"]),
            *(["BZPOPMIN", "none", "k", SOON], ["BZPOPMAX", "k", "b", rng.choice(TIMEOUTS)]),
            ["BZMPOP", rng.choice(TIMEOUTS), *counted, "MIN"],
            ["BZMPOP", SOON, "2", "none", "k", "max", "COUNT", count],
            *(["ZLEXCOUNT", "lex", low, high], ["ZREMRANGEBYLEX", "lex", low, high]),
            *(["ZRANGEBYLEX", "lex", low, high, *limit], ["ZREVRANGEBYLEX", "lex", low, high]),
            *(["ZRANGE", "lex", low, high, "BYLEX", *limit], ["ZRANGE", "lex", low, high, "BYLEX"]),
            *(
                ["ZRANGE", "lex", low, high, "REV", "BYLEX", *limit, *shown],
                ["ZADD", "lex", "0", "n"],
            ),
            ["ZRANGESTORE", "k", "lex", low, high, "BYLEX", *limit],
            ["ZRANGESTORE", "k", "b", "0", "1", *rng.choice([[], ["REV"], ["WITHSCORES"]])],
            ["ZRANGESTORE", "k", "b", "-inf", "+inf", "BYSCORE", *limit],
            *(["ZSCAN", "k", "0"], ["ZSCAN", "k", "0", "MATCH", "?"], ["ZRANDMEMBER", "none"]),
            *(["ZRANDMEMBER", "k", "99"], ["ZRANDMEMBER", "k", "0"], ["ZRANDMEMBER", "k", "x"]),
            ["ZRANGE", "k", "0", "-1", "WITHSCORES"],
            *(["SADD", "k", "m", "q"], ["DEL", "k"], ["EXPIRE", "k", "100"], ["TTL", "k"]),
        ]
    )


def of_hashes_and_lists(rng: random.Random) -> list[str]:
    name, count = rng.choice(NAMES), rng.choice(COUNTS)
    several = rng.choices(["a", "b", "c", "none"], k=rng.randint(1, 3))
    counted = [str(len(several)), *several]
    return rng.choice(
        [
            *([["HSET", "k", name, rng.choice(NAMES), "f", "v"]] * 3),
            *(["HSCAN", "k", "0"], ["HSCAN", "k", "0", "MATCH", "*"], ["HRANDFIELD", "none"]),
            *(["HRANDFIELD", "k", "99"], ["HRANDFIELD", "k", "0"], ["HRANDFIELD", "k", "1", "x"]),
            *([["RPUSH", "k", *rng.choices(NAMES[:3], k=4)]] * 4),
            *(["LPOS", "k", name], ["LPOS", "k", name, "RANK", rng.choice(["1", "2", "-1", "0"])]),
            ["LPOS", "k", name, "COUNT", count, "RANK", rng.choice(["1", "2", "-1", "-2"])],
            ["LPOS", "k", name, "MAXLEN", count, "COUNT", "0"],
            *(["LMPOP", *counted, "LEFT"], ["LMPOP", *counted, "right", "COUNT", count]),
            *(["LMPOP", count, "k", "LEFT"], ["LMPOP", "1", "k", "MIN"], ["LLEN", "k"]),
            *(["BLPOP", "k", "none", rng.choice(TIMEOUTS)], ["BLMPOP", SOON, *counted, "RIGHT"]),
            ["BLMPOP", rng.choice(TIMEOUTS), "1", "k", "left", "COUNT", count],
            *(["DEL", "k"], ["DEL", "k"], ["LRANGE", "k", "0", "-1"], ["RENAME", "k", "b"]),
            *(["COPY", "k", "b", "REPLACE"], ["PERSIST", "k"]),
        ]
    )


def of_waits_for_lists(rng: random.Random) -> list[str]:
    """Some move an item to the list that it comes from, or to a key of another type."""
    to, timeout = rng.choice(["b", "k", "none"]), rng.choice(TIMEOUTS)
    return rng.choice(
        [
            *([["RPUSH", "k", *rng.choices(NAMES, k=4)]] * 8),
            *(["BRPOP", "k", timeout], ["BRPOP", "none", "k", "b", SOON], ["BLPOP", "k", timeout]),
            *([["BLMOVE", "k", to, *rng.choices(ENDS, [5, 5, 1, 1], k=2), timeout]] * 2),
            *([["BRPOPLPUSH", "k", to, timeout]] * 2),
            *(["LRANGE", "k", "0", "-1"], ["DEL", "none"], ["HSET", "k", "f", "v"], ["DEL", "k"]),
            *(["PUBLISH", "k", "m"], ["SPUBLISH", "k", "m"]),
        ]
    )


def of_sorting(rng: random.Random) -> list[str]:
    """Keys of all types, among them those that the patterns make of the elements of the others."""
    pattern = [rng.choice(["w_*", "h_*->f", "*", "none", "x*->", "w_*_", "h_*", "*b*"])]
    options = [
        *([["BY", *pattern], ["ALPHA"], ["DESC"], ["ASC"], ["GET", *pattern], ["GET", "#"]] * 2),
        *(["LIMIT", rng.choice(["0", "1", "-1", "x"]), rng.choice(COUNTS)], ["STORE", "k"], ["BY"]),
    ]
    chosen = [word for each in rng.choices(options, k=rng.randint(0, 3)) for word in each]
    if {"BY", "ALPHA"} <= set(chosen):  # Redis leaves the order of equal texts open
        chosen = ["ALPHA", "BY", *pattern]
    name, number = rng.choice(NAMES), rng.choice(SCORES)
    numbers = rng.choices([*SCORES, "12", "7", " 3", "1e999"], [*[9] * 9, 1, 1], k=3)
    return rng.choice(
        [
            *([["SORT", "k", *chosen]] * 8),
            *(["SORT_RO", "k", *chosen], ["SORT_RO", "none", *chosen], ["LRANGE", "k", "0", "-1"]),
            *(["RPUSH", "k", *numbers], ["RPUSH", "k", *rng.choices(NAMES, k=2)]),
            *(["SADD", "k", *numbers], ["ZADD", "k", number, name, "3", "12"], ["DEL", "k"]),
            *([["SET", f"w_{each}", number] for each in (name, *numbers)]),
            *([["HSET", f"h_{each}", "f", number] for each in (name, *numbers)]),
            *(["DEL", f"w_{name}"], ["SET", "12", name], ["SET", f"w_{name}", name], ["DEL", "k"]),
        ]
    )
