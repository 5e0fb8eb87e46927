"""Argument parsers for the non-blocking list commands.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands
"""

from typing import Final

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.limits import INTEGER_MAX
from resplock.redis.strings import (
    Grammar,
    Parse,
    parse_int64,
    parse_int64_at_least,
    parse_key,
    syntax_error,
)
from resplock.types import LockName


def _push(*, to_front: bool, if_present: bool = False) -> Parse:
    return lambda argv, db: ops.ListPush(
        parse_key(argv[1], db), tuple(argv[2:]), to_front, if_present
    )


def _pop(*, from_front: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.ListPop:
        if len(argv) == 2:
            return ops.ListPop(parse_key(argv[1], db), from_front)
        if len(argv) > 3:
            raise CommandError(
                f"wrong number of arguments for '{argv[0].decode().lower()}' command"
            )
        try:
            count = parse_int64(argv[2])
        except CommandError:
            # Redis reports a non-integer with the same error as a negative count.
            count = -1
        if count < 0:
            raise CommandError("value is out of range, must be positive")
        return ops.ListPop(parse_key(argv[1], db), from_front, count)

    return parse


def parse_mpop_arguments(
    argv: list[bytes], db: int, ends: tuple[bytes, bytes]
) -> tuple[tuple[LockName, ...], bytes, int]:
    """Parse the arguments of LMPOP or ZMPOP. Return the keys, the end to pop from, and the count."""
    keys = parse_int64_at_least(argv[1], 1, "numkeys should be greater than 0")
    words = argv[2 + keys :]
    if not words or words[0].upper() not in ends or len(words) not in (1, 3):
        raise syntax_error()
    count = 1
    if len(words) == 3:
        if words[1].upper() != b"COUNT":
            raise syntax_error()
        count = parse_int64_at_least(words[2], 1, "count should be greater than 0")
    return tuple([parse_key(key, db) for key in argv[2 : 2 + keys]]), words[0].upper(), count


def _lmpop(argv: list[bytes], db: int) -> ops.LMPop:
    names, end, count = parse_mpop_arguments(argv, db, (b"LEFT", b"RIGHT"))
    return ops.LMPop(names, count, end == b"LEFT")


def _lpos(argv: list[bytes], db: int) -> ops.LPos:
    rank, max_len = 1, 0
    count: int | None = None
    words = iter(argv[3:])
    for word in words:
        amount = next(words, None)
        if amount is None:
            raise syntax_error()
        match word.upper():
            case b"RANK":
                rank = parse_int64_at_least(amount, -INTEGER_MAX)
                if not rank:
                    raise CommandError(_ZERO_RANK_ERROR)
            case b"COUNT":
                count = parse_int64_at_least(amount, 0, "COUNT can't be negative")
            case b"MAXLEN":
                max_len = parse_int64_at_least(amount, 0, "MAXLEN can't be negative")
            case _:
                raise syntax_error()
    return ops.LPos(parse_key(argv[1], db), argv[2], rank, count, max_len)


_ZERO_RANK_ERROR: Final = (
    "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to "
    "start from the end of the list"
)


def _linsert(argv: list[bytes], db: int) -> ops.LInsert:
    where = argv[2].upper()
    if where not in (b"BEFORE", b"AFTER"):
        raise syntax_error()
    return ops.LInsert(parse_key(argv[1], db), argv[3], argv[4], where == b"BEFORE")


def parse_directions(argv: list[bytes]) -> tuple[bool, bool]:
    """Parse the directions of LMOVE or BLMOVE into (from_front, to_front). Raises CommandError."""
    ends = argv[3].upper(), argv[4].upper()
    if not {b"LEFT", b"RIGHT"}.issuperset(ends):
        raise syntax_error()
    return ends[0] == b"LEFT", ends[1] == b"LEFT"


def _lmove(argv: list[bytes], db: int) -> ops.LMove:
    from_front, to_front = parse_directions(argv)
    return ops.LMove((parse_key(argv[1], db), parse_key(argv[2], db)), from_front, to_front)


def _rpoplpush(argv: list[bytes], db: int) -> ops.LMove:
    return ops.LMove((parse_key(argv[1], db), parse_key(argv[2], db)))


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("LPUSH", -3, _push(to_front=True)),
        Grammar("RPUSH", -3, _push(to_front=False)),
        Grammar("LPUSHX", -3, _push(to_front=True, if_present=True)),
        Grammar("RPUSHX", -3, _push(to_front=False, if_present=True)),
        Grammar("LPOP", -2, _pop(from_front=True)),
        Grammar("RPOP", -2, _pop(from_front=False)),
        Grammar(
            "LSET",
            4,
            lambda argv, db: ops.LSet(parse_key(argv[1], db), parse_int64(argv[2]), argv[3]),
        ),
        Grammar("LINSERT", 5, _linsert),
        Grammar(
            "LREM",
            4,
            lambda argv, db: ops.LRem(parse_key(argv[1], db), parse_int64(argv[2]), argv[3]),
        ),
        Grammar(
            "LTRIM",
            4,
            lambda argv, db: ops.LTrim(
                parse_key(argv[1], db), parse_int64(argv[2]), parse_int64(argv[3])
            ),
        ),
        Grammar("LMOVE", 5, _lmove),
        Grammar("RPOPLPUSH", 3, _rpoplpush),
        Grammar("LLEN", 2, lambda argv, db: ops.CountElements(parse_key(argv[1], db), "list")),
        Grammar(
            "LINDEX", 3, lambda argv, db: ops.LIndex(parse_key(argv[1], db), parse_int64(argv[2]))
        ),
        Grammar(
            "LRANGE",
            4,
            lambda argv, db: ops.LRange(
                parse_key(argv[1], db), parse_int64(argv[2]), parse_int64(argv[3])
            ),
        ),
        Grammar("LMPOP", -4, _lmpop),
        Grammar("LPOS", -3, _lpos),
    )
}
"""Grammars by upper-case command name."""
