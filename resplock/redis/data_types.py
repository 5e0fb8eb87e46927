"""The combined grammars of the collection commands and PUBLISH, and the feature levels of operations.

Pure. Collections (hashes, sets, sorted sets and lists) and PUBLISH were added in release 0.3.0.
"""

from typing import Any, Final

from resplock import levels
from resplock.operations import (
    AcquireHold,
    AddMembers,
    AddScores,
    CombineMembers,
    CombineScores,
    CountCommon,
    CountElements,
    CountNames,
    CountScores,
    DeleteUsers,
    DrawElements,
    FindItems,
    GetByName,
    GetByRank,
    GetByScore,
    GetElements,
    GetFieldLength,
    GetFields,
    GetItem,
    GetItems,
    GetRank,
    GetRankedScore,
    GetScores,
    GetSorted,
    HasElements,
    IncrementField,
    IncrementFieldDecimal,
    InsertItem,
    Look,
    MoveItem,
    MoveMember,
    NameOrigins,
    Operation,
    PopFirstItems,
    PopFirstScores,
    PopItems,
    PopMembers,
    PopScores,
    Publish,
    PushItems,
    PutUser,
    Query,
    RemoveByName,
    RemoveByRank,
    RemoveByScore,
    RemoveElements,
    RemoveItems,
    ReportItems,
    RestoreElements,
    ScanElements,
    SetFields,
    SetIf,
    SetItem,
    SortElements,
    StoreMembers,
    StoreRange,
    StoreScores,
    TakeItem,
    TrimList,
)
from resplock.redis import blocking_pops, hashes, lists, messages, sets, sorted_sets, sorting
from resplock.redis.strings import Grammar

GRAMMARS: Final[dict[bytes, Grammar]] = {
    **hashes.GRAMMARS,
    **sets.GRAMMARS,
    **sorted_sets.GRAMMARS,
    **lists.GRAMMARS,
    **messages.GRAMMARS,
    **blocking_pops.GRAMMARS,
    **sorting.GRAMMARS,
}
"""Grammars by upper-case command name."""

_LEVELS_OF_TYPES: Final[dict[type[Any], int]] = {
    kind: level
    for level, kinds in {
        levels.RELEASE_0_3: (
            *(SetFields, IncrementField, IncrementFieldDecimal, RemoveElements, AddMembers),
            *(AddScores, RemoveByScore, RemoveByRank, RemoveByName, PopScores, PushItems, PopItems),
            *(SetItem, InsertItem, RemoveItems, TrimList, MoveItem, MoveMember, PopMembers),
            *(StoreMembers, StoreScores, StoreRange, PopFirstItems, PopFirstScores),
            *(RestoreElements, SortElements, SetIf, Publish, TakeItem, ReportItems, PutUser),
            *(DeleteUsers, NameOrigins),
            *(CountElements, HasElements, GetFields, GetElements, GetFieldLength, GetScores),
            *(GetRank, CountScores, GetByRank, GetByScore, GetItem, GetItems, CombineMembers),
            *(CombineScores, CountCommon, CountNames, DrawElements, FindItems, GetByName),
            *(GetRankedScore, ScanElements, GetSorted),
        ),
        levels.RELEASE_0_4: (AcquireHold,),
    }.items()
    for kind in kinds
}
"""The feature level that introduced each operation and query type. Unlisted types exist since 0.1.0."""


def level_of(asked: Operation | Query) -> int:
    """Return the minimum feature level for an operation or query."""
    what = asked.query if isinstance(asked, Look) else asked
    return _LEVELS_OF_TYPES.get(type(what), levels.FIRST)


def level_of_command(name: bytes) -> int:
    """Return the minimum feature level at which scripts can call a command. `name` must be upper case."""
    return levels.RELEASE_0_3 if name in GRAMMARS else levels.FIRST
