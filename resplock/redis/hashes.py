"""Argument parsers for the commands on a single hash or set.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands
"""

from typing import Final, Literal

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.limits import INTEGER_MAX
from resplock.redis.keyspace import parse_cursor, parse_scan_options
from resplock.redis.strings import (
    NOT_FINITE_ERROR,
    Grammar,
    Parse,
    parse_decimal,
    parse_int64,
    parse_int64_at_least,
    parse_key,
    syntax_error,
    wrong_arity,
)


def _hset(*, counts: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.HSet:
        if len(argv) % 2:
            raise wrong_arity(argv[0].decode())
        return ops.HSet(parse_key(argv[1], db), tuple(argv[2:]), returns_count=counts)

    return parse


def _hsetnx(argv: list[bytes], db: int) -> ops.HSet:
    return ops.HSet(parse_key(argv[1], db), tuple(argv[2:]), if_absent=True)


def _hincrby(argv: list[bytes], db: int) -> ops.HIncrBy:
    return ops.HIncrBy(parse_key(argv[1], db), argv[2], parse_int64(argv[3]))


def _hincrbyfloat(argv: list[bytes], db: int) -> ops.HIncrByFloat:
    name = parse_key(argv[1], db)
    try:
        parse_decimal(argv[3])
    except CommandError as error:
        raise CommandError(
            "value is NaN or Infinity" if error.text == NOT_FINITE_ERROR else error.text
        ) from None
    return ops.HIncrByFloat(name, argv[2], argv[3])


def _remove(kind: ops.CollectionType) -> Parse:
    return lambda argv, db: ops.RemoveElements(parse_key(argv[1], db), kind, tuple(argv[2:]))


def _sadd(argv: list[bytes], db: int) -> ops.SAdd:
    return ops.SAdd(parse_key(argv[1], db), tuple(argv[2:]))


def _hget(*, many: bool) -> Parse:
    return lambda argv, db: ops.HGet(parse_key(argv[1], db), tuple(argv[2:]), many)


def _get_all(shows: Literal["fields", "values", "pairs", "members"]) -> Parse:
    return lambda argv, db: ops.GetElements(parse_key(argv[1], db), shows)


def length_parser(kind: ops.CollectionType) -> Parse:
    """Return the parser for HLEN or SCARD."""
    return lambda argv, db: ops.CountElements(parse_key(argv[1], db), kind)


def _contains(kind: ops.CollectionType, *, many: bool = False) -> Parse:
    return lambda argv, db: ops.HasElements(parse_key(argv[1], db), kind, tuple(argv[2:]), many)


def _hstrlen(argv: list[bytes], db: int) -> ops.HStrLen:
    return ops.HStrLen(parse_key(argv[1], db), argv[2])


def scan_parser(kind: ops.CollectionType) -> Parse:
    """Return the parser for HSCAN, SSCAN or ZSCAN."""

    def parse(argv: list[bytes], db: int) -> ops.ScanElements:
        pattern, count, _ = parse_scan_options(argv[3:])
        return ops.ScanElements(parse_key(argv[1], db), kind, parse_cursor(argv[2]), pattern, count)

    return parse


def random_element_parser(kind: ops.CollectionType, with_values: bytes = b"") -> Parse:
    """Return the parser for HRANDFIELD, SRANDMEMBER or ZRANDMEMBER.

    with_values: the command's optional keyword, WITHVALUES or WITHSCORES; empty if it has none.
    """

    def parse(argv: list[bytes], db: int) -> ops.RandomElements:
        name = parse_key(argv[1], db)
        if len(argv) == 2:
            return ops.RandomElements(name, kind)
        count = parse_int64_at_least(argv[2], -INTEGER_MAX)
        if len(argv) > 4 or (len(argv) == 4 and argv[3].upper() != (with_values or None)):
            raise syntax_error()
        # Redis's limit: with values, the reply has twice `count` elements, which must fit in 64 bits.
        if len(argv) == 4 and abs(count) > INTEGER_MAX // 2:
            raise CommandError("value is out of range")
        return ops.RandomElements(name, kind, count, len(argv) == 4)

    return parse


def _spop(argv: list[bytes], db: int) -> ops.SPop:
    if len(argv) > 3:
        raise syntax_error()
    name = parse_key(argv[1], db)
    return ops.SPop(
        name, parse_int64_at_least(argv[2], 0, _NOT_POSITIVE) if len(argv) == 3 else None
    )


_NOT_POSITIVE: Final = "value is out of range, must be positive"


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("HSET", -4, _hset(counts=True)),
        Grammar("HMSET", -4, _hset(counts=False)),
        Grammar("HSETNX", 4, _hsetnx),
        Grammar("HINCRBY", 4, _hincrby),
        Grammar("HINCRBYFLOAT", 4, _hincrbyfloat),
        Grammar("HDEL", -3, _remove("hash")),
        Grammar("HGET", 3, _hget(many=False)),
        Grammar("HMGET", -3, _hget(many=True)),
        Grammar("HGETALL", 2, _get_all("pairs")),
        Grammar("HKEYS", 2, _get_all("fields")),
        Grammar("HVALS", 2, _get_all("values")),
        Grammar("HLEN", 2, length_parser("hash")),
        Grammar("HEXISTS", 3, _contains("hash")),
        Grammar("HSTRLEN", 3, _hstrlen),
        Grammar("SADD", -3, _sadd),
        Grammar("SREM", -3, _remove("set")),
        Grammar("SCARD", 2, length_parser("set")),
        Grammar("SISMEMBER", 3, _contains("set")),
        Grammar("SMISMEMBER", -3, _contains("set", many=True)),
        Grammar("SMEMBERS", 2, _get_all("members")),
        Grammar("HSCAN", -3, scan_parser("hash")),
        Grammar("SSCAN", -3, scan_parser("set")),
        Grammar("HRANDFIELD", -2, random_element_parser("hash", b"WITHVALUES")),
        Grammar("SRANDMEMBER", -2, random_element_parser("set")),
        Grammar("SPOP", -2, _spop),
    )
}
"""Grammars by upper-case command name."""
