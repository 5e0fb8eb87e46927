"""Argument parsers for SORT and SORT_RO, including their BY and GET patterns.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands/sort
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from resplock.operations import GetSorted, SortElements
from resplock.redis.keyspace import pattern_of
from resplock.redis.strings import Grammar, integer, lock_of, syntax_error
from resplock.types import LockName

ELEMENT: Final = b"#"
"""The pattern that stands for the element itself."""


class Pattern(NamedTuple):
    """A BY or GET pattern: `before*after->field`. `field` is empty unless it names a hash field."""

    before: bytes
    after: bytes
    field: bytes


def pattern_in(words: bytes) -> Pattern | None:
    """Split a pattern into its parts. Return None if it has no `*`."""
    before, star, after = words.partition(b"*")
    if not star:
        return None
    name, _, field = after.partition(b"->")
    return Pattern(before, name, field) if field else Pattern(before, after, b"")


def denial(asked: SortElements | GetSorted) -> str:
    """Return the ACL error for a user without read access to all keys; empty if the SORT does not need it."""
    query = asked.query if isinstance(asked, SortElements) else asked
    option = "BY" if b"*" in (query.by_pattern or b"") else "GET" if query.get_patterns else ""
    return f"{option} option of SORT denied due to insufficient ACL permissions." if option else ""


def _read(argv: list[bytes], db: int, *, may_store: bool) -> tuple[GetSorted, LockName | None]:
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
                offset, count = integer(_next(words)), integer(_next(words))
            case b"BY":
                by = pattern_of(_next(words))
            case b"GET":
                gets.append(pattern_of(_next(words)))
            case b"STORE" if may_store:
                target = lock_of(_next(words), db)
            case _:
                raise syntax_error()
    name = lock_of(argv[1], db)
    return GetSorted(name, by, tuple(gets), offset, count, is_reversed, as_text), target


def _next(words: Iterator[bytes]) -> bytes:
    """Return the value of an option. Raises CommandError if there is none."""
    word = next(words, None)
    if word is None:
        raise syntax_error()
    return word


def _sort(argv: list[bytes], db: int) -> SortElements:
    return SortElements(*_read(argv, db, may_store=True))


def _get_sorted(argv: list[bytes], db: int) -> GetSorted:
    return _read(argv, db, may_store=False)[0]


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (Grammar("SORT", -2, _sort), Grammar("SORT_RO", -2, _get_sorted))
}
"""Grammars by upper-case command name."""
