"""LMPOP and ZMPOP: pop elements from the first nonempty key.

Pure and deterministic.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from resplock.operations import (
    Answer,
    PopFirstItems,
    PopFirstScores,
    PoppedItems,
    PoppedScores,
    WrongType,
)
from resplock.state.collections import Collection
from resplock.state.ledger import Ledger
from resplock.state.records import Mode
from resplock.state.redis import elements, lists, sorted_sets
from resplock.state.redis.strings import NO_ITEM
from resplock.types import LockName


def _pop_first(ledger: Ledger, operation: PopFirstItems | PopFirstScores, index: int) -> Answer:
    """Apply LMPOP or ZMPOP."""
    is_list = isinstance(operation, PopFirstItems)
    found = elements.first_to_change(ledger, operation.names, "list" if is_list else "zset", index)
    if found is None or isinstance(found, WrongType):
        return found or NO_ITEM
    return popped(ledger, *found, operation.count, operation.from_front, index)


def popped(
    ledger: Ledger, name: LockName, found: Collection, count: int, from_front: bool, index: int
) -> PoppedItems | PoppedScores:
    """Pop and return up to `count` elements from one end of a list or sorted set."""
    if found.mode is Mode.LIST:
        return PoppedItems(name, lists.popped(ledger, name, found, count, from_front, index))
    return PoppedScores(name, sorted_sets.popped(ledger, name, found, count, not from_front, index))


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], Answer]]] = {
    PopFirstItems: _pop_first,
    PopFirstScores: _pop_first,
}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""
