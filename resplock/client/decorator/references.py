"""List the objects that a value refers to, without running any of the application's code."""

import gc
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

_OPAQUE = (type, ModuleType, FrameType, CodeType)
"""These lead to the whole program, not to the value's data."""


def reachable(roots: Iterable[Any], *, limit: int, width: int) -> Iterator[Any]:
    """Yield the roots and the objects that they refer to, nearest first.

    Yields at most `limit` objects, and follows at most `width` references from each, so that one large
    collection does not hide its neighbors.
    """
    seen = {id(each): each for each in roots}  # keeps the objects alive, so that IDs stay unique
    queue = deque(seen.values())
    while queue:
        current = queue.popleft()
        yield current
        if len(seen) < limit:
            for each in islice(_referents(current, width), min(width, limit - len(seen))):
                if id(each) not in seen:
                    seen[id(each)] = each
                    queue.append(each)


def is_a(value: Any, kinds: type | tuple[type, ...]) -> bool:
    """Like `isinstance`, but without reading `__class__`, which evaluates a lazy proxy."""
    return issubclass(type(value), kinds)


def _referents(value: Any, width: int) -> Iterable[Any]:
    if is_a(value, _OPAQUE):
        return ()
    if is_a(value, FunctionType):
        return value.__closure__ or ()  # not its globals, which lead to the whole program
    if type(value) in (list, tuple):
        return tuple(value[:width])  # `get_referents` would copy all items
    if is_a(value, dict):  # the garbage collector omits string keys
        return [*gc.get_referents(value)[: width // 2], *islice(dict.keys(value), width // 2)]
    return gc.get_referents(value)
