"""Redis commands that move, pop and combine the members of sets and sorted sets.

Pure. See the package docstring for the encoding rules.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec
from msgspec import Meta

from resplock.operations.hashes import CollectionType
from resplock.types import LockName, Natural

Combination: TypeAlias = Literal["union", "inter", "diff"]
"""A set operation: union, intersection or difference."""

Names: TypeAlias = Annotated[tuple[LockName, ...], Meta(min_length=1)]
"""One or more keys."""

Stored: TypeAlias = Annotated[tuple[LockName, ...], Meta(min_length=2)]
"""The destination key, followed by the source keys."""


class MoveMember(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=90):
    """SMOVE: move a member from the first set to the second. Answer: Number 1, or 0 if it is absent."""

    names: tuple[LockName, LockName]
    member: bytes


class PopMembers(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=91):
    """SPOP: remove random members. Answer: Bulk; Members when a `count` was given."""

    name: LockName
    count: Natural | None = None


class StoreMembers(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=92):
    """SUNIONSTORE, SINTERSTORE, SDIFFSTORE: store a combination of sets. Answer: Number of its members."""

    names: Stored
    how: Combination


class Weighing(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The WEIGHTS and AGGREGATE options for combining sorted sets.

    Each score is multiplied by its key's weight (1 if `weights` is empty), and the results are aggregated.
    """

    weights: tuple[float, ...] = ()
    aggregate: Literal["SUM", "MIN", "MAX"] = "SUM"


class StoreScores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=93):
    """ZUNIONSTORE, ZINTERSTORE, ZDIFFSTORE: store a combination of sorted sets and sets.

    Answer: Number of its members.
    """

    names: Stored
    how: Combination
    weighing: Weighing = Weighing()


class CombineMembers(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=90):
    """SUNION, SINTER, SDIFF. Answer: Members."""

    names: Names
    how: Combination


class CombineScores(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=91):
    """ZUNION, ZINTER, ZDIFF. Answer: Values, or Scored with `with_scores`."""

    names: Names
    how: Combination
    weighing: Weighing = Weighing()
    with_scores: bool = False


class CountCommon(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=92):
    """SINTERCARD, ZINTERCARD: count the members of the intersection, up to `most` (0 means no limit).

    Answer: Number.
    """

    names: Names
    kind: CollectionType
    most: Natural = 0


SetOperation: TypeAlias = MoveMember | PopMembers | StoreMembers | StoreScores
SetQuery: TypeAlias = CombineMembers | CombineScores | CountCommon
