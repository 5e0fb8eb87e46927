"""Argument parsers for SMOVE, and for unions, intersections and differences of sets and sorted sets.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands
"""

from typing import Final, Literal, cast

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.redis.sorted_sets import parse_score
from resplock.redis.strings import (
    Grammar,
    Parse,
    parse_int64,
    parse_int64_at_least,
    parse_key,
    syntax_error,
)
from resplock.types import LockName

_NEGATIVE_LIMIT_ERROR: Final = "LIMIT can't be negative"


def _smove(argv: list[bytes], db: int) -> ops.SMove:
    return ops.SMove((parse_key(argv[1], db), parse_key(argv[2], db)), argv[3])


def _names(keys: list[bytes], db: int) -> tuple[LockName, ...]:
    return tuple([parse_key(key, db) for key in keys])


def _set_operation(how: ops.SetOperator) -> Parse:
    return lambda argv, db: ops.SCombine(_names(argv[1:], db), how)


def _set_operation_store(how: ops.SetOperator) -> Parse:
    return lambda argv, db: ops.SCombineStore(_names(argv[1:], db), how)


def _sintercard(argv: list[bytes], db: int) -> ops.InterCard:
    count = parse_int64_at_least(argv[1], 1, "numkeys should be greater than 0")
    if count > len(argv) - 2:
        raise CommandError("Number of keys can't be greater than number of args")
    names, limit = _names(argv[2 : 2 + count], db), 0
    words = iter(argv[2 + count :])
    for word in words:
        amount = next(words, None)
        if word.upper() != b"LIMIT" or amount is None:
            raise syntax_error()
        limit = parse_int64_at_least(amount, 0, _NEGATIVE_LIMIT_ERROR)
    return ops.InterCard(names, "set", limit)


# --- sorted sets ---------------------------------------------------------------------------------


def _parse_numkeys(
    argv: list[bytes], pos: int, db: int
) -> tuple[tuple[LockName, ...], list[bytes]]:
    """Parse `numkeys key [key ...]`, starting at `argv[pos]`. Return the keys and the remaining arguments."""
    count = parse_int64(argv[pos])
    if count < 1:
        command = argv[0].decode().lower()
        raise CommandError(f"at least 1 input key is needed for '{command}' command")
    end = pos + 1 + count
    if end > len(argv):
        raise syntax_error()
    return _names(argv[pos + 1 : end], db), argv[end:]


def _parse_aggregation(
    words: list[bytes], keys: int, allowed: bytes
) -> tuple[ops.Aggregation, bool]:
    """Parse WEIGHTS, AGGREGATE and WITHSCORES, and reject options that are not in `allowed`."""
    weights: tuple[float, ...] = ()
    aggregate, with_scores = "SUM", False
    pos = 0
    while pos < len(words):
        option = words[pos].upper()
        if option not in allowed.split():
            raise syntax_error()
        pos += 1
        if option == b"WITHSCORES":
            with_scores = True
        elif option == b"WEIGHTS" and len(words) - pos >= keys:
            weights = tuple([_parse_weight(word) for word in words[pos : pos + keys]])
            pos += keys
        elif option == b"AGGREGATE" and words[pos : pos + 1]:
            aggregate = words[pos].upper().decode("latin-1")
            if aggregate not in ("SUM", "MIN", "MAX"):
                raise syntax_error()
            pos += 1
        else:
            raise syntax_error()
    # Weights of 1 are the default, which is stored as an empty tuple.
    if weights == (1.0,) * len(weights):
        weights = ()
    return ops.Aggregation(weights, cast(Literal["SUM", "MIN", "MAX"], aggregate)), with_scores


def _parse_weight(raw: bytes) -> float:
    try:
        return parse_score(raw)
    except CommandError:
        raise CommandError("weight value is not a float") from None


def _zset_operation(how: ops.SetOperator) -> Parse:
    allowed = b"WITHSCORES" if how == "diff" else b"WEIGHTS AGGREGATE WITHSCORES"

    def parse(argv: list[bytes], db: int) -> ops.ZCombine:
        names, words = _parse_numkeys(argv, 1, db)
        return ops.ZCombine(names, how, *_parse_aggregation(words, len(names), allowed))

    return parse


def _zset_operation_store(how: ops.SetOperator) -> Parse:
    allowed = b"" if how == "diff" else b"WEIGHTS AGGREGATE"

    def parse(argv: list[bytes], db: int) -> ops.ZCombineStore:
        target = parse_key(argv[1], db)
        names, words = _parse_numkeys(argv, 2, db)
        weighing, _ = _parse_aggregation(words, len(names), allowed)
        return ops.ZCombineStore((target, *names), how, weighing)

    return parse


def _zintercard(argv: list[bytes], db: int) -> ops.InterCard:
    names, words = _parse_numkeys(argv, 1, db)
    limit = 0
    if len(words) % 2 or any(word.upper() != b"LIMIT" for word in words[::2]):
        raise syntax_error()
    for amount in words[1::2]:
        limit = parse_int64_at_least(amount, 0, _NEGATIVE_LIMIT_ERROR)
    return ops.InterCard(names, "zset", limit)


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("SMOVE", 4, _smove),
        Grammar("SUNION", -2, _set_operation("union")),
        Grammar("SINTER", -2, _set_operation("inter")),
        Grammar("SDIFF", -2, _set_operation("diff")),
        Grammar("SUNIONSTORE", -3, _set_operation_store("union")),
        Grammar("SINTERSTORE", -3, _set_operation_store("inter")),
        Grammar("SDIFFSTORE", -3, _set_operation_store("diff")),
        Grammar("SINTERCARD", -3, _sintercard),
        Grammar("ZUNION", -3, _zset_operation("union")),
        Grammar("ZINTER", -3, _zset_operation("inter")),
        Grammar("ZDIFF", -3, _zset_operation("diff")),
        Grammar("ZUNIONSTORE", -4, _zset_operation_store("union")),
        Grammar("ZINTERSTORE", -4, _zset_operation_store("inter")),
        Grammar("ZDIFFSTORE", -4, _zset_operation_store("diff")),
        Grammar("ZINTERCARD", -3, _zintercard),
    )
}
"""Grammars by upper-case command name."""
