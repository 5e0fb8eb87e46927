"""Handlers for SMOVE, and for unions, intersections and differences of sets and sorted sets.

Pure and deterministic. These set operations take time proportional to the total size of their inputs. That
size is limited to limits.COMBINED_ELEMENTS_MAX elements, and is charged to the log entry's key budget.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias

from resplock import limits
from resplock import operations as ops
from resplock.state.collections import Collection, ElementValues
from resplock.state.ledger import Ledger
from resplock.state.records import Mode
from resplock.state.redis import elements
from resplock.state.redis.strings import NO, WRONG_TYPE, YES, store_elements
from resplock.types import LockName

_TOO_MUCH: Final = ops.Refused(
    f"the keys have more than {limits.COMBINED_ELEMENTS_MAX} elements together"
)
LIMITS: Final[tuple[ops.Refused, ...]] = (_TOO_MUCH,)
"""Errors for limits that Redis does not have."""
_Merge: TypeAlias = Callable[[float, float], float]
_SETS: Final = (Mode.SET,)
_BOTH: Final = (Mode.SET, Mode.SORTED_SET)


def _move(ledger: Ledger, operation: ops.MoveMember, index: int) -> ops.Answer:
    """Apply SMOVE."""
    source, target = operation.names
    member = operation.member
    found = elements.to_change(ledger, source, "set", index)
    if isinstance(found, ops.WrongType):
        return found
    if not len(found):
        return NO
    other = found if source == target else elements.to_change(ledger, target, "set", index)
    if isinstance(other, ops.WrongType):
        return other
    if member not in found.elements:
        return NO
    if other is found:
        return YES
    if member not in other.elements:
        if refused := elements.refusal_to_grow(other, 1, len(member)):
            return refused
        elements.put(ledger, target, other, member, b"", index)
        elements.finish(ledger, target, other, index)
    elements.remove(ledger, source, found, member)
    elements.finish(ledger, source, found, index)
    return YES


def _store_members(ledger: Ledger, operation: ops.StoreMembers, index: int) -> ops.Answer:
    """Apply SUNIONSTORE, SINTERSTORE or SDIFFSTORE."""
    target, *names = operation.names
    if not elements.may_go_through(ledger, names, index):
        return elements.BUSY
    found = _sources(ledger, names, _SETS)
    if not isinstance(found, list):
        return found
    values: ElementValues = dict.fromkeys(_members(found, operation.how), b"")
    return store_elements(ledger, target, "set", values, index)


def _store_scores(ledger: Ledger, operation: ops.StoreScores, index: int) -> ops.Answer:
    """Apply ZUNIONSTORE, ZINTERSTORE or ZDIFFSTORE."""
    target, *names = operation.names
    if not elements.may_go_through(ledger, names, index):
        return elements.BUSY
    found = _sources(ledger, names, _BOTH)
    if not isinstance(found, list):
        return found
    values: ElementValues = {**_scores(found, operation.how, operation.weighing)}
    return store_elements(ledger, target, "zset", values, index)


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], ops.Answer]]] = {
    ops.MoveMember: _move,
    ops.StoreMembers: _store_members,
    ops.StoreScores: _store_scores,
}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""


# --- reading -------------------------------------------------------------------------------------


def _combine_members(ledger: Ledger, query: ops.CombineMembers) -> ops.Answer:
    """Evaluate SUNION, SINTER or SDIFF."""
    found = _sources(ledger, query.names, _SETS)
    if not isinstance(found, list):
        return found
    members = _members(found, query.how)
    return elements.refusal_to_return(members) or ops.Members(tuple(members))


def _combine_scores(ledger: Ledger, query: ops.CombineScores) -> ops.Answer:
    """Evaluate ZUNION, ZINTER or ZDIFF."""
    found = _sources(ledger, query.names, _BOTH)
    if not isinstance(found, list):
        return found
    scores = _scores(found, query.how, query.weighing)
    if refused := elements.refusal_to_return(scores):
        return refused
    order = sorted([(score, member) for member, score in scores.items()])
    if query.with_scores:
        return ops.Scored(tuple([(member, score) for score, member in order]))
    return ops.Values(tuple([member for _, member in order]))


def _count_common(ledger: Ledger, query: ops.CountCommon) -> ops.Answer:
    """Evaluate SINTERCARD or ZINTERCARD."""
    found = _sources(ledger, query.names, _SETS if query.kind == "set" else _BOTH)
    if not isinstance(found, list):
        return found
    count = len(_members(found, "inter"))
    return ops.Number(min(count, query.most) if query.most else count)


READERS: Final[dict[type[Any], Callable[[Ledger, Any], ops.Answer]]] = {
    ops.CombineMembers: _combine_members,
    ops.CombineScores: _combine_scores,
    ops.CountCommon: _count_common,
}
"""Handlers by query type: (ledger, query) -> answer."""


# --- set operations ------------------------------------------------------------------------------


def _sources(
    ledger: Ledger, names: Sequence[LockName], modes: Sequence[Mode]
) -> list[Collection] | ops.WrongType | ops.Refused:
    """Return the collections of the source keys, treating a missing key as an empty set."""
    found: list[Collection] = []
    for name in names:
        lock = ledger.locks.get(name)
        if lock is None or not lock.holds:
            found.append(_NONE)
            continue
        collection = ledger.collections.get(name)
        if collection is None or collection.mode not in modes:
            return WRONG_TYPE
        found.append(collection)
    if sum(map(len, found)) > limits.COMBINED_ELEMENTS_MAX:
        return _TOO_MUCH
    return found


_NONE: Final = Collection(Mode.SET)


def _members(sources: list[Collection], how: ops.Combination) -> list[bytes]:
    """Return the members of a union, intersection or difference, in source order."""
    if how == "union":
        union: dict[bytes, None] = {}
        for source in sources:
            union.update(dict.fromkeys(source.elements))
        return list(union)
    if how == "inter":
        first, *others = sorted(sources, key=len)
        common = list(first.elements)
        for other in others:
            common = [member for member in common if member in other.elements]
        return common
    first, *others = sources
    left = dict.fromkeys(first.elements)
    for other in others:
        for member in [each for each in _shorter(left, other.elements) if each in left]:
            if member in other.elements:
                del left[member]
    return list(left)


def _shorter(one: dict[bytes, Any], other: dict[bytes, Any]) -> dict[bytes, Any]:
    return one if len(one) < len(other) else other


def _scores(
    sources: list[Collection], how: ops.Combination, weighing: ops.Weighing
) -> dict[bytes, float]:
    """Return the members of a union, intersection or difference, with their aggregated scores."""
    if how == "diff":
        known = _scores_of(sources[0], 1.0)
        return {member: known[member] for member in _members(sources, how)}
    weights = weighing.weights or (1.0,) * len(sources)
    # Aggregate the smallest key first, as Redis does, because floating-point sums depend on the order.
    ordered = sorted(zip(sources, weights, strict=False), key=lambda each: len(each[0]))
    totals = _scores_of(*ordered[0])
    merge = _AGGREGATES[weighing.aggregate]
    if how == "union":
        return _union(totals, [_scores_of(*each) for each in ordered[1:]], merge)
    for source, weight in ordered[1:]:
        totals = _intersection(totals, source, weight, merge)
    return totals


def _union(
    totals: dict[bytes, float], others: list[dict[bytes, float]], merge: _Merge
) -> dict[bytes, float]:
    """Merge `others` into `totals`, and return the result with the members of the last key first.

    This order is replicated state, because ZUNIONSTORE assigns element versions in it.
    """
    for other in others:
        common = [each for each in _shorter(totals, other) if each in totals and each in other]
        merged = {member: merge(totals[member], other[member]) for member in common}
        totals.update(other)
        totals.update(merged)
    union: dict[bytes, float] = {}
    for other in reversed(others):
        union.update(other)
    union.update(totals)
    return union


def _intersection(
    totals: dict[bytes, float], source: Collection, weight: float, merge: _Merge
) -> dict[bytes, float]:
    """Return the members of `totals` that are also in `source`, with its weighted scores merged in."""
    common: dict[bytes, float] = {}
    for member, total in totals.items():
        element = source.elements.get(member)
        if element is not None:
            score = element.value
            # As in Redis, a NaN product in an intersection turns the whole sum into 0.
            common[member] = merge(total, weight * score if isinstance(score, float) else weight)
    return common


def _scores_of(source: Collection, weight: float) -> dict[bytes, float]:
    """Return the weighted scores of a source. The members of a plain set have the score 1."""
    if source.mode is Mode.SET:
        return dict.fromkeys(source.elements, weight)
    if weight == 1.0:
        return {member: score for score, member in source.order}
    return {member: _number(weight * score) for score, member in source.order}


def _number(score: float) -> float:
    """Replace NaN, such as the sum of inf and -inf, with 0."""
    return score if score == score else 0.0


_AGGREGATES: Final[dict[str, _Merge]] = {
    "SUM": lambda one, other: _number(one + other),
    "MIN": min,
    "MAX": max,
}
