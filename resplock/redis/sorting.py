"""Argument parsers for SORT and SORT_RO, including their BY and GET patterns.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands/sort
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from resplock.operations import Sort, SortRo
from resplock.redis.keyspace import check_pattern
from resplock.redis.strings import Grammar, parse_int64, parse_key, syntax_error
from resplock.types import LockName

SELF_PATTERN: Final = b"#"
"""The pattern that stands for the element itself."""


class Pattern(NamedTuple):
    """A BY or GET pattern: `before*after->field`. `field` is empty unless it names a hash field."""

    before: bytes
    after: bytes
    field: bytes


def parse_pattern(pattern: bytes) -> Pattern | None:
    """Split a pattern into its parts. Return None if it has no `*`."""
    before, star, after = pattern.partition(b"*")
    if not star:
        return None
    name, _, field = after.partition(b"->")
    return Pattern(before, name, field) if field else Pattern(before, after, b"")


def acl_error(request: Sort | SortRo) -> str:
    """Return the ACL error for a user without read access to all keys; empty if the SORT does not need it."""
    query = request.query if isinstance(request, Sort) else request
    # A BY pattern without `*` reads no keys.
    option = "BY" if b"*" in (query.by_pattern or b"") else "GET" if query.get_patterns else ""
    return f"{option} option of SORT denied due to insufficient ACL permissions." if option else ""


def _parse_sort(argv: list[bytes], db: int, *, may_store: bool) -> tuple[SortRo, LockName | None]:
    """Parse the arguments. Return the query, and the STORE destination if there is one."""
    by: bytes | None = None
    target: LockName | None = None
    gets: list[bytes] = []
    is_reversed = as_text = False
    offset, count = 0, -1
    words = iter(argv[2:])
    for word in words:
        match word.upper():
            case b"ASC" | b"DESC" as order:
                is_reversed = order == b"DESC"
            case b"ALPHA":
                as_text = True
            case b"LIMIT":
                offset, count = parse_int64(_option_value(words)), parse_int64(_option_value(words))
            case b"BY":
                by = check_pattern(_option_value(words))
            case b"GET":
                gets.append(check_pattern(_option_value(words)))
            case b"STORE" if may_store:
                target = parse_key(_option_value(words), db)
            case _:
                raise syntax_error()
    name = parse_key(argv[1], db)
    return SortRo(name, by, tuple(gets), offset, count, is_reversed, as_text), target


def _option_value(words: Iterator[bytes]) -> bytes:
    """Return the value of an option. Raises CommandError if there is none."""
    word = next(words, None)
    if word is None:
        raise syntax_error()
    return word


def _sort(argv: list[bytes], db: int) -> Sort:
    return Sort(*_parse_sort(argv, db, may_store=True))


def _sort_ro(argv: list[bytes], db: int) -> SortRo:
    return _parse_sort(argv, db, may_store=False)[0]


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (Grammar("SORT", -2, _sort), Grammar("SORT_RO", -2, _sort_ro))
}
"""Grammars by upper-case command name."""
