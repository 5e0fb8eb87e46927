"""Redis sorted set commands.

Pure. See the package docstring for the encoding rules.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec
from msgspec import Meta

from resplock.operations.hashes import Several
from resplock.operations.sets import Names
from resplock.types import LockName, Natural


class Bound(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One bound of a score range; exclusive if `is_open`."""

    score: float
    is_open: bool = False


class NameBound(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One bound of a lexicographic (BYLEX) range; exclusive if `is_open`.

    A `member` of None means unbounded, or an empty range if `is_open` is set too.
    """

    member: bytes | None
    is_open: bool = False


class AddScores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=56):
    """ZADD, ZINCRBY: set members' scores, or increment one member's score with `increments`.

    `condition` is NX (only add), XX (only update) or empty. `comparison` is GT or LT (update only to a
    greater or lower score) or empty.

    Answers: Number of added members, plus updated members with `counts_changed`; with `increments`, the new
    Score, which is None if a condition fails; Refused.
    """

    name: LockName
    pairs: Annotated[tuple[tuple[float, bytes], ...], Meta(min_length=1)]
    condition: Literal["", "NX", "XX"] = ""
    comparison: Literal["", "GT", "LT"] = ""
    counts_changed: bool = False
    increments: bool = False


class RemoveByScore(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=57):
    """ZREMRANGEBYSCORE. Answer: Number of members removed."""

    name: LockName
    first: Bound
    last: Bound


class RemoveByRank(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=58):
    """ZREMRANGEBYRANK. Negative ranks count from the end. Answer: Number of members removed."""

    name: LockName
    first: int
    last: int


class PopScores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=59):
    """ZPOPMIN, ZPOPMAX: pop the members with the lowest or highest scores.

    `is_single` means that no count was given. Answer: Scored, or ScoredMember with `is_single`.
    """

    name: LockName
    count: int = 1
    from_end: bool = False
    is_single: bool = False


class PopFirstScores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=94):
    """ZMPOP: pop the members with the lowest or highest scores from the first non-empty key.

    Answers: PoppedScores or NoItem.
    """

    names: Names
    count: Natural = 1
    from_end: bool = False

    @property
    def from_front(self) -> bool:
        """Whether to pop the lowest scores."""
        return not self.from_end


class RemoveByName(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=95):
    """ZREMRANGEBYLEX. Answer: Number of members removed."""

    name: LockName
    first: NameBound
    last: NameBound


class GetScores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=55):
    """ZSCORE, ZMSCORE. Answer: Score; with `many`, Scores."""

    name: LockName
    members: Several
    many: bool = False


class GetRank(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=56):
    """ZRANK, ZREVRANK. Answer: Number, or a null Bulk if the member is absent."""

    name: LockName
    member: bytes
    from_end: bool = False


class CountScores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=57):
    """ZCOUNT. Answer: Number."""

    name: LockName
    first: Bound
    last: Bound


class GetByRank(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=58):
    """ZRANGE, ZREVRANGE: get members by rank. Negative ranks count from the end.

    Answer: Values, or Scored with `with_scores`.
    """

    name: LockName
    first: int
    last: int
    is_reversed: bool = False
    with_scores: bool = False


class GetByScore(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=59):
    """ZRANGE BYSCORE, ZRANGEBYSCORE, ZREVRANGEBYSCORE: get members by score.

    `first` is the lower bound. `offset` and `count` are the LIMIT option; a negative `count` means no limit.
    Answer: Values, or Scored with `with_scores`.
    """

    name: LockName
    first: Bound
    last: Bound
    is_reversed: bool = False
    with_scores: bool = False
    offset: int = 0
    count: int = -1


class GetByName(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=95):
    """ZRANGE BYLEX, ZRANGEBYLEX, ZREVRANGEBYLEX: get members in a lexicographic range.

    `first`, `offset` and `count` are as in `GetByScore`. Answer: Values.
    """

    name: LockName
    first: NameBound
    last: NameBound
    is_reversed: bool = False
    offset: int = 0
    count: int = -1


class CountNames(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=96):
    """ZLEXCOUNT. Answer: Number."""

    name: LockName
    first: NameBound
    last: NameBound


class GetRankedScore(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=97):
    """ZRANK, ZREVRANK WITHSCORE. Answer: RankedScore, or NoItem."""

    name: LockName
    member: bytes
    from_end: bool = False


class StoreRange(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=96):
    """ZRANGESTORE: store a range of a sorted set under another key. Answer: Number of its members."""

    name: LockName
    range: GetByRank | GetByScore | GetByName

    @property
    def names(self) -> tuple[LockName, LockName]:
        """The destination key and the source key."""
        return self.name, self.range.name


class Score(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=74):
    """The score of a member, or None."""

    value: float | None


class Scores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=75):
    """An array of scores, with None for each absent member."""

    values: tuple[float | None, ...]


class Scored(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=76):
    """Members with their scores."""

    pairs: tuple[tuple[bytes, float], ...]


class RankedScore(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=92):
    """The rank of a member and its score."""

    rank: int
    score: float


class PoppedScores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=93):
    """Popped members with their scores, and the key of their sorted set."""

    name: LockName
    pairs: tuple[tuple[bytes, float], ...]


class ScoredMember(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=96):
    """One member and its score, encoded as a flat array even in RESP3."""

    member: bytes
    score: float


SortedSetOperation: TypeAlias = (
    AddScores
    | RemoveByScore
    | RemoveByRank
    | RemoveByName
    | PopScores
    | PopFirstScores
    | StoreRange
)
SortedSetQuery: TypeAlias = (
    GetScores
    | GetRank
    | GetRankedScore
    | CountScores
    | CountNames
    | GetByRank
    | GetByScore
    | GetByName
)
SortedSetAnswer: TypeAlias = Score | Scores | Scored | ScoredMember | RankedScore | PoppedScores
