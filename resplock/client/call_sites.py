"""Identify the `with` block or generator that acquires a lock, by its stack frame.

The current thread does not identify a block, because a generator can be resumed on any thread. FastAPI, for
example, enters a dependency, runs the handler and exits the dependency in three separate thread pool jobs. It
gives each job a new copy of the context, so context variables do not identify the block either. The frame is
the same at the entry and at the exit.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE, CO_GENERATOR
from types import FrameType

_ASYNC = CO_COROUTINE | CO_ASYNC_GENERATOR
_WRAPPER_FUNCTIONS = frozenset({"__enter__", "__exit__", "__aenter__", "__aexit__"})
_WRAPPER_MODULES = ("resplock.client.", "contextlib")
_THREAD_POOL_MODULES = ("concurrent.futures.", "anyio.", "asgiref.", "trio.")


class CallSite:
    """The application code that called the current method of a lock."""

    __slots__ = ("_driver", "frame", "is_generator", "is_pool_job")

    def __init__(self) -> None:
        """Inspect the stack, skipping this package, `ExitStack` and context managers that wrap the lock."""
        frame: FrameType | None = sys._getframe(1)
        flags = 0
        while frame is not None and _is_wrapper(frame):
            flags, frame = frame.f_code.co_flags, frame.f_back
        if frame is not None and flags & _ASYNC and not frame.f_code.co_flags & _ASYNC:
            frame = None  # the call is a task of its own, and the frame belongs to the event loop
        driver = frame
        while driver is not None and (driver.f_code.co_flags & CO_GENERATOR or _is_wrapper(driver)):
            driver = driver.f_back

        self._driver = driver
        """The function that advanced the generator, or the caller itself if it is not a generator."""
        self.is_generator = frame is not None and bool(frame.f_code.co_flags & CO_GENERATOR)
        self.is_pool_job = driver is not None and _module(driver).startswith(_THREAD_POOL_MODULES)
        """Whether a thread pool made the call or advanced the generator, as in `to_thread(lock.acquire)`."""
        self.frame = None if self.is_pool_job and not self.is_generator else frame
        """The caller's frame, or None if the caller is a thread pool or an event loop."""

    @property
    def is_abandoned(self) -> bool:
        """Whether the calling thread has moved on: the function that drove the call has returned."""
        driver = self._driver
        if driver is None or self.is_pool_job:
            return True
        if driver.f_code.co_flags & _ASYNC:
            return False  # `clear` would close a suspended coroutine
        try:
            driver.clear()  # the only public way to ask whether a frame is still executing
        except RuntimeError:
            return False
        return True


def stack() -> Iterator[FrameType]:
    """Yield the frames of the current call stack, innermost first."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        yield frame
        frame = frame.f_back


def _is_wrapper(frame: FrameType) -> bool:
    return frame.f_code.co_name in _WRAPPER_FUNCTIONS or _module(frame).startswith(_WRAPPER_MODULES)


def _module(frame: FrameType) -> str:
    return frame.f_globals.get("__name__") or ""
