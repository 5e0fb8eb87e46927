"""Helpers for asyncio that report failed tasks, and make calls in threads safe to cancel."""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any


def raise_task_error(task: asyncio.Task[None]) -> None:
    """Re-raise a finished task's exception, so that the event loop handles it. Use as a done callback."""
    if not task.cancelled():
        task.result()


def start_task(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Start a task that nothing awaits, and that reports its error. The caller must keep a reference."""
    task = asyncio.get_running_loop().create_task(work)
    task.add_done_callback(raise_task_error)
    return task


async def in_thread[**Arguments, Result](
    function: Callable[Arguments, Result],
    *args: Arguments.args,
    **kwargs: Arguments.kwargs,
) -> Result:
    """Call a function in a worker thread. If this task is canceled, still wait for the call to finish."""
    call = asyncio.ensure_future(asyncio.to_thread(function, *args, **kwargs))
    try:
        return await asyncio.shield(call)
    except asyncio.CancelledError:
        # A thread cannot be interrupted, and the caller's cleanup may close a file that it is using.
        while not call.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([call])
        if not call.cancelled() and isinstance(call.exception(), AssertionError):
            call.result()  # the caller no longer needs the outcome, but this error must not be lost
        raise
