"""Handlers for the non-blocking list commands.

Pure and deterministic. See `elements` for the helpers shared by all collection types.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from resplock import operations as ops
from resplock.limits import SCRIPT_CHANGE_STEPS
from resplock.state.collections import Collection
from resplock.state.ledger import Ledger
from resplock.state.redis import elements
from resplock.state.redis.strings import DONE, NO, NO_ITEM, NOTHING
from resplock.types import LockName

_NO_SUCH_KEY: Final = ops.Refused("no such key")
_OUT_OF_RANGE: Final = ops.Refused("index out of range")


def _push(ledger: Ledger, operation: ops.PushItems, index: int) -> ops.Answer:
    """Apply LPUSH, RPUSH, LPUSHX or RPUSHX."""
    found = elements.to_change(ledger, operation.name, "list", index)
    if isinstance(found, ops.WrongType):
        return found
    if operation.if_present and not len(found):
        return NO
    items = operation.items
    if refused := elements.refusal_to_grow(found, len(items), sum(map(len, items))):
        return refused
    found.push(items, to_front=operation.to_front)
    elements.finish(ledger, operation.name, found, index)
    return ops.Number(len(found))


def _pop(ledger: Ledger, operation: ops.PopItems, index: int) -> ops.Answer:
    """Apply LPOP or RPOP."""
    found = elements.to_change(ledger, operation.name, "list", index)
    if isinstance(found, ops.WrongType):
        return found
    if not len(found):
        return NOTHING if operation.count is None else NO_ITEM
    count = 1 if operation.count is None else operation.count
    items = popped(ledger, operation.name, found, count, operation.from_front, index)
    return ops.Bulk(items[0]) if operation.count is None else ops.Values(items)


def popped(
    ledger: Ledger, name: LockName, found: Collection, count: int, from_front: bool, index: int
) -> tuple[bytes, ...]:
    """Pop and return up to `count` items from one end of a list."""
    items = found.take_many(count, from_front=from_front)
    if items:
        ledger.change_steps += SCRIPT_CHANGE_STEPS * len(items)
        elements.finish(ledger, name, found, index)
    return tuple(items)


def _set(ledger: Ledger, operation: ops.SetItem, index: int) -> ops.Answer:
    """Apply LSET."""
    found = elements.to_change(ledger, operation.name, "list", index)
    if isinstance(found, ops.WrongType):
        return found
    if not len(found):
        return _NO_SUCH_KEY
    if not -len(found) <= operation.position < len(found):
        return _OUT_OF_RANGE
    if refused := elements.refusal_to_grow(found, 0, len(operation.item)):
        return refused
    found.splice(operation.position % len(found), 1, [operation.item])
    elements.finish(ledger, operation.name, found, index)
    return DONE


def _insert(ledger: Ledger, operation: ops.InsertItem, index: int) -> ops.Answer:
    """Apply LINSERT."""
    found = elements.to_change(ledger, operation.name, "list", index)
    if isinstance(found, ops.WrongType):
        return found
    if not len(found):
        return NO
    if operation.pivot not in found.items:
        return ops.Number(-1)
    if refused := elements.refusal_to_grow(found, 1, len(operation.item)):
        return refused
    found.insert(found.items.index(operation.pivot) + (not operation.is_before), operation.item)
    elements.finish(ledger, operation.name, found, index)
    return ops.Number(len(found))


def _remove(ledger: Ledger, operation: ops.RemoveItems, index: int) -> ops.Answer:
    """Apply LREM."""
    found = elements.to_change(ledger, operation.name, "list", index)
    if isinstance(found, ops.WrongType):
        return found
    size, count = len(found), operation.count
    places = _search(found.items, operation.item, size, abs(count) or size, from_front=count >= 0)
    for place in sorted(places, reverse=True):
        found.take(place)
    if places:
        elements.finish(ledger, operation.name, found, index)
    return ops.Number(len(places))


def _trim(ledger: Ledger, operation: ops.TrimList, index: int) -> ops.Answer:
    """Apply LTRIM."""
    found = elements.to_change(ledger, operation.name, "list", index)
    if isinstance(found, ops.WrongType):
        return found
    begin, end = elements.positions(len(found), operation.first, operation.last)
    if end - begin < len(found):
        found.splice(end, len(found) - end, [])
        found.splice(0, begin, [])
        elements.finish(ledger, operation.name, found, index)
    return DONE


def _move(ledger: Ledger, operation: ops.MoveItem, index: int) -> ops.Answer:
    """Apply LMOVE or RPOPLPUSH."""
    source, target = operation.names
    found = elements.to_change(ledger, source, "list", index)
    if isinstance(found, ops.WrongType):
        return found
    if not len(found):
        return NOTHING
    other = found if source == target else elements.to_change(ledger, target, "list", index)
    if isinstance(other, ops.WrongType):
        return other
    item = found.items[0 if operation.from_front else -1]
    if other is not found and (refused := elements.refusal_to_grow(other, 1, len(item))):
        return refused
    found.take(0 if operation.from_front else -1)
    other.insert(0 if operation.to_front else len(other.items), item)
    elements.finish(ledger, target, other, index)
    if other is not found:
        elements.finish(ledger, source, found, index)
    return ops.Bulk(item)


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], ops.Answer]]] = {
    ops.PushItems: _push,
    ops.PopItems: _pop,
    ops.SetItem: _set,
    ops.InsertItem: _insert,
    ops.RemoveItems: _remove,
    ops.TrimList: _trim,
    ops.MoveItem: _move,
}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""


def _get_item(ledger: Ledger, query: ops.GetItem) -> ops.Answer:
    """Evaluate LINDEX."""
    found = elements.to_read(ledger, query.name, "list")
    if isinstance(found, ops.WrongType):
        return found
    if found is None or not -len(found) <= query.position < len(found):
        return NOTHING
    return ops.Bulk(found.items[query.position])


def _get_items(ledger: Ledger, query: ops.GetItems) -> ops.Answer:
    """Evaluate LRANGE."""
    found = elements.to_read(ledger, query.name, "list")
    if isinstance(found, ops.WrongType):
        return found
    items = found.items if found is not None else []
    begin, end = elements.positions(len(items), query.first, query.last)
    return ops.Values(tuple(items[begin:end]))


def _find_items(ledger: Ledger, query: ops.FindItems) -> ops.Answer:
    """Evaluate LPOS."""
    found = elements.to_read(ledger, query.name, "list")
    if isinstance(found, ops.WrongType):
        return found
    items = found.items if found is not None else []
    places = _places(items, query)
    if query.count is not None:
        return ops.Numbers(tuple(places))
    return ops.Number(places[0]) if places else NOTHING


def _places(items: list[bytes], query: ops.FindItems) -> list[int]:
    """Return the matching indexes for LPOS, in search order."""
    size = len(items)
    compared = min(query.most or size, size)
    skipped = abs(query.rank) - 1
    count = 1 if query.count is None else query.count or size
    places = _search(items, query.item, compared, skipped + count, from_front=query.rank > 0)
    return places[skipped:]


def _search(
    items: list[bytes], item: bytes, compared: int, most: int, *, from_front: bool
) -> list[int]:
    """Search `compared` items from one end of a list. Return the positions of the first `most` matches."""
    places: list[int] = []
    last = len(items) - 1
    for offset in range(compared):
        place = offset if from_front else last - offset
        if items[place] == item:
            places.append(place)
            if len(places) == most:
                break
    return places


READERS: Final[dict[type[Any], Callable[[Ledger, Any], ops.Answer]]] = {
    ops.GetItem: _get_item,
    ops.GetItems: _get_items,
    ops.FindItems: _find_items,
}
"""Handlers by query type: (ledger, query) -> answer."""
