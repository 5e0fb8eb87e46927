"""Argument parsers for the commands on a single hash or set.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands
"""

from __future__ import annotations

from typing import Final, Literal

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.limits import INTEGER_MAX
from resplock.redis.keyspace import cursor_of, scan_options
from resplock.redis.strings import (
    INFINITE,
    Grammar,
    Parse,
    decimal,
    integer,
    integer_from,
    lock_of,
    syntax_error,
    wrong_arity,
)


def _set(*, counts: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.SetFields:
        if len(argv) % 2:
            raise wrong_arity(argv[0].decode())
        return ops.SetFields(lock_of(argv[1], db), tuple(argv[2:]), counts=counts)

    return parse


def _setnx(argv: list[bytes], db: int) -> ops.SetFields:
    return ops.SetFields(lock_of(argv[1], db), tuple(argv[2:]), if_absent=True)


def _incrby(argv: list[bytes], db: int) -> ops.IncrementField:
    return ops.IncrementField(lock_of(argv[1], db), argv[2], integer(argv[3]))


def _incrbyfloat(argv: list[bytes], db: int) -> ops.IncrementFieldDecimal:
    name = lock_of(argv[1], db)
    try:
        decimal(argv[3])
    except CommandError as error:
        raise CommandError(
            "value is NaN or Infinity" if error.text == INFINITE else error.text
        ) from None
    return ops.IncrementFieldDecimal(name, argv[2], argv[3])


def _remove(kind: ops.CollectionType) -> Parse:
    return lambda argv, db: ops.RemoveElements(lock_of(argv[1], db), kind, tuple(argv[2:]))


def _add(argv: list[bytes], db: int) -> ops.AddMembers:
    return ops.AddMembers(lock_of(argv[1], db), tuple(argv[2:]))


def _get(*, many: bool) -> Parse:
    return lambda argv, db: ops.GetFields(lock_of(argv[1], db), tuple(argv[2:]), many)


def _all(shows: Literal["fields", "values", "pairs", "members"]) -> Parse:
    return lambda argv, db: ops.GetElements(lock_of(argv[1], db), shows)


def count(kind: ops.CollectionType) -> Parse:
    """Return the parser for HLEN or SCARD."""
    return lambda argv, db: ops.CountElements(lock_of(argv[1], db), kind)


def _has(kind: ops.CollectionType, *, many: bool = False) -> Parse:
    return lambda argv, db: ops.HasElements(lock_of(argv[1], db), kind, tuple(argv[2:]), many)


def _strlen(argv: list[bytes], db: int) -> ops.GetFieldLength:
    return ops.GetFieldLength(lock_of(argv[1], db), argv[2])


def scan(kind: ops.CollectionType) -> Parse:
    """Return the parser for HSCAN, SSCAN or ZSCAN."""

    def parse(argv: list[bytes], db: int) -> ops.ScanElements:
        pattern, count, _ = scan_options(argv[3:])
        return ops.ScanElements(lock_of(argv[1], db), kind, cursor_of(argv[2]), pattern, count)

    return parse


def draw(kind: ops.CollectionType, with_values: bytes = b"") -> Parse:
    """Return the parser for HRANDFIELD, SRANDMEMBER or ZRANDMEMBER.

    with_values: the command's optional keyword, WITHVALUES or WITHSCORES; empty if it has none.
    """

    def parse(argv: list[bytes], db: int) -> ops.DrawElements:
        name = lock_of(argv[1], db)
        if len(argv) == 2:
            return ops.DrawElements(name, kind)
        count = integer_from(argv[2], -INTEGER_MAX)
        if len(argv) > 4 or (len(argv) == 4 and argv[3].upper() != (with_values or None)):
            raise syntax_error()
        if len(argv) == 4 and abs(count) > INTEGER_MAX // 2:
            raise CommandError("value is out of range")
        return ops.DrawElements(name, kind, count, len(argv) == 4)

    return parse


def _pop(argv: list[bytes], db: int) -> ops.PopMembers:
    if len(argv) > 3:
        raise syntax_error()
    name = lock_of(argv[1], db)
    return ops.PopMembers(name, integer_from(argv[2], 0, _NOT_POSITIVE) if len(argv) == 3 else None)


_NOT_POSITIVE: Final = "value is out of range, must be positive"


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("HSET", -4, _set(counts=True)),
        Grammar("HMSET", -4, _set(counts=False)),
        Grammar("HSETNX", 4, _setnx),
        Grammar("HINCRBY", 4, _incrby),
        Grammar("HINCRBYFLOAT", 4, _incrbyfloat),
        Grammar("HDEL", -3, _remove("hash")),
        Grammar("HGET", 3, _get(many=False)),
        Grammar("HMGET", -3, _get(many=True)),
        Grammar("HGETALL", 2, _all("pairs")),
        Grammar("HKEYS", 2, _all("fields")),
        Grammar("HVALS", 2, _all("values")),
        Grammar("HLEN", 2, count("hash")),
        Grammar("HEXISTS", 3, _has("hash")),
        Grammar("HSTRLEN", 3, _strlen),
        Grammar("SADD", -3, _add),
        Grammar("SREM", -3, _remove("set")),
        Grammar("SCARD", 2, count("set")),
        Grammar("SISMEMBER", 3, _has("set")),
        Grammar("SMISMEMBER", -3, _has("set", many=True)),
        Grammar("SMEMBERS", 2, _all("members")),
        Grammar("HSCAN", -3, scan("hash")),
        Grammar("SSCAN", -3, scan("set")),
        Grammar("HRANDFIELD", -2, draw("hash", b"WITHVALUES")),
        Grammar("SRANDMEMBER", -2, draw("set")),
        Grammar("SPOP", -2, _pop),
    )
}
"""Grammars by upper-case command name."""
