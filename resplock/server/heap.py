"""Tunes the garbage collector and the C allocator for a process that has one large, replaceable state.

I/O layer. A collection that scans the state machine stalls the server, so long-lived objects are frozen (see
`gc.freeze`). But a `LockTable` refers to itself through its handlers, so only a collection can free it.

Invariant: a node holds at most two copies of the state, because it calls `collect_and_freeze` before it
loads another one.
"""

from __future__ import annotations

import ctypes
import gc
import sys

_M_ARENA_MAX = -8
"""See mallopt(3)."""


def share_one_arena() -> None:
    """Make all threads allocate from one glibc arena. Call this before the first thread starts.

    Worker threads load snapshots. With an arena for each thread, each arena can grow to the size of the
    state, and memory that is free in one is of no use to the others.
    """
    _call_glibc("mallopt", _M_ARENA_MAX, 1)


def collect_and_freeze() -> None:
    """Free all garbage, and exclude the surviving objects from later automatic collections.

    This takes time in proportion to the state. Call it only at startup, and when the state is replaced.
    """
    gc.unfreeze()
    gc.collect()
    gc.freeze()
    _call_glibc("malloc_trim", 0)  # returns free pages, also from the middle of the heap


def _call_glibc(name: str, *arguments: int) -> None:
    """Call a function of the C library, unless this library lacks it, as musl does."""
    if sys.platform == "linux" and (function := getattr(ctypes.CDLL(None), name, None)):
        function(*arguments)
