"""Programs that use a sync or an asyncio client in the same way, so that one test covers both."""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Callable
from types import ModuleType
from typing import Any

import pytest
import redis
import redis.asyncio

import resplock


class Program:
    """Makes redis-py clients of one kind, and locks over them. Closes all clients at the end."""

    def __init__(self, kind: str) -> None:
        self.is_async = kind == "asyncio"
        self.module: ModuleType = redis.asyncio if self.is_async else redis
        self._clients: list[Any] = []

    def client(self, port: int, **options: Any) -> Any:
        """Return a client of one node."""
        return self.keep(self.module.Redis(host="127.0.0.1", port=port, **options))

    def keep(self, client: Any) -> Any:
        """Close this client at the end, too."""
        self._clients.append(client)
        return client

    def lock(self, client: Any, name: str, *arguments: Any, kind: str = "", **options: Any) -> Any:
        """Return a lock. kind: the name of its class, without `Async`."""
        name_of_class = ("Async" if self.is_async else "") + (kind or "Lock")
        return Adapter(getattr(resplock, name_of_class)(client, name, *arguments, **options))

    async def close(self) -> None:
        """Cancel what still renews holds or listens for their loss, and close the clients. In the other
        order the tasks would open closed clients again."""
        working = asyncio.all_tasks() - {asyncio.current_task()}
        for task in working:
            task.cancel()
        await asyncio.gather(*working, return_exceptions=True)
        for client in self._clients:
            await maybe_await(client.aclose() if self.is_async else client.close())


class Adapter:
    """Lets a test await the methods of a lock of either kind."""

    def __init__(self, lock: Any) -> None:
        self.lock = lock

    def __getattr__(self, name: str) -> Any:
        value = getattr(self.lock, name)
        return _awaited(value) if inspect.ismethod(value) and name != "on_lost" else value

    async def __aenter__(self) -> Adapter:
        enter = getattr(self.lock, "__aenter__", None) or self.lock.__enter__
        await maybe_await(enter())
        return self

    async def __aexit__(self, *error: Any) -> None:
        leave = getattr(self.lock, "__aexit__", None) or self.lock.__exit__
        await maybe_await(leave(*error))


def _awaited(method: Callable[..., Any]) -> Callable[..., Any]:
    async def call(*arguments: Any, **options: Any) -> Any:
        return await maybe_await(method(*arguments, **options))

    return call


async def maybe_await(value: Any) -> Any:
    """Return the value, or await it when an asyncio client returned it."""
    return await value if inspect.isawaitable(value) else value


def suspend(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Make the clocks show that the machine was suspended for some seconds: see clock_gettime(2)."""
    real = time.clock_gettime
    slept = {time.CLOCK_BOOTTIME: seconds, time.CLOCK_REALTIME: seconds}
    monkeypatch.setattr(time, "clock_gettime", lambda clock: real(clock) + slept.get(clock, 0))
