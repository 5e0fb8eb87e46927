"""Argument parsers for BLPOP and the other blocking list and sorted set commands.

Pure. Shared by clients and scripts. Error messages match Redis exactly. The parsers leave
`BlockingPop.client` unset; the connection fills it in.
"""

import re
from decimal import ROUND_CEILING, Decimal
from typing import Final, Literal

from resplock.errors import CommandError
from resplock.limits import INTEGER_MAX
from resplock.operations import BlockingPop
from resplock.redis.lists import parse_directions, parse_mpop_arguments
from resplock.redis.strings import Grammar, Parse, parse_key

_SECONDS: Final = re.compile(rb"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d{1,4})?")
_SECONDS_BYTES_MAX: Final = 64
_INFINITE: Final = (b"inf", b"infinity")


def parse_timeout_ms(raw: bytes) -> int:
    """Convert a timeout in seconds to milliseconds, rounding up; 0 means no timeout. Raises CommandError."""
    if raw.lower().lstrip(b"+") in _INFINITE:
        raise CommandError("timeout is out of range")
    if len(raw) > _SECONDS_BYTES_MAX or not _SECONDS.fullmatch(raw):
        raise CommandError("timeout is not a float or out of range")
    wait_ms = Decimal(raw.decode()) * 1000
    if wait_ms > INTEGER_MAX:
        raise CommandError("timeout is out of range")
    # A value between -1 and 0 ms rounds up to 0, so it is not negative.
    if wait_ms <= -1:
        raise CommandError("timeout is negative")
    return int(wait_ms.to_integral_value(ROUND_CEILING))


type _Kind = Literal["list", "zset"]


def _blocking_pop(*, from_front: bool, kind: _Kind = "list") -> Parse:
    def parse(argv: list[bytes], db: int) -> BlockingPop:
        names = tuple([parse_key(key, db) for key in argv[1:-1]])
        return BlockingPop(names, from_front, parse_timeout_ms(argv[-1]), kind=kind)

    return parse


def _blocking_mpop(kind: _Kind, front: bytes, back: bytes) -> Parse:
    def parse(argv: list[bytes], db: int) -> BlockingPop:
        names, end, count = parse_mpop_arguments(argv[1:], db, (front, back))
        return BlockingPop(names, end == front, parse_timeout_ms(argv[1]), kind=kind, count=count)

    return parse


def _blmove(argv: list[bytes], db: int) -> BlockingPop:
    from_front, to_front = parse_directions(argv)
    names = parse_key(argv[1], db), parse_key(argv[2], db)
    return BlockingPop(names, from_front, parse_timeout_ms(argv[5]), moves=True, to_front=to_front)


def _brpoplpush(argv: list[bytes], db: int) -> BlockingPop:
    names = parse_key(argv[1], db), parse_key(argv[2], db)
    return BlockingPop(names, wait_ms=parse_timeout_ms(argv[3]), moves=True, to_front=True)


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("BLPOP", -3, _blocking_pop(from_front=True)),
        Grammar("BRPOP", -3, _blocking_pop(from_front=False)),
        Grammar("BLMPOP", -5, _blocking_mpop("list", b"LEFT", b"RIGHT")),
        Grammar("BZPOPMIN", -3, _blocking_pop(from_front=True, kind="zset")),
        Grammar("BZPOPMAX", -3, _blocking_pop(from_front=False, kind="zset")),
        Grammar("BZMPOP", -5, _blocking_mpop("zset", b"MIN", b"MAX")),
        Grammar("BLMOVE", 6, _blmove),
        Grammar("BRPOPLPUSH", 4, _brpoplpush),
    )
}
"""Grammars by upper-case command name."""
