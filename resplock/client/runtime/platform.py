"""The I/O primitives that differ between threads and asyncio.

The code that uses them (`link`, `shared_waits`) is written once, as coroutines. The blocking primitives never
suspend, so the sync runtime runs such a coroutine with a single `send`, and without an event loop.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from enum import Enum, auto
from typing import Any, Protocol

NO_REPLY: Any = object()
"""The result of a read that timed out. None is a valid reply."""

Borrowed = tuple[Callable[[Any], Awaitable[None]], Any]
"""A borrowed connection, as (release function, connection)."""


class Source(Enum):
    """Where a connection comes from."""

    POOL = auto()
    POOL_NOWAIT = auto()
    """Like POOL, but even a blocking pool raises an error if it is exhausted."""
    WAIT = auto()
    """The pool if a wait slot is free (see `connectors.wait_slots`), and otherwise like EXTRA."""
    EXTRA = auto()
    """A new push-capable connection outside the pool, which is closed after its use."""


class Signal(Protocol):
    """Wakes one caller. A `set` before the `wait` is not lost."""

    def set(self) -> None: ...

    async def wait(self, timeout_s: float) -> None:
        """Return after a `set` or the timeout. Raises ForkedError in a forked child."""


class Job(Protocol):
    """A coroutine that runs in the background."""

    def cancel(self) -> None:
        """Stop the job, if the platform can."""

    def join(self) -> None:
        """Wait for a job that is about to end, so that no fork or monkey patch catches it halfway."""


class Receiver(Protocol):
    """Reads the replies and pushes of one connection."""

    async def receive(self, timeout_s: float) -> list[Any]:
        """Return the messages that have arrived, with error replies as values, or [] after a `wake`."""

    def wake(self) -> None: ...

    def close(self) -> None: ...


class Platform(Protocol):
    """Threads or asyncio. The methods that take a connection raise redis-py's exceptions."""

    def signal(self) -> Signal: ...

    def spawn(self, work: Coroutine[Any, Any, None], limit_s: float | None) -> Job:
        """Run `work` in the background, for at most `limit_s` if the platform can stop it."""

    def may_share_waits(self) -> bool:
        """Return whether a background job may serve the caller's wait."""

    async def take(self, connector: Any, source: Source) -> Borrowed: ...

    async def write(self, connection: Any, packed: Any) -> None: ...

    async def read(self, connection: Any, timeout_s: float) -> Any:
        """Return the next reply, or NO_REPLY, after which the read can be repeated."""

    async def disconnect(self, connection: Any) -> None: ...

    def transport(self, connection: Any) -> object:
        """Return the connection's socket or stream."""

    def interrupt(self, connection: Any) -> None:
        """Make a connection that another thread or task is reading fail."""

    async def close_spare(self, connector: Any) -> None:
        """Close one of the pool's idle connections, unless it is the only one."""

    def receiver(self, connection: Any) -> Receiver: ...
