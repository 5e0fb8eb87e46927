"""Conversion of state machine answers to the replies that `redis.call` returns.

Pure.
"""

from __future__ import annotations

from typing import Final

from resplock.operations import (
    Answer,
    Bulk,
    Busy,
    Done,
    ElementPage,
    FieldValues,
    Matches,
    Members,
    NoItem,
    Number,
    Numbers,
    Pairs,
    PoppedItems,
    PoppedMember,
    PoppedScores,
    RankedScore,
    Refused,
    Score,
    Scored,
    ScoredMember,
    Scores,
    Status,
    Taken,
    Values,
    WrongType,
)
from resplock.script import ErrorReply, Reply, StatusReply
from resplock.script.values import shortest_number
from resplock.types import key_of

_OK: Final = StatusReply(b"OK")
_WRONG_TYPE: Final = ErrorReply(
    b"WRONGTYPE Operation against a key holding the wrong kind of value"
)


def reply_of(outcome: Answer) -> Reply:
    """Convert a command's answer to a RESP2-style reply for a script."""
    match outcome:
        case Done():
            return _OK
        case Bulk():
            return outcome.value
        case Number():
            return outcome.value
        case Status():
            return StatusReply(outcome.text.encode())
        case Values() | Numbers():
            return list(outcome.values)
        case Pairs() | FieldValues():
            return list(outcome.items)
        case Members():
            return list(outcome.members)
        case WrongType():
            return _WRONG_TYPE
        case Busy():
            return ErrorReply(b"BUSY " + outcome.what.encode())
        case Refused():
            return ErrorReply(f"{outcome.code} {outcome.text}".encode())
        case _:
            return _nested(outcome)


def _nested(outcome: Answer) -> Reply:
    """Convert an answer that contains scores or nested arrays."""
    match outcome:
        case Score():
            return _score(outcome.value)
        case Scores():
            return [_score(each) for each in outcome.values]
        case Scored():
            return [word for name, score in outcome.pairs for word in (name, _score(score))]
        case ElementPage():
            return [b"%d" % outcome.cursor, list(outcome.items)]
        case PoppedItems():
            return [key_of(outcome.name), list(outcome.items)]
        case PoppedScores():
            pairs: list[Reply] = [[member, _score(score)] for member, score in outcome.pairs]
            return [key_of(outcome.name), pairs]
        case RankedScore():
            return [outcome.rank, _score(outcome.score)]
        case ScoredMember():
            return [outcome.member, _score(outcome.score)]
        case PoppedMember():
            return [key_of(outcome.name), outcome.member, _score(outcome.score)]
        case Taken(popped=None):
            return [key_of(outcome.name), outcome.item]
        case Taken():
            return _nested(outcome.popped)
        case Matches():
            return [b"matches", _ranges(outcome), b"len", outcome.length]
        case NoItem():
            return None
        case _:
            raise AssertionError(f"no command of scripts answers {outcome!r}")


def _ranges(matches: Matches) -> Reply:
    """Return the matching ranges of LCS with IDX."""
    ranges: list[Reply] = []
    for first, last, other_first, other_last in matches.ranges:
        match: list[Reply] = [[first, last], [other_first, other_last]]
        if matches.with_lengths:
            match.append(last - first + 1)
        ranges.append(match)
    return ranges


def _score(score: float | None) -> bytes | None:
    return None if score is None else shortest_number(score)
