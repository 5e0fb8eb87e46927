"""Tunes the garbage collector and the C allocator, and loads and frees copies of the state without stalls.

I/O layer. A full collection blocks every thread for a time that grows with the state, and so does dropping
the last reference to a large state. Neither is used to replace a state. A worker thread loads the new one,
and later takes the old one apart in short slices.

A `LockTable` is unused when only its own parts and this module refer to it. Reference counts show that, so
the code that drops a state, or that still reads an old one, does not have to report it.

Invariants:

- an object that anything else refers to is never modified;
- `load_state` first frees all unused states, so a node holds two copies, unless a snapshot or a consistency
  check is still reading a third.
"""

import gc
import sys
import threading
import time
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import structlog

from resplock.errors import CorruptSnapshot, UnsupportedFormat
from resplock.state.components.collections import Collection
from resplock.state.snapshots import restore
from resplock.state.table import LockTable

logger = structlog.get_logger()

SLICE_OBJECTS = 2_000
"""The number of objects that are freed between two pauses: about 1 ms of work."""
LEAK_TIMEOUT_S = 60.0
"""How long a replaced state may stay in use for no known reason before a full collection looks for it."""
_PAUSE_S = 0.001
_BATCH = 256
"""The number of items that are taken from a large list or dict at a time."""
_NEVER = 1 << 30
"""A collection threshold that is never reached."""
_ONLY_REFERENCE = 2
"""`sys.getrefcount(items[i])` if only `items` refers to the object: the argument counts too."""
_M_ARENA_MAX = -8
"""The mallopt(3) parameter for the maximum number of arenas."""


@dataclass(slots=True)
class _State:
    """A copy of the state that has not been freed yet."""

    table: LockTable
    last_needed_s: float | None = None
    """When it was last the node's state, or was read through a view; None if the node never used it."""

    @property
    def reference_count(self) -> int:
        return sys.getrefcount(self.table)

    @property
    def is_unused(self) -> bool:
        return self.reference_count <= _OWN_REFERENCES and not self.table.has_open_views


_OWN_REFERENCES = _State(LockTable()).reference_count
"""The reference count of an unused table. Its handlers and timers refer to it."""
_states: list[_State] = []
_states_lock = threading.Lock()
"""Guards `_states`. The event loop takes it too, so it is held only briefly."""
_freeing_lock = threading.Lock()
_loading_lock = threading.Lock()


def share_one_arena() -> None:
    """Make all threads allocate from one glibc arena. Call this before the first thread starts.

    Worker threads load snapshots. With an arena for each thread, each arena can grow to the size of the
    state, and memory that is free in one is of no use to the others.
    """
    _call_glibc("mallopt", _M_ARENA_MAX, 1)


def collect_and_freeze() -> None:
    """Free all garbage, and exclude the surviving objects from later automatic collections.

    This blocks for a time that grows with the state. Call it only at startup.
    """
    gc.unfreeze()
    gc.collect()
    gc.freeze()
    _call_glibc("malloc_trim", 0)  # returns free pages, also from the middle of the heap


def load_state(chunks: Iterator[bytes] | None) -> LockTable:
    """Build a state from a snapshot's chunks, or an empty one, as `restore` does. Call it in a worker thread.

    The state is freed in the background once it is unused, also if loading fails.
    """
    with _loading_lock:
        free_unused_states()
        table = LockTable()
        with _states_lock:
            _states.append(_State(table))
        if chunks is None:
            return table
        with _only_young_collections():
            try:
                return restore(chunks, table)
            except (CorruptSnapshot, UnsupportedFormat) as error:
                drop_tracebacks(error)  # they refer to the table, and may end up in a cycle
                del table
                raise


def poll_states(current: LockTable) -> None:
    """Start freeing the unused states in the background. Call this periodically, with the node's state."""
    with _states_lock:
        now_s = time.monotonic()
        _mark_needed_states(current, now_s)
        has_unused = any(state.is_unused for state in _states)
        has_leak = not has_unused and _forget_leaked_states(now_s)
    if has_unused and not _freeing_lock.locked():
        threading.Thread(target=free_unused_states, name="free state", daemon=True).start()
    elif has_leak:
        logger.warning("a replaced state is still referenced; running a full garbage collection")
        collect_and_freeze()


def _mark_needed_states(current: LockTable, now_s: float) -> None:
    """Record the time for each state that is in legitimate use. Any other one is a leak after a while."""
    # The state from startup was not built by `load_state`.
    if all(state.table is not current for state in _states):
        _states.append(_State(current))
    for state in _states:
        if state.table is current or state.table.has_open_views:
            state.last_needed_s = now_s


def _forget_leaked_states(now_s: float) -> bool:
    """Leave overdue states to the garbage collector, and return whether there were any.

    Garbage in a reference cycle can keep a state in use. No such cycle is known.
    """
    count = len(_states)
    _states[:] = [
        state
        for state in _states
        if state.last_needed_s is None or now_s - state.last_needed_s <= LEAK_TIMEOUT_S
    ]
    return len(_states) < count


def free_unused_states() -> None:
    """Free all unused states, pausing often. This blocks, so call it in a worker thread."""
    with _freeing_lock:
        parts: list[Any] = []
        with _states_lock:
            for position in reversed(range(len(_states))):
                if _states[position].is_unused:
                    _states[position].table.break_cycles()
                    parts.append(_states.pop(position).table)
        if parts:
            for _ in free_in_slices(parts):
                time.sleep(_PAUSE_S)
            _call_glibc("malloc_trim", 0)


def free_in_slices(stack: list[Any]) -> Iterator[None]:
    """Drop the objects in `stack` and free what only they refer to, yielding every SLICE_OBJECTS objects.

    The parts of an object are pushed before it is dropped, so that freeing it does not cascade.
    """
    while stack:
        budget = SLICE_OBJECTS
        while stack and budget > 0:
            size = len(stack)
            if sys.getrefcount(stack[-1]) > _ONLY_REFERENCE:
                stack.pop()  # something else refers to it, so it must stay intact
            else:
                _push_parts(stack.pop(), stack)
            budget -= max(len(stack) - size, 1)
        yield


def _push_parts(whole: Any, stack: list[Any]) -> None:
    """Push the parts of an object. A large container gives up only some, and is pushed again below them."""
    if type(whole) is list and len(whole) > _BATCH:
        stack += [whole, *whole[-_BATCH:]]
        del whole[-_BATCH:]
    elif type(whole) in (dict, OrderedDict) and len(whole) > _BATCH:
        stack.append(whole)
        stack += [whole.popitem()[1] for _ in range(_BATCH)]
    elif type(whole) is Collection:  # the compiled build hides its referents from the collector
        stack += whole.containers()
    else:
        stack += gc.get_referents(whole)


def drop_tracebacks(error: BaseException | None) -> None:
    """Drop the tracebacks of an exception and its causes, whose frames can keep a whole state alive."""
    while error is not None and error.__traceback__ is not None:
        error.__traceback__ = None
        error = error.__cause__ or error.__context__


@contextmanager
def _only_young_collections() -> Iterator[None]:
    """Collect only the youngest generation in the block, and then move all objects to the oldest one.

    Collections of the middle generation would otherwise scan up to a million new objects at a time.
    """
    thresholds = gc.get_threshold()
    gc.set_threshold(thresholds[0], _NEVER, _NEVER)
    try:
        yield
    finally:
        gc.freeze()  # this pair only relinks lists, and resets the generations' counts
        gc.unfreeze()
        gc.set_threshold(*thresholds)


def _call_glibc(name: str, *arguments: int) -> None:
    """Call a function of the C library, unless this library lacks it, as musl does."""
    try:
        import ctypes
    except ImportError:
        return  # an optional part of Python, and these calls only save memory
    if sys.platform == "linux" and (function := getattr(ctypes.CDLL(None), name, None)):
        function(*arguments)
