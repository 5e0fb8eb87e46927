"""Argument parsers for the non-blocking list commands.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands
"""

from __future__ import annotations

from typing import Final

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.limits import INTEGER_MAX
from resplock.redis.strings import (
    Grammar,
    Parse,
    integer,
    integer_from,
    lock_of,
    syntax_error,
)
from resplock.types import LockName


def _push(*, to_front: bool, if_present: bool = False) -> Parse:
    return lambda argv, db: ops.PushItems(
        lock_of(argv[1], db), tuple(argv[2:]), to_front, if_present
    )


def _pop(*, from_front: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.PopItems:
        if len(argv) == 2:
            return ops.PopItems(lock_of(argv[1], db), from_front)
        if len(argv) > 3:
            raise CommandError(
                f"wrong number of arguments for '{argv[0].decode().lower()}' command"
            )
        try:
            count = integer(argv[2])
        except CommandError:
            count = -1
        if count < 0:
            raise CommandError("value is out of range, must be positive")
        return ops.PopItems(lock_of(argv[1], db), from_front, count)

    return parse


def pop_options(
    argv: list[bytes], db: int, ends: tuple[bytes, bytes]
) -> tuple[tuple[LockName, ...], bytes, int]:
    """Parse the arguments of LMPOP or ZMPOP. Return the keys, the end to pop from, and the count."""
    keys = integer_from(argv[1], 1, "numkeys should be greater than 0")
    words = argv[2 + keys :]
    if not words or words[0].upper() not in ends or len(words) not in (1, 3):
        raise syntax_error()
    count = 1
    if len(words) == 3:
        if words[1].upper() != b"COUNT":
            raise syntax_error()
        count = integer_from(words[2], 1, "count should be greater than 0")
    return tuple([lock_of(key, db) for key in argv[2 : 2 + keys]]), words[0].upper(), count


def _pop_first(argv: list[bytes], db: int) -> ops.PopFirstItems:
    names, end, count = pop_options(argv, db, (b"LEFT", b"RIGHT"))
    return ops.PopFirstItems(names, count, end == b"LEFT")


def _find(argv: list[bytes], db: int) -> ops.FindItems:
    rank, most = 1, 0
    count: int | None = None
    words = iter(argv[3:])
    for word in words:
        amount = next(words, None)
        if amount is None:
            raise syntax_error()
        match word.upper():
            case b"RANK":
                rank = integer_from(amount, -INTEGER_MAX)
                if not rank:
                    raise CommandError(_NO_RANK)
            case b"COUNT":
                count = integer_from(amount, 0, "COUNT can't be negative")
            case b"MAXLEN":
                most = integer_from(amount, 0, "MAXLEN can't be negative")
            case _:
                raise syntax_error()
    return ops.FindItems(lock_of(argv[1], db), argv[2], rank, count, most)


_NO_RANK: Final = (
    "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to "
    "start from the end of the list"
)


def _insert(argv: list[bytes], db: int) -> ops.InsertItem:
    where = argv[2].upper()
    if where not in (b"BEFORE", b"AFTER"):
        raise syntax_error()
    return ops.InsertItem(lock_of(argv[1], db), argv[3], argv[4], where == b"BEFORE")


def ends_of(argv: list[bytes]) -> tuple[bool, bool]:
    """Parse the directions of LMOVE or BLMOVE into (from_front, to_front). Raises CommandError."""
    ends = argv[3].upper(), argv[4].upper()
    if not {b"LEFT", b"RIGHT"}.issuperset(ends):
        raise syntax_error()
    return ends[0] == b"LEFT", ends[1] == b"LEFT"


def _move(argv: list[bytes], db: int) -> ops.MoveItem:
    from_front, to_front = ends_of(argv)
    return ops.MoveItem((lock_of(argv[1], db), lock_of(argv[2], db)), from_front, to_front)


def _rpoplpush(argv: list[bytes], db: int) -> ops.MoveItem:
    return ops.MoveItem((lock_of(argv[1], db), lock_of(argv[2], db)))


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
            "LSET", 4, lambda argv, db: ops.SetItem(lock_of(argv[1], db), integer(argv[2]), argv[3])
        ),
        Grammar("LINSERT", 5, _insert),
        Grammar(
            "LREM",
            4,
            lambda argv, db: ops.RemoveItems(lock_of(argv[1], db), integer(argv[2]), argv[3]),
        ),
        Grammar(
            "LTRIM",
            4,
            lambda argv, db: ops.TrimList(lock_of(argv[1], db), integer(argv[2]), integer(argv[3])),
        ),
        Grammar("LMOVE", 5, _move),
        Grammar("RPOPLPUSH", 3, _rpoplpush),
        Grammar("LLEN", 2, lambda argv, db: ops.CountElements(lock_of(argv[1], db), "list")),
        Grammar("LINDEX", 3, lambda argv, db: ops.GetItem(lock_of(argv[1], db), integer(argv[2]))),
        Grammar(
            "LRANGE",
            4,
            lambda argv, db: ops.GetItems(lock_of(argv[1], db), integer(argv[2]), integer(argv[3])),
        ),
        Grammar("LMPOP", -4, _pop_first),
        Grammar("LPOS", -3, _find),
    )
}
"""Grammars by upper-case command name."""
