"""Handlers for the sorted set commands.

Pure and deterministic. Scores are IEEE 754 doubles, so addition and comparison give the same results on every
machine. See `elements` for the helpers shared by all collection types.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable
from typing import Any, Final, TypeAlias

from resplock import operations as ops
from resplock.state.collections import Collection, ElementValues
from resplock.state.ledger import Ledger
from resplock.state.redis import elements
from resplock.state.redis.strings import NO_ITEM, store_elements
from resplock.types import LockName

RangeQuery: TypeAlias = ops.GetByRank | ops.GetByScore | ops.GetByName

_NOT_A_NUMBER: Final = ops.Refused("resulting score is not a number (NaN)")


def _add(ledger: Ledger, operation: ops.AddScores, index: int) -> ops.Answer:
    """Apply ZADD or ZINCRBY."""
    name = operation.name
    found = elements.to_change(ledger, name, "zset", index)
    if isinstance(found, ops.WrongType):
        return found
    new = {member for _, member in operation.pairs if member not in found.elements}
    if operation.condition != "XX":
        if refused := elements.refusal_to_grow(
            found, len(new), sum([len(each) + 8 for each in new])
        ):
            return refused
    added = changed = 0
    score: float | None = None
    for wanted, member in operation.pairs:
        before = _score(found, member)
        score = _new_score(operation, before, wanted)
        if score is None:
            continue
        if math.isnan(score):
            return _NOT_A_NUMBER
        if score != before:
            is_new = elements.put(ledger, name, found, member, score, index)
            added += is_new
            changed += not is_new
    if added or changed:
        elements.finish(ledger, name, found, index)
    if operation.increments:
        return ops.Score(score)
    return ops.Number(added + changed if operation.counts_changed else added)


def _new_score(operation: ops.AddScores, before: float | None, wanted: float) -> float | None:
    """Return a member's new score, or None if NX, XX, GT or LT prevents the update."""
    if before is None:
        return None if operation.condition == "XX" else wanted
    if operation.condition == "NX":
        return None
    score = before + wanted if operation.increments else wanted
    if operation.comparison == "GT" and score <= before:
        return None
    if operation.comparison == "LT" and score >= before:
        return None
    return score


def _score(collection: Collection | None, member: bytes) -> float | None:
    element = collection.elements.get(member) if collection is not None else None
    if element is None:
        return None
    assert isinstance(element.value, float), "member has no score"
    return element.value


def _remove_by_score(ledger: Ledger, operation: ops.RemoveByScore, index: int) -> ops.Answer:
    """Apply ZREMRANGEBYSCORE."""
    found = elements.to_change(ledger, operation.name, "zset", index)
    if isinstance(found, ops.WrongType):
        return found
    begin, end = _positions(found, operation.first, operation.last)
    return ops.Number(len(elements.remove_ranked(ledger, operation.name, found, begin, end, index)))


def _remove_by_rank(ledger: Ledger, operation: ops.RemoveByRank, index: int) -> ops.Answer:
    """Apply ZREMRANGEBYRANK."""
    found = elements.to_change(ledger, operation.name, "zset", index)
    if isinstance(found, ops.WrongType):
        return found
    begin, end = elements.positions(len(found), operation.first, operation.last)
    return ops.Number(len(elements.remove_ranked(ledger, operation.name, found, begin, end, index)))


def _remove_by_name(ledger: Ledger, operation: ops.RemoveByName, index: int) -> ops.Answer:
    """Apply ZREMRANGEBYLEX."""
    found = elements.to_change(ledger, operation.name, "zset", index)
    if isinstance(found, ops.WrongType):
        return found
    begin, end = _named_positions(found, operation.first, operation.last)
    return ops.Number(len(elements.remove_ranked(ledger, operation.name, found, begin, end, index)))


def _pop(ledger: Ledger, operation: ops.PopScores, index: int) -> ops.Answer:
    """Apply ZPOPMIN or ZPOPMAX."""
    name = operation.name
    found = elements.to_change(ledger, name, "zset", index)
    if isinstance(found, ops.WrongType):
        return found
    pairs = popped(ledger, name, found, operation.count, operation.from_end, index)
    if pairs and operation.is_single:
        return ops.ScoredMember(*pairs[0])
    return ops.Scored(pairs)


def popped(
    ledger: Ledger, name: LockName, found: Collection, count: int, from_end: bool, index: int
) -> tuple[tuple[bytes, float], ...]:
    """Pop up to `count` members from one end of a sorted set, and return them with their scores."""
    begin = max(len(found) - count, 0) if from_end else 0
    end = len(found) if from_end else min(count, len(found))
    pairs = [(member, score) for score, member in found.order[begin:end]]
    elements.remove_ranked(ledger, name, found, begin, end, index)
    return tuple(pairs[::-1] if from_end else pairs)


def _store_range(ledger: Ledger, operation: ops.StoreRange, index: int) -> ops.Answer:
    """Apply ZRANGESTORE."""
    target, source = operation.names
    if not elements.may_go_through(ledger, (source,), index):
        return elements.BUSY
    found = elements.to_read(ledger, source, "zset")
    if isinstance(found, ops.WrongType):
        return found
    values: ElementValues = {}
    if found is not None:
        begin, end = _selected(found, operation.range)
        values = {member: score for score, member in found.order[begin:end]}
    return store_elements(ledger, target, "zset", values, index)


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], ops.Answer]]] = {
    ops.AddScores: _add,
    ops.RemoveByScore: _remove_by_score,
    ops.RemoveByRank: _remove_by_rank,
    ops.RemoveByName: _remove_by_name,
    ops.PopScores: _pop,
    ops.StoreRange: _store_range,
}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""


# --- reading -------------------------------------------------------------------------------------


def _positions(collection: Collection, first: ops.Bound, last: ops.Bound) -> tuple[int, int]:
    """Return the half-open range of ranks whose scores lie between two bounds."""
    order = collection.order
    find_first = bisect_right if first.is_open else bisect_left
    find_last = bisect_left if last.is_open else bisect_right
    begin = find_first(order, first.score, key=_by_score)
    return begin, max(begin, find_last(order, last.score, key=_by_score))


def _named_positions(
    collection: Collection, first: ops.NameBound, last: ops.NameBound
) -> tuple[int, int]:
    """Return the half-open range of ranks between two lexicographic bounds. Assumes equal scores."""
    order = collection.order
    find_first = bisect_right if first.is_open else bisect_left
    find_last = bisect_left if last.is_open else bisect_right
    if first.member is None:
        begin = len(order) if first.is_open else 0
    else:
        begin = find_first(order, first.member, key=_by_name)
    if last.member is None:
        end = 0 if last.is_open else len(order)
    else:
        end = find_last(order, last.member, key=_by_name)
    return begin, max(begin, end)


def _by_name(pair: tuple[float, bytes]) -> bytes:
    return pair[1]


def _by_score(pair: tuple[float, bytes]) -> float:
    return pair[0]


def _get_scores(ledger: Ledger, query: ops.GetScores) -> ops.Answer:
    """Evaluate ZSCORE or ZMSCORE."""
    found = elements.to_read(ledger, query.name, "zset")
    if isinstance(found, ops.WrongType):
        return found
    scores = tuple([_score(found, member) for member in query.members])
    return ops.Scores(scores) if query.many else ops.Score(scores[0])


def _get_rank(ledger: Ledger, query: ops.GetRank) -> ops.Answer:
    """Evaluate ZRANK or ZREVRANK."""
    found = elements.to_read(ledger, query.name, "zset")
    if isinstance(found, ops.WrongType):
        return found
    score = _score(found, query.member)
    if found is None or score is None:
        return ops.Bulk(None)
    rank = bisect_left(found.order, (score, query.member))
    return ops.Number(len(found) - 1 - rank if query.from_end else rank)


def _get_ranked_score(ledger: Ledger, query: ops.GetRankedScore) -> ops.Answer:
    """Evaluate ZRANK or ZREVRANK with WITHSCORE."""
    rank = _get_rank(ledger, ops.GetRank(query.name, query.member, query.from_end))
    if isinstance(rank, ops.Number):
        score = _score(ledger.collections.get(query.name), query.member)
        assert score is not None, "ranked member has no score"
        return ops.RankedScore(rank.value, score)
    return NO_ITEM if isinstance(rank, ops.Bulk) else rank


def _count_names(ledger: Ledger, query: ops.CountNames) -> ops.Answer:
    """Evaluate ZLEXCOUNT."""
    found = elements.to_read(ledger, query.name, "zset")
    if found is None or isinstance(found, ops.WrongType):
        return ops.Number(0) if found is None else found
    begin, end = _named_positions(found, query.first, query.last)
    return ops.Number(end - begin)


def _count(ledger: Ledger, query: ops.CountScores) -> ops.Answer:
    """Evaluate ZCOUNT."""
    found = elements.to_read(ledger, query.name, "zset")
    if found is None or isinstance(found, ops.WrongType):
        return ops.Number(0) if found is None else found
    begin, end = _positions(found, query.first, query.last)
    return ops.Number(end - begin)


def _get_range(ledger: Ledger, query: RangeQuery) -> ops.Answer:
    """Evaluate ZRANGE, ZREVRANGE, ZRANGEBYSCORE, ZREVRANGEBYSCORE, ZRANGEBYLEX or ZREVRANGEBYLEX."""
    found = elements.to_read(ledger, query.name, "zset")
    if isinstance(found, ops.WrongType):
        return found
    order: list[tuple[float, bytes]] = []
    if found is not None:
        begin, end = _selected(found, query)
        order = found.order[begin:end]
    if query.is_reversed:
        order.reverse()
    if not isinstance(query, ops.GetByName) and query.with_scores:
        return ops.Scored(tuple([(member, score) for score, member in order]))
    return ops.Values(tuple([member for _, member in order]))


def _selected(collection: Collection, query: RangeQuery) -> tuple[int, int]:
    """Return the half-open range of ranks that a query selects."""
    if isinstance(query, ops.GetByRank):
        size = len(collection)
        begin, end = elements.positions(size, query.first, query.last)
        return (size - end, size - begin) if query.is_reversed else (begin, end)
    if query.offset < 0:
        return 0, 0
    if isinstance(query, ops.GetByName):
        begin, end = _named_positions(collection, query.first, query.last)
    else:
        begin, end = _positions(collection, query.first, query.last)
    count = end - begin if query.count < 0 else query.count
    if query.is_reversed:
        end -= query.offset
        begin = max(begin, end - count)
    else:
        begin += query.offset
        end = min(end, begin + count)
    return begin, max(begin, end)


READERS: Final[dict[type[Any], Callable[[Ledger, Any], ops.Answer]]] = {
    ops.GetScores: _get_scores,
    ops.GetRank: _get_rank,
    ops.CountScores: _count,
    ops.GetRankedScore: _get_ranked_score,
    ops.CountNames: _count_names,
    ops.GetByRank: _get_range,
    ops.GetByScore: _get_range,
    ops.GetByName: _get_range,
}
"""Handlers by query type: (ledger, query) -> answer."""
