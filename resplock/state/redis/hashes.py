"""Handlers for the commands on a single hash or set.

Pure and deterministic. See `elements` for the helpers shared by all collection types.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import DecimalException
from typing import Any, Final

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.limits import INTEGER_MAX
from resplock.redis.strings import DECIMALS, INFINITE, decimal, integer
from resplock.state.collections import Collection
from resplock.state.ledger import Ledger
from resplock.state.redis import elements
from resplock.state.redis.strings import DONE, NO, NOTHING, written
from resplock.types import LockName

_NOT_AN_INTEGER: Final = ops.Refused("hash value is not an integer")
_NOT_A_DECIMAL: Final = ops.Refused("hash value is not a float")
_OVERFLOW: Final = ops.Refused("increment or decrement would overflow")


def _set_fields(ledger: Ledger, operation: ops.SetFields, index: int) -> ops.Answer:
    """Apply HSET, HMSET or HSETNX."""
    name, pairs = operation.name, operation.pairs
    found = elements.to_change(ledger, name, "hash", index)
    if isinstance(found, ops.WrongType):
        return found
    if operation.if_absent and pairs[0] in found.elements:
        return NO
    new = len({field for field in pairs[::2] if field not in found.elements})
    if refused := elements.refusal_to_grow(found, new, sum(map(len, pairs))):
        return refused
    for field, value in zip(pairs[::2], pairs[1::2], strict=False):
        elements.put(ledger, name, found, field, value, index)
    elements.finish(ledger, name, found, index)
    return ops.Number(new) if operation.counts else DONE


def increment(ledger: Ledger, operation: ops.IncrementField, index: int) -> ops.Answer:
    """Apply HINCRBY."""
    found = elements.to_change(ledger, operation.name, "hash", index)
    if isinstance(found, ops.WrongType):
        return found
    try:
        total = integer(_value(found, operation.field) or b"0") + operation.by
    except CommandError:
        return _NOT_AN_INTEGER
    if not -INTEGER_MAX - 1 <= total <= INTEGER_MAX:
        return _OVERFLOW
    refused = _set_field(ledger, operation.name, found, operation.field, b"%d" % total, index)
    return refused or ops.Number(total)


def _increment_decimal(
    ledger: Ledger, operation: ops.IncrementFieldDecimal, index: int
) -> ops.Answer:
    """Apply HINCRBYFLOAT."""
    found = elements.to_change(ledger, operation.name, "hash", index)
    if isinstance(found, ops.WrongType):
        return found
    try:
        by, before = decimal(operation.by), decimal(_value(found, operation.field) or b"0")
        value = written(DECIMALS.add(before, by))
    except CommandError:
        return _NOT_A_DECIMAL
    except DecimalException:
        return ops.Refused(INFINITE)
    refused = _set_field(ledger, operation.name, found, operation.field, value, index)
    return refused or ops.Bulk(value)


def _set_field(
    ledger: Ledger, name: LockName, found: Collection, field: bytes, value: bytes, index: int
) -> ops.Refused | None:
    """Set one field, or return an error if the hash would exceed its size limits."""
    more = field not in found.elements
    if refused := elements.refusal_to_grow(found, more, len(field) + len(value)):
        return refused
    elements.put(ledger, name, found, field, value, index)
    elements.finish(ledger, name, found, index)
    return None


def _value(collection: Collection | None, field: bytes) -> bytes | None:
    element = collection.elements.get(field) if collection is not None else None
    if element is None:
        return None
    assert isinstance(element.value, bytes), "hash contains a score"
    return element.value


def _add_members(ledger: Ledger, operation: ops.AddMembers, index: int) -> ops.Answer:
    """Apply SADD."""
    name = operation.name
    found = elements.to_change(ledger, name, "set", index)
    if isinstance(found, ops.WrongType):
        return found
    new = [each for each in dict.fromkeys(operation.members) if each not in found.elements]
    if refused := elements.refusal_to_grow(found, len(new), sum(map(len, new))):
        return refused
    for member in new:
        elements.put(ledger, name, found, member, b"", index)
    if new:
        elements.finish(ledger, name, found, index)
    return ops.Number(len(new))


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], ops.Answer]]] = {
    ops.SetFields: _set_fields,
    ops.IncrementField: increment,
    ops.IncrementFieldDecimal: _increment_decimal,
    ops.AddMembers: _add_members,
    ops.RemoveElements: elements.remove_elements,
}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""


# --- reading -------------------------------------------------------------------------------------


def _get_fields(ledger: Ledger, query: ops.GetFields) -> ops.Answer:
    """Evaluate HGET or HMGET."""
    found = elements.to_read(ledger, query.name, "hash")
    if isinstance(found, ops.WrongType):
        return found
    if query.many:
        return ops.Values(tuple([_value(found, field) for field in query.fields]))
    value = _value(found, query.fields[0])
    return NOTHING if value is None else ops.Bulk(value)


def _get_elements(ledger: Ledger, query: ops.GetElements) -> ops.Answer:
    """Evaluate HGETALL, HKEYS, HVALS or SMEMBERS."""
    shows = query.shows
    found = elements.to_read(ledger, query.name, "set" if shows == "members" else "hash")
    if isinstance(found, ops.WrongType):
        return found
    every = found.elements if found is not None else {}
    if shows == "members":
        return ops.Members(tuple(every))
    if shows == "fields":
        return ops.Values(tuple(every))
    pairs = [(field, element.value) for field, element in every.items()]
    values: list[Any] = [value for _, value in pairs]
    if shows == "values":
        return ops.Values(tuple(values))
    return ops.Pairs(
        tuple([word for field, value in zip(every, values, strict=True) for word in (field, value)])
    )


def _get_field_length(ledger: Ledger, query: ops.GetFieldLength) -> ops.Answer:
    """Evaluate HSTRLEN."""
    found = elements.to_read(ledger, query.name, "hash")
    if isinstance(found, ops.WrongType):
        return found
    return ops.Number(len(_value(found, query.field) or b""))


READERS: Final[dict[type[Any], Callable[[Ledger, Any], ops.Answer]]] = {
    ops.CountElements: elements.count_elements,
    ops.HasElements: elements.has_elements,
    ops.GetFields: _get_fields,
    ops.GetElements: _get_elements,
    ops.GetFieldLength: _get_field_length,
}
"""Handlers by query type: (ledger, query) -> answer."""
