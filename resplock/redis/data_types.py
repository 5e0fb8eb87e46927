"""The combined grammars of the collection commands and PUBLISH, and the feature levels of operations.

Pure. Collections (hashes, sets, sorted sets and lists) and PUBLISH were added in release 0.3.0.
"""

from typing import Any, Final

from resplock import levels
from resplock import operations as ops
from resplock.redis import blocking_pops, hashes, lists, pubsub, sets, sorted_sets, sorting
from resplock.redis.strings import Grammar

GRAMMARS: Final[dict[bytes, Grammar]] = {
    **hashes.GRAMMARS,
    **sets.GRAMMARS,
    **sorted_sets.GRAMMARS,
    **lists.GRAMMARS,
    **pubsub.GRAMMARS,
    **blocking_pops.GRAMMARS,
    **sorting.GRAMMARS,
}
"""Grammars by upper-case command name."""

_LEVEL_BY_TYPE: Final[dict[type[Any], int]] = {
    kind: level
    for level, kinds in {
        levels.RELEASE_0_3: (
            *(
                ops.HSet,
                ops.HIncrBy,
                ops.HIncrByFloat,
                ops.RemoveElements,
                ops.SAdd,
            ),
            *(
                ops.ZAdd,
                ops.ZRemRangeByScore,
                ops.ZRemRangeByRank,
                ops.ZRemRangeByLex,
                ops.ZPop,
                ops.ListPush,
                ops.ListPop,
            ),
            *(
                ops.LSet,
                ops.LInsert,
                ops.LRem,
                ops.LTrim,
                ops.LMove,
                ops.SMove,
                ops.SPop,
            ),
            *(
                ops.SCombineStore,
                ops.ZCombineStore,
                ops.ZRangeStore,
                ops.LMPop,
                ops.ZMPop,
            ),
            *(
                ops.RestoreCollection,
                ops.Sort,
                ops.SetIf,
                ops.Publish,
                ops.BlockingPop,
                ops.ReportDeliveries,
                ops.AclSetUser,
            ),
            *(ops.AclDelUser, ops.RecordOrigins),
            *(
                ops.CountElements,
                ops.HasElements,
                ops.HGet,
                ops.GetElements,
                ops.HStrLen,
                ops.ZScore,
            ),
            *(
                ops.ZRank,
                ops.ZCount,
                ops.ZRange,
                ops.ZRangeByScore,
                ops.LIndex,
                ops.LRange,
                ops.SCombine,
            ),
            *(
                ops.ZCombine,
                ops.InterCard,
                ops.ZLexCount,
                ops.RandomElements,
                ops.LPos,
                ops.ZRangeByLex,
            ),
            *(ops.ZRankWithScore, ops.ScanElements, ops.SortRo),
        ),
        levels.RELEASE_0_4: (ops.AcquireExtended,),
        levels.RELEASE_0_5: (ops.SetMemoryLimits,),
    }.items()
    for kind in kinds
}
"""The feature level that introduced each operation and query type. Unlisted types exist since 0.1.0."""


def required_level(request: ops.Operation | ops.Query) -> int:
    """Return the minimum feature level for an operation or query."""
    inner = request.query if isinstance(request, ops.LoggedQuery) else request
    return _LEVEL_BY_TYPE.get(type(inner), levels.FIRST)


def required_level_for_command(name: bytes) -> int:
    """Return the minimum feature level at which scripts can call a command. `name` must be upper case."""
    return levels.RELEASE_0_3 if name in GRAMMARS else levels.FIRST
