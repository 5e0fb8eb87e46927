"""Argument parsers for KEYS, SCAN, RANDOMKEY, FLUSHDB, FLUSHALL, OBJECT and MEMORY USAGE.

Pure. Error messages match Redis exactly. Scripts cannot call these commands, because scripts are expected to
declare their keys.
"""

import re
from collections.abc import Callable
from typing import Final

from resplock.errors import CommandError, LimitExceeded
from resplock.limits import INTEGER_MAX, PATTERN_BYTES_MAX, SCAN_COUNT_DEFAULT, SCAN_COUNT_MAX
from resplock.operations import ALL_DATABASES, FlushDb, Keys, ObjectInfo, RandomKey, Scan
from resplock.redis.strings import Grammar, parse_int64, parse_key, syntax_error


def _keys(argv: list[bytes], db: int) -> Keys:
    return Keys(db, check_pattern(argv[1]))


def check_pattern(pattern: bytes) -> bytes:
    if len(pattern) > PATTERN_BYTES_MAX:
        raise LimitExceeded(
            f"pattern must be 0 to {PATTERN_BYTES_MAX} bytes, got {len(pattern)} bytes"
        )
    return pattern


def _scan(argv: list[bytes], db: int) -> Scan:
    return Scan(db, parse_cursor(argv[1]), *parse_scan_options(argv[2:], takes_type=True))


def parse_scan_options(
    options: list[bytes], *, takes_type: bool = False
) -> tuple[bytes, int, bytes]:
    """Parse the MATCH, COUNT and TYPE options of the SCAN family. Return (pattern, count, type)."""
    pattern, count, kind = b"*", SCAN_COUNT_DEFAULT, b""
    for option, value in zip(options[::2], options[1::2], strict=False):
        match option.upper():
            case b"MATCH":
                pattern = check_pattern(value)
            case b"COUNT":
                count = parse_int64(value)
                if count < 1:
                    raise syntax_error()
            case b"TYPE" if takes_type:
                kind = value.lower()
            case _:
                raise syntax_error()
    if len(options) % 2:
        raise syntax_error()
    return pattern, min(count, SCAN_COUNT_MAX), kind


def parse_cursor(raw: bytes) -> int:
    """Parse a SCAN cursor as leniently as Redis does (strtoul). Raises CommandError.

    The server only returns plain non-negative cursors. A negative cursor wraps around, and a cursor beyond
    the last page ends the scan.
    """
    if _CURSOR.fullmatch(raw) and abs(number := int(raw or b"0")) < 2**64:
        return min(number % 2**64, INTEGER_MAX)
    raise CommandError("invalid cursor")


_CURSOR: Final = re.compile(rb"(?:[+-]?[0-9]{1,20})?")


def _flush(current_db_only: bool) -> Callable[[list[bytes], int], FlushDb]:
    def parse(argv: list[bytes], db: int) -> FlushDb:
        if len(argv) > 2 or (len(argv) == 2 and argv[1].upper() not in (b"ASYNC", b"SYNC")):
            raise syntax_error()
        return FlushDb(db if current_db_only else ALL_DATABASES)

    return parse


def _object(aspect: str) -> Callable[[list[bytes], int], ObjectInfo]:
    return lambda argv, db: ObjectInfo(parse_key(argv[2], db), aspect)


def _memory_usage(argv: list[bytes], db: int) -> ObjectInfo:
    options = argv[3:]
    if options and (len(options) != 2 or options[0].upper() != b"SAMPLES"):
        raise syntax_error()
    if options and parse_int64(options[1]) < 0:
        raise syntax_error()
    return ObjectInfo(parse_key(argv[2], db), "memory")


GRAMMARS: Final[dict[str, Grammar]] = {
    grammar.name.upper().replace("|", " "): grammar
    for grammar in (
        Grammar("keys", 2, _keys),
        Grammar("scan", -2, _scan),
        Grammar("randomkey", 1, lambda _, db: RandomKey(db)),
        Grammar("flushdb", -1, _flush(current_db_only=True)),
        Grammar("flushall", -1, _flush(current_db_only=False)),
        Grammar("object|encoding", 3, _object("encoding")),
        Grammar("object|freq", 3, _object("freq")),
        Grammar("object|idletime", 3, _object("idletime")),
        Grammar("object|refcount", 3, _object("refcount")),
        Grammar("memory|usage", -3, _memory_usage),
    )
}
"""Grammars by upper-case command name, spelled as in the command table ("OBJECT ENCODING")."""
