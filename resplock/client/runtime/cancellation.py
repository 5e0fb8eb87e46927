"""Deliver the cancellations that asyncio loses inside redis-py before Python 3.12.

`asyncio.wait_for`, with which redis-py sends every command and handshake, ignores a cancellation that arrives
just as the send completes. Before Python 3.11, `async_timeout` also reports a cancellation that coincides
with its deadline as a timeout, which a lock would retry. A canceled `acquire` would keep waiting, and later
run the protected block.

Python 3.11 counts a task's cancellations, so a lost one can be raised again. Older versions keep no record,
so the I/O runs in a task of its own, while the caller waits in a way that cannot lose a cancellation.
"""

from __future__ import annotations

import asyncio
import sys
import weakref
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, TypeVar

Result = TypeVar("Result")

if sys.version_info >= (3, 11):

    def cancellation_count() -> int:
        """Return how often the current task has been canceled."""
        task = asyncio.current_task()
        return 0 if task is None else task.cancelling()

    async def cancelable(work: Coroutine[Any, Any, Result]) -> Result:
        """Await `work`. Raises CancelledError if the caller is canceled, even if `work` ignores that."""
        if before := cancellation_count():
            await _receive_pending_cancellation(work)
        try:
            result = await work
        except Exception:
            raise_if_canceled(before)
            raise
        raise_if_canceled(before)
        return result

    async def _receive_pending_cancellation(work: Coroutine[Any, Any, Any]) -> None:
        """Raise a cancellation that was counted while the task was running, as after Ctrl-C.

        It would otherwise arrive inside `work`, where the count no longer shows whether it was ignored.
        """
        try:
            await asyncio.sleep(0)
        except BaseException:
            work.close()
            raise

else:
    _CANCEL_AGAIN_S = 0.05
    _canceled: weakref.WeakSet[asyncio.Task[Any]] = weakref.WeakSet()

    def cancellation_count() -> int:
        """Inside `cancelable`, return 1 if the caller has been canceled. Otherwise, return 0."""
        return int(asyncio.current_task() in _canceled)

    async def cancelable(work: Coroutine[Any, Any, Result]) -> Result:
        """Await `work`. Raises CancelledError if the caller is canceled, even if `work` ignores that."""
        task = asyncio.ensure_future(work)
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            _canceled.add(task)
            _cancel_until_done(task)
            while not task.done():  # the caller's cleanup must not overtake the command
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([task])
            if not task.cancelled():
                task.exception()  # otherwise asyncio logs that it was never retrieved
            raise
        return task.result()

    def _cancel_until_done(task: asyncio.Task[Any]) -> None:
        """Cancel the task repeatedly, because it may ignore a cancellation."""
        if task.cancel():
            task.get_loop().call_later(_CANCEL_AGAIN_S, _cancel_until_done, task)


def raise_if_canceled(count_before: int) -> None:
    """Raise CancelledError if the current task was canceled since it had this `cancellation_count`."""
    if cancellation_count() > count_before:
        raise asyncio.CancelledError
