"""HSCAN, SSCAN and ZSCAN.

Pure and deterministic. A collection's elements are ordered by version, and a cursor is the version of the
next element. An element that exists throughout a scan is therefore returned exactly once, regardless of which
node serves each page, or when.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from resplock import glob, limits
from resplock.operations import Answer, ElementPage, ScanElements, WrongType
from resplock.script.values import shortest_number
from resplock.state.ledger import Ledger
from resplock.state.records import Mode
from resplock.state.redis import elements

_WHOLE_MAX: Final = 128
"""As in Redis, COUNT is ignored for a collection with at most this many elements."""


def _scan(ledger: Ledger, query: ScanElements) -> Answer:
    """Return the next page. It ends after COUNT elements, or when pattern matching hits its step limit."""
    found = elements.to_read(ledger, query.name, query.kind)
    if isinstance(found, WrongType):
        return found
    if found is None:
        return _NOTHING
    names = found.names()
    begin = found.position_of(query.cursor)
    end = len(names) if len(names) <= _WHOLE_MAX else min(begin + query.count, len(names))
    matches = glob.compile(query.pattern) if query.pattern else b"".__eq__
    per_byte = glob.steps_per_byte(query.pattern)
    words: list[bytes] = []
    steps = 0
    for name in names[begin:end]:
        element = found.elements[name]
        if steps >= limits.LIST_STEPS_MAX:
            return ElementPage(element.version, tuple(words))
        steps += per_byte * len(name)
        if matches(name):
            words.append(name)
            if isinstance(element.value, float):
                words.append(shortest_number(element.value))
            elif found.mode is Mode.HASH:
                words.append(element.value)
    return ElementPage(found.elements[names[end]].version if end < len(names) else 0, tuple(words))


_NOTHING: Final = ElementPage(0, ())

READERS: Final[dict[type[Any], Callable[[Ledger, Any], Answer]]] = {ScanElements: _scan}
"""Handlers by query type: (ledger, query) -> answer."""
