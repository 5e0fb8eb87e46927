"""The combined grammars of the collection commands and PUBLISH, and the feature levels of operations.

Pure. Collections (hashes, sets, sorted sets and lists) and PUBLISH were added in release 0.3.0.
"""

from typing import Any, Final

from resplock import levels
from resplock import operations as ops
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
            *(
                ops.SetFields,
                ops.IncrementField,
                ops.IncrementFieldDecimal,
                ops.RemoveElements,
                ops.AddMembers,
            ),
            *(
                ops.AddScores,
                ops.RemoveByScore,
                ops.RemoveByRank,
                ops.RemoveByName,
                ops.PopScores,
                ops.PushItems,
                ops.PopItems,
            ),
            *(
                ops.SetItem,
                ops.InsertItem,
                ops.RemoveItems,
                ops.TrimList,
                ops.MoveItem,
                ops.MoveMember,
                ops.PopMembers,
            ),
            *(
                ops.StoreMembers,
                ops.StoreScores,
                ops.StoreRange,
                ops.PopFirstItems,
                ops.PopFirstScores,
            ),
            *(
                ops.RestoreElements,
                ops.SortElements,
                ops.SetIf,
                ops.Publish,
                ops.TakeItem,
                ops.ReportItems,
                ops.PutUser,
            ),
            *(ops.DeleteUsers, ops.NameOrigins),
            *(
                ops.CountElements,
                ops.HasElements,
                ops.GetFields,
                ops.GetElements,
                ops.GetFieldLength,
                ops.GetScores,
            ),
            *(
                ops.GetRank,
                ops.CountScores,
                ops.GetByRank,
                ops.GetByScore,
                ops.GetItem,
                ops.GetItems,
                ops.CombineMembers,
            ),
            *(
                ops.CombineScores,
                ops.CountCommon,
                ops.CountNames,
                ops.DrawElements,
                ops.FindItems,
                ops.GetByName,
            ),
            *(ops.GetRankedScore, ops.ScanElements, ops.GetSorted),
        ),
        levels.RELEASE_0_4: (ops.AcquireHold,),
    }.items()
    for kind in kinds
}
"""The feature level that introduced each operation and query type. Unlisted types exist since 0.1.0."""


def level_of(asked: ops.Operation | ops.Query) -> int:
    """Return the minimum feature level for an operation or query."""
    what = asked.query if isinstance(asked, ops.Look) else asked
    return _LEVELS_OF_TYPES.get(type(what), levels.FIRST)


def level_of_command(name: bytes) -> int:
    """Return the minimum feature level at which scripts can call a command. `name` must be upper case."""
    return levels.RELEASE_0_3 if name in GRAMMARS else levels.FIRST
