"""The I/O that differs between threads and asyncio.

The code that uses a driver is written once, as coroutines. The sync driver blocks instead of suspending, so
the sync runtime runs such a coroutine with a single `send`, and without an event loop.
"""

import inspect
from collections.abc import Callable
from typing import Any, Protocol
from weakref import WeakValueDictionary

from resplock.client.runtime.pipeline import Pipeline, Signal, Transport


class Driver(Protocol):
    """The threads of one process, or one of its event loops."""

    process: int
    sessions: WeakValueDictionary[int, Any]
    """Each `Session` that uses this driver, oldest first."""

    @property
    def is_closed(self) -> bool: ...

    def signal(self) -> Signal: ...

    def transport(self, pipeline: Pipeline) -> Transport: ...

    def call_later(self, delay_s: float, action: Callable[[], None]) -> object: ...

    def getaddrinfo(self, host: str, port: int, family: int) -> Any:
        """Return the result of `socket.getaddrinfo`, or an awaitable of it."""


async def resolved(result: Any) -> Any:
    """Return the result of a call that is a coroutine with asyncio, as many of redis-py's are."""
    return await result if inspect.isawaitable(result) else result
