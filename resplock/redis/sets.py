"""Argument parsers for SMOVE, and for unions, intersections and differences of sets and sorted sets.

Pure. Shared by clients and scripts. Error messages match Redis exactly.

Source: https://redis.io/docs/latest/commands
"""

from __future__ import annotations

from typing import Final, Literal, cast

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.redis.sorted_sets import score_of
from resplock.redis.strings import Grammar, Parse, integer, integer_from, lock_of, syntax_error
from resplock.types import LockName

_LIMIT: Final = "LIMIT can't be negative"


def _move(argv: list[bytes], db: int) -> ops.MoveMember:
    return ops.MoveMember((lock_of(argv[1], db), lock_of(argv[2], db)), argv[3])


def _names(keys: list[bytes], db: int) -> tuple[LockName, ...]:
    return tuple([lock_of(key, db) for key in keys])


def _combine(how: ops.Combination) -> Parse:
    return lambda argv, db: ops.CombineMembers(_names(argv[1:], db), how)


def _store(how: ops.Combination) -> Parse:
    return lambda argv, db: ops.StoreMembers(_names(argv[1:], db), how)


def _count_members(argv: list[bytes], db: int) -> ops.CountCommon:
    count = integer_from(argv[1], 1, "numkeys should be greater than 0")
    if count > len(argv) - 2:
        raise CommandError("Number of keys can't be greater than number of args")
    names, most = _names(argv[2 : 2 + count], db), 0
    words = iter(argv[2 + count :])
    for word in words:
        amount = next(words, None)
        if word.upper() != b"LIMIT" or amount is None:
            raise syntax_error()
        most = integer_from(amount, 0, _LIMIT)
    return ops.CountCommon(names, "set", most)


# --- sorted sets ---------------------------------------------------------------------------------


def _counted(argv: list[bytes], at: int, db: int) -> tuple[tuple[LockName, ...], list[bytes]]:
    """Parse `numkeys key [key ...]`, starting at `argv[at]`. Return the keys and the remaining arguments."""
    count = integer(argv[at])
    if count < 1:
        command = argv[0].decode().lower()
        raise CommandError(f"at least 1 input key is needed for '{command}' command")
    end = at + 1 + count
    if end > len(argv):
        raise syntax_error()
    return _names(argv[at + 1 : end], db), argv[end:]


def _weighing(words: list[bytes], keys: int, allowed: bytes) -> tuple[ops.Weighing, bool]:
    """Parse WEIGHTS, AGGREGATE and WITHSCORES, and reject options that are not in `allowed`."""
    weights: tuple[float, ...] = ()
    aggregate, with_scores = "SUM", False
    at = 0
    while at < len(words):
        option = words[at].upper()
        if option not in allowed.split():
            raise syntax_error()
        at += 1
        if option == b"WITHSCORES":
            with_scores = True
        elif option == b"WEIGHTS" and len(words) - at >= keys:
            weights = tuple([_weight(word) for word in words[at : at + keys]])
            at += keys
        elif option == b"AGGREGATE" and words[at : at + 1]:
            aggregate = words[at].upper().decode("latin-1")
            if aggregate not in ("SUM", "MIN", "MAX"):
                raise syntax_error()
            at += 1
        else:
            raise syntax_error()
    if weights == (1.0,) * len(weights):
        weights = ()
    return ops.Weighing(weights, cast(Literal["SUM", "MIN", "MAX"], aggregate)), with_scores


def _weight(raw: bytes) -> float:
    try:
        return score_of(raw)
    except CommandError:
        raise CommandError("weight value is not a float") from None


def _combine_scores(how: ops.Combination) -> Parse:
    allowed = b"WITHSCORES" if how == "diff" else b"WEIGHTS AGGREGATE WITHSCORES"

    def parse(argv: list[bytes], db: int) -> ops.CombineScores:
        names, words = _counted(argv, 1, db)
        return ops.CombineScores(names, how, *_weighing(words, len(names), allowed))

    return parse


def _store_scores(how: ops.Combination) -> Parse:
    allowed = b"" if how == "diff" else b"WEIGHTS AGGREGATE"

    def parse(argv: list[bytes], db: int) -> ops.StoreScores:
        target = lock_of(argv[1], db)
        names, words = _counted(argv, 2, db)
        weighing, _ = _weighing(words, len(names), allowed)
        return ops.StoreScores((target, *names), how, weighing)

    return parse


def _count_scored(argv: list[bytes], db: int) -> ops.CountCommon:
    names, words = _counted(argv, 1, db)
    most = 0
    if len(words) % 2 or any(word.upper() != b"LIMIT" for word in words[::2]):
        raise syntax_error()
    for amount in words[1::2]:
        most = integer_from(amount, 0, _LIMIT)
    return ops.CountCommon(names, "zset", most)


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("SMOVE", 4, _move),
        Grammar("SUNION", -2, _combine("union")),
        Grammar("SINTER", -2, _combine("inter")),
        Grammar("SDIFF", -2, _combine("diff")),
        Grammar("SUNIONSTORE", -3, _store("union")),
        Grammar("SINTERSTORE", -3, _store("inter")),
        Grammar("SDIFFSTORE", -3, _store("diff")),
        Grammar("SINTERCARD", -3, _count_members),
        Grammar("ZUNION", -3, _combine_scores("union")),
        Grammar("ZINTER", -3, _combine_scores("inter")),
        Grammar("ZDIFF", -3, _combine_scores("diff")),
        Grammar("ZUNIONSTORE", -4, _store_scores("union")),
        Grammar("ZINTERSTORE", -4, _store_scores("inter")),
        Grammar("ZDIFFSTORE", -4, _store_scores("diff")),
        Grammar("ZINTERCARD", -3, _count_scored),
    )
}
"""Grammars by upper-case command name."""
