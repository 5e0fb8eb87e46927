"""Identify the `with` block or generator that acquires a lock, by its stack frame.

The current thread does not identify a block, because a generator can be resumed on any thread. FastAPI, for
example, enters a dependency, runs the handler and exits the dependency in three separate thread pool jobs. It
gives each job a new copy of the context, so context variables do not identify the block either. The frame is
the same at the entry and at the exit.
"""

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

    def __init__(self, frame: FrameType | None) -> None:
        """Describe the call from `frame`, the result of `calling_frame`."""
        driver = frame
        # Walk up through nested generators to the plain function that advances them.
        while driver is not None and driver.f_code.co_flags & CO_GENERATOR:
            driver = _skip_wrappers(driver).f_back

        self._driver = driver
        """The function that advanced the generator, or the caller itself if it is not a generator."""
        self.is_generator = driver is not frame
        module = "" if driver is None else driver.f_globals.get("__name__") or ""
        self.is_pool_job = module.startswith(_THREAD_POOL_MODULES)
        """Whether a thread pool made the call or advanced the generator, as in `to_thread(lock.acquire)`."""
        self.frame = None if self.is_pool_job and not self.is_generator else frame
        """The caller's frame, or None if the caller is a thread pool or an event loop."""

    @property
    def is_abandoned(self) -> bool:
        """Whether the calling thread has moved on: the function that drove the call has returned."""
        driver = self._driver
        # A pool thread goes on to other jobs, so it never continues this call's work.
        if driver is None or self.is_pool_job:
            return True
        if driver.f_code.co_flags & _ASYNC:
            return False  # `clear` would close a suspended coroutine
        try:
            driver.clear()  # the only public way to ask whether a frame is still executing
        except RuntimeError:
            return False
        return True


def calling_frame() -> FrameType | None:
    """Return the frame that called the lock, skipping this package, `ExitStack` and context managers that
    wrap the lock. Return None if the call is a task of its own, so that the frame is the event loop's.
    """
    wrapper = _skip_wrappers(sys._getframe(1))
    frame = wrapper.f_back
    if frame is not None and wrapper.f_code.co_flags & _ASYNC:
        # Only another coroutine can have awaited the call. A plain function is the event loop.
        return frame if frame.f_code.co_flags & _ASYNC else None
    return frame


def stack() -> Iterator[FrameType]:
    """Yield the frames of the current call stack, innermost first."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        yield frame
        frame = frame.f_back


def _skip_wrappers(frame: FrameType) -> FrameType:
    """Return the outermost of the consecutive wrappers that called `frame`, or `frame` if there is none."""
    while (caller := frame.f_back) is not None and (
        caller.f_code.co_name in _WRAPPER_FUNCTIONS
        or (caller.f_globals.get("__name__") or "").startswith(_WRAPPER_MODULES)
    ):
        frame = caller
    return frame
