"""What the logic of a lock needs from threads or asyncio. The package `runtime` implements it for both."""

from collections.abc import Callable
from typing import Protocol

from resplock.client.ownership import HoldRegistry
from resplock.client.protocol.acquisition import Connections
from resplock.client.protocol.background import Scheduler
from resplock.client.protocol.effects import Mutex, PushConnection
from resplock.client.protocol.hold import Hold


class Runtime[LostT](Scheduler, Connections, Protocol):
    """The operations that are implemented differently for threads and for asyncio."""

    def enable_discovery(self) -> None:
        """Let all locks of this client fail over to the other members of the cluster."""

    def prefer_leader(self) -> None:
        """Let all locks of this client move their commands to the leader."""

    def may_poll(self) -> bool:
        """Return whether background work other than renewals is safe in this process."""

    def mutex(self) -> Mutex:
        """Return a new, unlocked mutex."""

    def from_any_thread(self, action: Callable[[], None]) -> Callable[[], None]:
        """Return a thread-safe function that runs `action` in the same context as `call_at` does."""

    def push_connection(self) -> PushConnection:
        """Return a new push connection."""

    def shared[Value](self, kind: Callable[[], Value]) -> Value:
        """Return the instance of `kind` that all locks of this client share."""

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[LostT]:
        """Return a registry for a new lock object. With `thread_local`, threads see only their own holds."""

    def new_lost(self, hold: Hold | None) -> LostT:
        """Return the value of `lock.lost` for `hold`, which is None before the first acquisition."""
