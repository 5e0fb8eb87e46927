"""Argument parsers for BLPOP and the other blocking list and sorted set commands.

Pure. Shared by clients and scripts. Error messages match Redis exactly. The parsers leave `TakeItem.client`
unset; the connection fills it in.
"""

from __future__ import annotations

import re
from decimal import ROUND_CEILING, Decimal
from typing import Final, Literal

from resplock.errors import CommandError
from resplock.limits import INTEGER_MAX
from resplock.operations import TakeItem
from resplock.redis.lists import ends_of, pop_options
from resplock.redis.strings import Grammar, Parse, lock_of

_SECONDS: Final = re.compile(rb"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d{1,4})?")
_SECONDS_BYTES_MAX: Final = 64
_INFINITE: Final = (b"inf", b"infinity")


def wait_of(raw: bytes) -> int:
    """Convert a timeout in seconds to milliseconds, rounding up; 0 means no timeout. Raises CommandError."""
    if raw.lower().lstrip(b"+") in _INFINITE:
        raise CommandError("timeout is out of range")
    if len(raw) > _SECONDS_BYTES_MAX or not _SECONDS.fullmatch(raw):
        raise CommandError("timeout is not a float or out of range")
    wait_ms = Decimal(raw.decode()) * 1000
    if wait_ms > INTEGER_MAX:
        raise CommandError("timeout is out of range")
    if wait_ms <= -1:
        raise CommandError("timeout is negative")
    return int(wait_ms.to_integral_value(ROUND_CEILING))


_Kind = Literal["list", "zset"]


def _pop(*, from_front: bool, kind: _Kind = "list") -> Parse:
    def parse(argv: list[bytes], db: int) -> TakeItem:
        names = tuple([lock_of(key, db) for key in argv[1:-1]])
        return TakeItem(names, from_front, wait_of(argv[-1]), kind=kind)

    return parse


def _pop_several(kind: _Kind, front: bytes, back: bytes) -> Parse:
    def parse(argv: list[bytes], db: int) -> TakeItem:
        names, end, count = pop_options(argv[1:], db, (front, back))
        return TakeItem(names, end == front, wait_of(argv[1]), kind=kind, count=count)

    return parse


def _move(argv: list[bytes], db: int) -> TakeItem:
    from_front, to_front = ends_of(argv)
    names = lock_of(argv[1], db), lock_of(argv[2], db)
    return TakeItem(names, from_front, wait_of(argv[5]), moves=True, to_front=to_front)


def _brpoplpush(argv: list[bytes], db: int) -> TakeItem:
    names = lock_of(argv[1], db), lock_of(argv[2], db)
    return TakeItem(names, wait_ms=wait_of(argv[3]), moves=True, to_front=True)


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("BLPOP", -3, _pop(from_front=True)),
        Grammar("BRPOP", -3, _pop(from_front=False)),
        Grammar("BLMPOP", -5, _pop_several("list", b"LEFT", b"RIGHT")),
        Grammar("BZPOPMIN", -3, _pop(from_front=True, kind="zset")),
        Grammar("BZPOPMAX", -3, _pop(from_front=False, kind="zset")),
        Grammar("BZMPOP", -5, _pop_several("zset", b"MIN", b"MAX")),
        Grammar("BLMOVE", 6, _move),
        Grammar("BRPOPLPUSH", 4, _brpoplpush),
    )
}
"""Grammars by upper-case command name."""
