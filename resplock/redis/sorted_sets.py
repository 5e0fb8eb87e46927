"""Argument parsers for the sorted set commands.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import Final, Literal

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.redis.hashes import draw, scan
from resplock.redis.lists import pop_options
from resplock.redis.strings import (
    Grammar,
    Parse,
    integer,
    lock_of,
    syntax_error,
    wrong_arity,
)

_FLOAT: Final = re.compile(
    rb"[+-]?(?:(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]+)?|inf(?:inity)?)", re.IGNORECASE
)
_HEXADECIMAL: Final = re.compile(
    rb"[+-]?0x(?:[0-9a-f]+\.?[0-9a-f]*|\.[0-9a-f]+)(?:p[+-]?[0-9]+)?", re.IGNORECASE
)
_NOT_ZERO: Final = re.compile(rb"[+-]?(?:0x[0.]*[1-9a-f]|[0.]*[1-9])", re.IGNORECASE)
"""Matches a number that has a nonzero digit before its exponent."""
_FLOAT_BYTES_MAX: Final = 512
"""The length limit for a number. The largest double fits, even without an exponent."""
_NOT_A_SCORE: Final = "value is not a valid float"
_NOT_A_BOUND: Final = "min or max is not a float"


def _number_in(raw: bytes) -> float:
    """Parse a decimal or hexadecimal number as C's strtod does. Overflow yields infinity."""
    if len(raw) <= _FLOAT_BYTES_MAX:
        if _FLOAT.fullmatch(raw):
            return float(raw)
        if _HEXADECIMAL.fullmatch(raw):
            try:
                return float.fromhex(raw.decode())
            except OverflowError:
                return -math.inf if raw.startswith(b"-") else math.inf
    raise CommandError(_NOT_A_SCORE)


def score_of(raw: bytes) -> float:
    """Parse a score. Raises CommandError if it is malformed, overflows, or underflows to 0."""
    number = _number_in(raw)
    if math.isinf(number) and b"n" not in raw and b"N" not in raw:
        raise CommandError(_NOT_A_SCORE)
    if not number and _NOT_ZERO.match(raw):
        raise CommandError(_NOT_A_SCORE)
    return number


def _bound_of(raw: bytes) -> float:
    """Parse a score bound. Leading whitespace is ignored, empty means 0, and overflow yields infinity."""
    number = raw.lstrip()
    return _number_in(number) if number else 0.0


def decimal_score_of(raw: bytes) -> float:
    """Parse a decimal (not hexadecimal) number. Overflow yields infinity. Raises CommandError."""
    if len(raw) <= _FLOAT_BYTES_MAX and _FLOAT.fullmatch(raw):
        return float(raw)
    raise CommandError(_NOT_A_SCORE)


def _bound(raw: bytes) -> ops.Bound:
    is_open = raw.startswith(b"(")
    try:
        return ops.Bound(_bound_of(raw[is_open:]), is_open)
    except CommandError:
        raise CommandError(_NOT_A_BOUND) from None


def _name_bound(raw: bytes, *, is_first: bool) -> ops.NameBound:
    """Parse a lexicographic range bound: `[member`, `(member`, `-` or `+`."""
    if raw in (b"-", b"+"):
        return ops.NameBound(None, is_open=(raw == b"+") is is_first)
    if raw[:1] not in (b"[", b"("):
        raise CommandError("min or max not valid string range item")
    return ops.NameBound(raw[1:], is_open=raw[:1] == b"(")


def _names_between(low: bytes, high: bytes) -> tuple[ops.NameBound, ops.NameBound]:
    return _name_bound(low, is_first=True), _name_bound(high, is_first=False)


def _add(argv: list[bytes], db: int) -> ops.AddScores:
    name, given, at = lock_of(argv[1], db), set[bytes](), 2
    while at < len(argv) and (option := argv[at].upper()) in _OPTIONS:
        given.add(option)
        at += 1
    words = argv[at:]
    if not words or len(words) % 2:
        raise syntax_error()
    if given >= {b"NX", b"XX"}:
        raise CommandError("XX and NX options at the same time are not compatible")
    if len(given & {b"GT", b"LT", b"NX"}) > 1:
        raise CommandError("GT, LT, and/or NX options at the same time are not compatible")
    increments = b"INCR" in given
    if increments and len(words) > 2:
        raise CommandError("INCR option supports a single increment-element pair")
    pairs = tuple(
        [(score_of(score), member) for score, member in zip(words[::2], words[1::2], strict=True)]
    )
    condition: Literal["", "NX", "XX"] = ""
    comparison: Literal["", "GT", "LT"] = ""
    if given:
        condition = "NX" if b"NX" in given else "XX" if b"XX" in given else ""
        comparison = "GT" if b"GT" in given else "LT" if b"LT" in given else ""
    return ops.AddScores(
        name,
        pairs,
        condition,
        comparison,
        b"CH" in given,
        increments,
    )


_OPTIONS: Final = frozenset({b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"})


def _incrby(argv: list[bytes], db: int) -> ops.AddScores:
    return ops.AddScores(lock_of(argv[1], db), ((score_of(argv[2]), argv[3]),), increments=True)


def _remove(argv: list[bytes], db: int) -> ops.RemoveElements:
    return ops.RemoveElements(lock_of(argv[1], db), "zset", tuple(argv[2:]))


def _remove_by_score(argv: list[bytes], db: int) -> ops.RemoveByScore:
    first, last = _bound(argv[2]), _bound(argv[3])
    return ops.RemoveByScore(lock_of(argv[1], db), first, last)


def _remove_by_rank(argv: list[bytes], db: int) -> ops.RemoveByRank:
    return ops.RemoveByRank(lock_of(argv[1], db), integer(argv[2]), integer(argv[3]))


def _remove_by_name(argv: list[bytes], db: int) -> ops.RemoveByName:
    return ops.RemoveByName(lock_of(argv[1], db), *_names_between(argv[2], argv[3]))


def _pop_first(argv: list[bytes], db: int) -> ops.PopFirstScores:
    names, end, count = pop_options(argv, db, (b"MIN", b"MAX"))
    return ops.PopFirstScores(names, count, end == b"MAX")


def _pop(*, from_end: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.PopScores:
        if len(argv) > 3:
            raise syntax_error()
        count = integer(argv[2]) if len(argv) == 3 else 1
        if count < 0:
            raise CommandError("value is out of range, must be positive")
        return ops.PopScores(lock_of(argv[1], db), count, from_end, is_single=len(argv) == 2)

    return parse


def _score(*, many: bool) -> Parse:
    return lambda argv, db: ops.GetScores(lock_of(argv[1], db), tuple(argv[2:]), many)


def _rank(*, from_end: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.GetRank | ops.GetRankedScore:
        if len(argv) > 4:
            raise wrong_arity(argv[0].decode())
        name = lock_of(argv[1], db)
        if len(argv) == 3:
            return ops.GetRank(name, argv[2], from_end)
        if argv[3].upper() != b"WITHSCORE":
            raise syntax_error()
        return ops.GetRankedScore(name, argv[2], from_end)

    return parse


def _count_names(argv: list[bytes], db: int) -> ops.CountNames:
    return ops.CountNames(lock_of(argv[1], db), *_names_between(argv[2], argv[3]))


def _count(argv: list[bytes], db: int) -> ops.CountScores:
    first, last = _bound(argv[2]), _bound(argv[3])
    return ops.CountScores(lock_of(argv[1], db), first, last)


def _range(
    *,
    is_reversed: bool = False,
    by: Literal[b"", b"BYSCORE", b"BYLEX"] = b"",
    takes_all: bool = False,
    takes_scores: bool = True,
) -> Callable[[list[bytes], int], ops.GetByRank | ops.GetByScore | ops.GetByName]:
    """Return the parser for ZRANGE (`takes_all`), or for an older variant such as ZRANGEBYSCORE."""

    def parse(argv: list[bytes], db: int) -> ops.GetByRank | ops.GetByScore | ops.GetByName:
        name, first, last = lock_of(argv[1], db), argv[2], argv[3]
        order, backwards, with_scores = by, is_reversed, False
        limit: tuple[int, int] | None = None
        words = iter(argv[4:])
        for word in words:
            match word.upper():
                case b"WITHSCORES" if takes_scores:
                    with_scores = True
                case b"LIMIT" if (offset := next(words, None)) and (count := next(words, None)):
                    limit = integer(offset), integer(count)
                case b"BYSCORE" | b"BYLEX" as wanted if takes_all and not order:
                    order = wanted
                case b"REV" if takes_all:
                    backwards = True
                case _:
                    raise syntax_error()
        if limit is not None and limit[1] != -1 and not order:
            raise CommandError(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
            )
        if not order:
            return ops.GetByRank(name, integer(first), integer(last), backwards, with_scores)
        low, high = (last, first) if backwards else (first, last)
        if order == b"BYLEX":
            if with_scores:
                raise CommandError(
                    "syntax error, WITHSCORES not supported in combination with BYLEX"
                )
            return ops.GetByName(name, *_names_between(low, high), backwards, *(limit or (0, -1)))
        return ops.GetByScore(
            name,
            _bound(low),
            _bound(high),
            backwards,
            with_scores,
            *(limit or (0, -1)),
        )

    return parse


def _store_range(argv: list[bytes], db: int) -> ops.StoreRange:
    return ops.StoreRange(lock_of(argv[1], db), _stored_range(argv[1:], db))


_stored_range: Final = _range(takes_all=True, takes_scores=False)


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("ZADD", -4, _add),
        Grammar("ZINCRBY", 4, _incrby),
        Grammar("ZREMRANGEBYSCORE", 4, _remove_by_score),
        Grammar("ZCOUNT", 4, _count),
        Grammar("ZRANGE", -4, _range(takes_all=True)),
        Grammar("ZRANGEBYSCORE", -4, _range(by=b"BYSCORE")),
        Grammar("ZREVRANGEBYSCORE", -4, _range(by=b"BYSCORE", is_reversed=True)),
        Grammar("ZRANGESTORE", -5, _store_range),
        Grammar("ZREM", -3, _remove),
        Grammar("ZREMRANGEBYRANK", 4, _remove_by_rank),
        Grammar("ZPOPMIN", -2, _pop(from_end=False)),
        Grammar("ZPOPMAX", -2, _pop(from_end=True)),
        Grammar("ZCARD", 2, lambda argv, db: ops.CountElements(lock_of(argv[1], db), "zset")),
        Grammar("ZSCORE", 3, _score(many=False)),
        Grammar("ZMSCORE", -3, _score(many=True)),
        Grammar("ZRANK", -3, _rank(from_end=False)),
        Grammar("ZREVRANK", -3, _rank(from_end=True)),
        Grammar("ZREVRANGE", -4, _range(is_reversed=True)),
        Grammar("ZREMRANGEBYLEX", 4, _remove_by_name),
        Grammar("ZMPOP", -4, _pop_first),
        Grammar("ZLEXCOUNT", 4, _count_names),
        Grammar("ZRANGEBYLEX", -4, _range(by=b"BYLEX")),
        Grammar("ZREVRANGEBYLEX", -4, _range(by=b"BYLEX", is_reversed=True)),
        Grammar("ZSCAN", -3, scan("zset")),
        Grammar("ZRANDMEMBER", -2, draw("zset", b"WITHSCORES")),
    )
}
"""Grammars by upper-case command name."""
