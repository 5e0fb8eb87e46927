"""The I/O that differs between threads and asyncio.

The code that uses a driver is written once, as coroutines. The sync driver blocks instead of suspending, so
the sync runtime runs such a coroutine with a single `send`, and without an event loop.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Protocol
from weakref import WeakValueDictionary

if TYPE_CHECKING:
    from resplock.client.runtime.pipeline import Pipeline, Request
    from resplock.client.runtime.session import Session

Work = Callable[[], Coroutine[Any, Any, None]]


class Signal(Protocol):
    """Wakes one caller. A `set` before the `wait` is not lost."""

    def set(self) -> None: ...

    async def wait(self, timeout_s: float) -> None:
        """Return after a `set` or the timeout. Raises ForkedError in a forked child."""


class Transport(Protocol):
    """Moves bytes between one pipeline and its socket."""

    def start(self, dial: Work) -> None:
        """Run `dial` in the background. It opens the redis-py connection, or else fails the pipeline."""

    def flush(self) -> None:
        """Serve the pipeline in the background."""

    def exchange(self, request: Request, until: float) -> None:
        """Like `flush`, but the caller may do the I/O itself, until it has a reply or the time is `until`."""

    def close_if_due(self) -> None:
        """Close the socket if the pipeline asks for that. Safe in a finalizer: it starts no thread."""


class Driver(Protocol):
    """The threads of one process, or one of its event loops."""

    process: int
    sessions: WeakValueDictionary[int, Session]
    """The sessions that use this driver, oldest first."""

    @property
    def is_closed(self) -> bool: ...

    def signal(self) -> Signal: ...

    def transport(self, pipeline: Pipeline) -> Transport: ...

    def call_later(self, delay_s: float, action: Callable[[], None]) -> object: ...

    @property
    def may_use_pools(self) -> bool:
        """Whether the caller can use the sockets of the application's pools."""

    def start_borrowing(self, work: Work, socket: Any) -> Callable[[], None]:
        """Start `work` in the caller's context, and return a function that cancels it, if possible.

        `socket` is that of the pooled connection which `work` will get, or None if it may have to wait.
        """

    def getaddrinfo(self, host: str, port: int, family: int) -> Any:
        """Return the result of `socket.getaddrinfo`, or an awaitable of it."""


async def resolved(result: Any) -> Any:
    """Return the result of a call that is a coroutine with asyncio, as many of redis-py's are."""
    return await result if inspect.isawaitable(result) else result


def overrides(target: Any, *methods: str) -> bool:
    """Return whether the application has replaced any of these methods of a redis-py object."""
    modules = (getattr(getattr(target, name, None), "__module__", "") for name in methods)
    return not all(str(module).startswith("redis.") for module in modules)


def has_custom_io(connection: Any) -> bool:
    """Return whether commands must pass through the connection's own methods, instead of its socket."""
    return overrides(connection, "send_packed_command", "read_response")
