"""Dicts that the garbage collector does not traverse.

Pure. It affects only pauses: a collection blocks the event loop while it visits every item of every tracked
dict, which takes 170 ms for a million locks. CPython tracks all dicts from 3.14 on, whatever they contain.

An untracked dict and its items are still freed by reference counting, but a cycle through it would leak.
"""

from collections.abc import Callable
from typing import Final


def _find_untrack() -> Callable[[object], None]:
    try:
        import ctypes
    except ImportError:
        return lambda _: None  # an optional part of Python
    return ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))


_untrack: Final = _find_untrack()


def untracked[Key, Value](items: dict[Key, Value]) -> dict[Key, Value]:
    """Hide a dict from the garbage collector, and return it. No item may refer back to the dict."""
    _untrack(items)
    return items
