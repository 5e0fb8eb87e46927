"""SORT and SORT_RO on lists, sets and sorted sets.

Pure and deterministic. BY and GET patterns look up other keys for each element. These lookups are limited to
limits.SORT_LOOKED_AT_MAX, and are charged to the log entry's key budget.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Any, Final

from resplock.errors import CommandError
from resplock.limits import SORT_LOOKED_AT_MAX
from resplock.operations import Answer, GetSorted, Refused, SortElements, Values, WrongType
from resplock.redis.sorted_sets import decimal_score_of
from resplock.redis.sorting import ELEMENT, pattern_in
from resplock.state import releases
from resplock.state.collections import Collection
from resplock.state.ledger import Ledger
from resplock.state.records import Mode
from resplock.state.redis import elements
from resplock.state.redis.strings import ELEMENTS_PER_KEY, WRONG_TYPE, store_items
from resplock.types import LockName

_NOT_NUMBERS: Final = Refused("One or more scores can't be converted into double")
_TOO_MANY: Final = Refused(f"BY and GET look at more than {SORT_LOOKED_AT_MAX} keys")
LIMITS: Final[tuple[Refused, ...]] = (_TOO_MANY,)
"""Errors for limits that Redis does not have."""
_SORTABLE: Final = (Mode.LIST, Mode.SET, Mode.SORTED_SET)


def _sort(ledger: Ledger, operation: SortElements, index: int) -> Answer:
    """Apply SORT, with or without STORE."""
    query, target = operation.query, operation.target
    if not may_sort(ledger, query, index):
        return elements.BUSY
    found = _found(ledger, query)
    if not isinstance(found, list):
        return found
    if target is None:
        return _values(found)
    return store_items(ledger, target, [value or b"" for value in found], index)


def may_sort(ledger: Ledger, query: GetSorted, index: int) -> bool:
    """Charge the log entry's key budget for a SORT. Return False if the budget is exhausted."""
    releases.settle(ledger, query.name, index)
    if ledger.keys_left <= 0:
        return False
    ledger.keys_left -= worth(ledger, query)
    return True


def worth(ledger: Ledger, query: GetSorted) -> int:
    """Return the cost of a SORT, in units of the key budget (`keys_left`)."""
    looked_at = _looked_at(ledger, query) // ELEMENTS_PER_KEY
    return elements.keys_worth(ledger, (query.name,)) + looked_at


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], Answer]]] = {SortElements: _sort}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""


# --- reading -------------------------------------------------------------------------------------


def _get_sorted(ledger: Ledger, query: GetSorted) -> Answer:
    """Evaluate SORT_RO."""
    found = _found(ledger, query)
    return _values(found) if isinstance(found, list) else found


def _values(values: list[bytes | None]) -> Values | Refused:
    return elements.refusal_to_return(filter(None, values)) or Values(tuple(values))


READERS: Final[dict[type[Any], Callable[[Ledger, Any], Answer]]] = {GetSorted: _get_sorted}
"""Handlers by query type: (ledger, query) -> answer."""


def _looked_at(ledger: Ledger, query: GetSorted) -> int:
    """Return the number of lookups for BY and GET. A hash field counts double: it takes twice as long."""
    found = ledger.collections.get(query.name)
    size = len(found) if found is not None else 0
    begin, end = _part(query, size)
    by_pattern = query.by_pattern or b""
    looked_at = size * _worth(by_pattern) if b"*" in by_pattern else 0
    return looked_at + (end - begin) * sum(map(_worth, query.get_patterns))


def _worth(pattern: bytes) -> int:
    return 2 if b"->" in pattern else 1


def _part(query: GetSorted, size: int) -> tuple[int, int]:
    """Return the half-open range of positions that LIMIT selects."""
    begin = min(max(query.offset, 0), size)
    return begin, size if query.count < 0 else min(begin + query.count, size)


def _found(ledger: Ledger, query: GetSorted) -> list[bytes | None] | WrongType | Refused:
    """Return the result of a SORT."""
    lock = ledger.locks.get(query.name)
    if lock is None or not lock.holds:
        return []
    collection = ledger.collections.get(query.name)
    if collection is None or lock.mode not in _SORTABLE:
        return WRONG_TYPE
    if _looked_at(ledger, query) > SORT_LOOKED_AT_MAX:
        return _TOO_MANY
    ordered = _ordered(ledger, query, collection)
    if isinstance(ordered, Refused):
        return ordered
    begin, end = _part(query, len(ordered))
    if not query.get_patterns:
        return [*ordered[begin:end]]
    db, chosen = query.name[:1], ordered[begin:end]
    columns = [_values_of(ledger, db, pattern, chosen) for pattern in query.get_patterns]
    return [value for row in zip(*columns, strict=True) for value in row]


def _ordered(ledger: Ledger, query: GetSorted, collection: Collection) -> list[bytes] | Refused:
    """Return all elements in the requested order."""
    members, by_pattern = _members(collection), query.by_pattern
    values: Sequence[bytes | None] = members
    if by_pattern is not None:
        if b"*" not in by_pattern:  # a constant BY pattern disables sorting
            if collection.mode is Mode.SET:  # a set has no inherent order
                members.sort()
            return members[::-1] if query.is_reversed else members
        values = _values_of(ledger, query.name[:1], by_pattern, members)
    keys: list[Any]
    if query.as_text:  # missing values sort first
        keys = [b"" if value is None else b"=" + value for value in values]
        order = sorted(range(len(keys)), key=keys.__getitem__, reverse=query.is_reversed)
        return [members[at] for at in order]
    try:
        keys = [float(each) if each and each.isdigit() else _number(each) for each in values]
    except CommandError:
        return _NOT_NUMBERS
    return [
        member for _, member in sorted(zip(keys, members, strict=True), reverse=query.is_reversed)
    ]


def _members(collection: Collection) -> list[bytes]:
    if collection.mode is Mode.LIST:
        return collection.items.copy()
    if collection.mode is Mode.SORTED_SET:
        return [member for _, member in collection.order]
    return list(collection.elements)


def _number(value: bytes | None) -> float:
    """Parse a sort key as C's strtod does. A missing or empty value is 0. Raises CommandError."""
    if not value:
        return 0.0
    number = decimal_score_of(value.lstrip())
    if math.isinf(number) and b"n" not in value.lower():
        raise CommandError("out of range")
    return number


def _values_of(
    ledger: Ledger, db: bytes, words: bytes, members: Sequence[bytes]
) -> Sequence[bytes | None]:
    """Look up a BY or GET pattern for each element. Return the string or hash field values."""
    if words == ELEMENT:
        return members
    pattern = pattern_in(words)
    if pattern is None:
        return [None] * len(members)
    before, after, now_ms = db + pattern.before, pattern.after, ledger.clock_ms
    locks = [ledger.locks.get(LockName(before + member + after)) for member in members]
    alive = [lock if lock and not 0 < lock.next_deadline_ms <= now_ms else None for lock in locks]
    if not pattern.field:
        return [
            lock.holds[0].owner if lock and lock.mode is Mode.EXCLUSIVE and lock.holds else None
            for lock in alive
        ]
    return [
        _field(ledger, LockName(before + member + after), pattern.field)
        if lock and lock.mode is Mode.HASH
        else None
        for lock, member in zip(alive, members, strict=True)
    ]


def _field(ledger: Ledger, name: LockName, field: bytes) -> bytes | None:
    collection = ledger.collections.get(name)
    assert collection is not None, "hash is missing its collection"
    found = collection.elements.get(field)
    return found.value if found is not None and isinstance(found.value, bytes) else None
