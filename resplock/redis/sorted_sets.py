"""Argument parsers for the sorted set commands.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands
"""

import math
import re
from collections.abc import Callable
from typing import Final, Literal

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.redis.hashes import random_element_parser, scan_parser
from resplock.redis.lists import parse_mpop_arguments
from resplock.redis.strings import Grammar, Parse, parse_int64, parse_key, syntax_error, wrong_arity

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
_INVALID_SCORE_ERROR: Final = "value is not a valid float"
_INVALID_BOUND_ERROR: Final = "min or max is not a float"


def _parse_double(raw: bytes) -> float:
    """Parse a decimal or hexadecimal number as C's strtod does. Overflow yields infinity."""
    if len(raw) <= _FLOAT_BYTES_MAX:
        if raw in (b"-inf", b"+inf") or raw.isdigit() or _FLOAT.fullmatch(raw):
            return float(raw)
        if _HEXADECIMAL.fullmatch(raw):
            try:
                return float.fromhex(raw.decode())
            except OverflowError:
                return -math.inf if raw.startswith(b"-") else math.inf
    raise CommandError(_INVALID_SCORE_ERROR)


def parse_score(raw: bytes) -> float:
    """Parse a score. Raises CommandError if it is malformed, overflows, or underflows to 0."""
    number = _parse_double(raw)
    # Only `inf` and `infinity` contain an n, so any other infinite result is an overflow.
    if math.isinf(number) and b"n" not in raw and b"N" not in raw:
        raise CommandError(_INVALID_SCORE_ERROR)
    if not number and _NOT_ZERO.match(raw):
        raise CommandError(_INVALID_SCORE_ERROR)
    return number


def _parse_bound_value(raw: bytes) -> float:
    """Parse a score bound. Leading whitespace is ignored, empty means 0, and overflow yields infinity."""
    number = raw.lstrip()
    return _parse_double(number) if number else 0.0


def parse_decimal_score(raw: bytes) -> float:
    """Parse a decimal (not hexadecimal) number. Overflow yields infinity. Raises CommandError."""
    if len(raw) <= _FLOAT_BYTES_MAX and _FLOAT.fullmatch(raw):
        return float(raw)
    raise CommandError(_INVALID_SCORE_ERROR)


def _parse_score_bound(raw: bytes) -> ops.ScoreBound:
    is_open = raw.startswith(b"(")
    try:
        return ops.ScoreBound(_parse_bound_value(raw[is_open:]), is_open)
    except CommandError:
        raise CommandError(_INVALID_BOUND_ERROR) from None


def _parse_lex_bound(raw: bytes, *, is_first: bool) -> ops.LexBound:
    """Parse a lexicographic range bound: `[member`, `(member`, `-` or `+`."""
    if raw in (b"-", b"+"):
        # None is unbounded. `+` as the minimum or `-` as the maximum matches nothing, which is encoded as
        # exclusive.
        return ops.LexBound(None, is_exclusive=(raw == b"+") is is_first)
    if raw[:1] not in (b"[", b"("):
        raise CommandError("min or max not valid string range item")
    return ops.LexBound(raw[1:], is_exclusive=raw[:1] == b"(")


def _parse_lex_range(low: bytes, high: bytes) -> tuple[ops.LexBound, ops.LexBound]:
    return _parse_lex_bound(low, is_first=True), _parse_lex_bound(high, is_first=False)


def _zadd(argv: list[bytes], db: int) -> ops.ZAdd:
    name, options, at = parse_key(argv[1], db), set[bytes](), 2
    while at < len(argv) and (option := argv[at].upper()) in _ZADD_OPTIONS:
        options.add(option)
        at += 1
    words = argv[at:]
    if not words or len(words) % 2:
        raise syntax_error()
    if options and options >= {b"NX", b"XX"}:
        raise CommandError("XX and NX options at the same time are not compatible")
    if options and len(options & {b"GT", b"LT", b"NX"}) > 1:
        raise CommandError("GT, LT, and/or NX options at the same time are not compatible")
    increments = b"INCR" in options
    if increments and len(words) > 2:
        raise CommandError("INCR option supports a single increment-element pair")
    pairs = tuple([(parse_score(words[at]), words[at + 1]) for at in range(0, len(words), 2)])
    condition: Literal["", "NX", "XX"] = ""
    comparison: Literal["", "GT", "LT"] = ""
    if options:
        condition = "NX" if b"NX" in options else "XX" if b"XX" in options else ""
        comparison = "GT" if b"GT" in options else "LT" if b"LT" in options else ""
    return ops.ZAdd(
        name,
        pairs,
        condition,
        comparison,
        b"CH" in options,
        increments,
    )


_ZADD_OPTIONS: Final = frozenset({b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"})


def _zincrby(argv: list[bytes], db: int) -> ops.ZAdd:
    return ops.ZAdd(parse_key(argv[1], db), ((parse_score(argv[2]), argv[3]),), increments=True)


def _zrem(argv: list[bytes], db: int) -> ops.RemoveElements:
    return ops.RemoveElements(parse_key(argv[1], db), "zset", tuple(argv[2:]))


def _zremrangebyscore(argv: list[bytes], db: int) -> ops.ZRemRangeByScore:
    first, last = _parse_score_bound(argv[2]), _parse_score_bound(argv[3])
    return ops.ZRemRangeByScore(parse_key(argv[1], db), first, last)


def _zremrangebyrank(argv: list[bytes], db: int) -> ops.ZRemRangeByRank:
    return ops.ZRemRangeByRank(parse_key(argv[1], db), parse_int64(argv[2]), parse_int64(argv[3]))


def _zremrangebylex(argv: list[bytes], db: int) -> ops.ZRemRangeByLex:
    return ops.ZRemRangeByLex(parse_key(argv[1], db), *_parse_lex_range(argv[2], argv[3]))


def _zmpop(argv: list[bytes], db: int) -> ops.ZMPop:
    names, end, count = parse_mpop_arguments(argv, db, (b"MIN", b"MAX"))
    return ops.ZMPop(names, count, end == b"MAX")


def _zpop(*, from_end: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.ZPop:
        if len(argv) > 3:
            raise syntax_error()
        count = parse_int64(argv[2]) if len(argv) == 3 else 1
        if count < 0:
            raise CommandError("value is out of range, must be positive")
        return ops.ZPop(parse_key(argv[1], db), count, from_end, is_single=len(argv) == 2)

    return parse


def _zscore(*, many: bool) -> Parse:
    return lambda argv, db: ops.ZScore(parse_key(argv[1], db), tuple(argv[2:]), many)


def _zrank(*, from_end: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.ZRank | ops.ZRankWithScore:
        if len(argv) > 4:
            raise wrong_arity(argv[0].decode())
        name = parse_key(argv[1], db)
        if len(argv) == 3:
            return ops.ZRank(name, argv[2], from_end)
        if argv[3].upper() != b"WITHSCORE":
            raise syntax_error()
        return ops.ZRankWithScore(name, argv[2], from_end)

    return parse


def _zlexcount(argv: list[bytes], db: int) -> ops.ZLexCount:
    return ops.ZLexCount(parse_key(argv[1], db), *_parse_lex_range(argv[2], argv[3]))


def _zcount(argv: list[bytes], db: int) -> ops.ZCount:
    first, last = _parse_score_bound(argv[2]), _parse_score_bound(argv[3])
    return ops.ZCount(parse_key(argv[1], db), first, last)


def _zrange(
    *,
    is_reversed: bool = False,
    by: Literal[b"", b"BYSCORE", b"BYLEX"] = b"",
    accepts_by_and_rev: bool = False,
    accepts_withscores: bool = True,
) -> Callable[[list[bytes], int], ops.ZRange | ops.ZRangeByScore | ops.ZRangeByLex]:
    """Return the parser for ZRANGE (`accepts_by_and_rev`), or for an older variant such as ZRANGEBYSCORE."""

    def parse(argv: list[bytes], db: int) -> ops.ZRange | ops.ZRangeByScore | ops.ZRangeByLex:
        name, first, last = parse_key(argv[1], db), argv[2], argv[3]
        order, backwards, with_scores = by, is_reversed, False
        limit: tuple[int, int] | None = None
        words = iter(argv[4:])
        for word in words:
            match word.upper():
                case b"WITHSCORES" if accepts_withscores:
                    with_scores = True
                case b"LIMIT" if (offset := next(words, None)) and (count := next(words, None)):
                    limit = parse_int64(offset), parse_int64(count)
                case b"BYSCORE" | b"BYLEX" as wanted if accepts_by_and_rev and not order:
                    order = wanted
                case b"REV" if accepts_by_and_rev:
                    backwards = True
                case _:
                    raise syntax_error()
        # Redis detects LIMIT by a count other than -1, so it ignores `LIMIT offset -1` here.
        if limit is not None and limit[1] != -1 and not order:
            raise CommandError(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
            )
        if not order:
            return ops.ZRange(name, parse_int64(first), parse_int64(last), backwards, with_scores)
        # A reversed range gives its maximum first. Without LIMIT, (0, -1) below selects all members.
        low, high = (last, first) if backwards else (first, last)
        if order == b"BYLEX":
            if with_scores:
                raise CommandError(
                    "syntax error, WITHSCORES not supported in combination with BYLEX"
                )
            return ops.ZRangeByLex(
                name, *_parse_lex_range(low, high), backwards, *(limit or (0, -1))
            )
        return ops.ZRangeByScore(
            name,
            _parse_score_bound(low),
            _parse_score_bound(high),
            backwards,
            with_scores,
            *(limit or (0, -1)),
        )

    return parse


def _zrangestore(argv: list[bytes], db: int) -> ops.ZRangeStore:
    # Without the first word, the destination takes the place of ZRANGE's command name.
    return ops.ZRangeStore(parse_key(argv[1], db), _zrangestore_source(argv[1:], db))


_zrangestore_source: Final = _zrange(accepts_by_and_rev=True, accepts_withscores=False)


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("ZADD", -4, _zadd),
        Grammar("ZINCRBY", 4, _zincrby),
        Grammar("ZREMRANGEBYSCORE", 4, _zremrangebyscore),
        Grammar("ZCOUNT", 4, _zcount),
        Grammar("ZRANGE", -4, _zrange(accepts_by_and_rev=True)),
        Grammar("ZRANGEBYSCORE", -4, _zrange(by=b"BYSCORE")),
        Grammar("ZREVRANGEBYSCORE", -4, _zrange(by=b"BYSCORE", is_reversed=True)),
        Grammar("ZRANGESTORE", -5, _zrangestore),
        Grammar("ZREM", -3, _zrem),
        Grammar("ZREMRANGEBYRANK", 4, _zremrangebyrank),
        Grammar("ZPOPMIN", -2, _zpop(from_end=False)),
        Grammar("ZPOPMAX", -2, _zpop(from_end=True)),
        Grammar("ZCARD", 2, lambda argv, db: ops.CountElements(parse_key(argv[1], db), "zset")),
        Grammar("ZSCORE", 3, _zscore(many=False)),
        Grammar("ZMSCORE", -3, _zscore(many=True)),
        Grammar("ZRANK", -3, _zrank(from_end=False)),
        Grammar("ZREVRANK", -3, _zrank(from_end=True)),
        Grammar("ZREVRANGE", -4, _zrange(is_reversed=True)),
        Grammar("ZREMRANGEBYLEX", 4, _zremrangebylex),
        Grammar("ZMPOP", -4, _zmpop),
        Grammar("ZLEXCOUNT", 4, _zlexcount),
        Grammar("ZRANGEBYLEX", -4, _zrange(by=b"BYLEX")),
        Grammar("ZREVRANGEBYLEX", -4, _zrange(by=b"BYLEX", is_reversed=True)),
        Grammar("ZSCAN", -3, scan_parser("zset")),
        Grammar("ZRANDMEMBER", -2, random_element_parser("zset", b"WITHSCORES")),
    )
}
"""Grammars by upper-case command name."""
