"""The combined handlers for all collection types: hashes, sets, sorted sets and lists.

Pure and deterministic.
"""

from collections.abc import Callable
from typing import Any, Final

from resplock import operations as ops
from resplock.state import releases
from resplock.state.ledger import Ledger
from resplock.state.redis import (
    blocking_pops,
    draws,
    element_pages,
    elements,
    hashes,
    lists,
    pops,
    sets,
    sorted_sets,
    sorting,
)

HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], ops.Answer]]] = {
    **hashes.HANDLERS,
    **sets.HANDLERS,
    **draws.HANDLERS,
    **sorted_sets.HANDLERS,
    **lists.HANDLERS,
    **pops.HANDLERS,
    **blocking_pops.HANDLERS,
    **sorting.HANDLERS,
}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""

READERS: Final[dict[type[Any], Callable[[Ledger, Any], ops.Answer]]] = {
    **hashes.READERS,
    **sets.READERS,
    **draws.READERS,
    **element_pages.READERS,
    **sorted_sets.READERS,
    **lists.READERS,
    **sorting.READERS,
}
"""Handlers by query type: (ledger, query) -> answer."""

_COMBINING: Final = (ops.CombineMembers, ops.CombineScores, ops.CountCommon)
SEARCHING: Final = frozenset(
    {
        ops.RemoveItems,
        ops.InsertItem,
        ops.TrimList,
        ops.FindItems,
        ops.ScanElements,
        ops.DrawElements,
        ops.PopMembers,
    }
)
"""Commands that may scan their whole collection, however short the reply is."""


def read_within(ledger: Ledger, query: ops.CollectionQuery, index: int) -> ops.Answer:
    """Evaluate a query during `apply`: deterministically, and within the log entry's budgets."""
    if isinstance(query, _COMBINING):
        if not elements.may_go_through(ledger, query.names, index):
            return elements.BUSY
    elif isinstance(query, ops.GetSorted):
        if not sorting.may_sort(ledger, query, index):
            return elements.BUSY
    else:
        releases.settle(ledger, query.name, index)
    if isinstance(query, ops.DrawElements):
        query = draws.seeded(ledger, query, index)
    return READERS[type(query)](ledger, query)
