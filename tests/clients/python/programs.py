"""A common interface for the sync and asyncio clients, so that one test covers both."""

import asyncio
import gc
import inspect
import time
import warnings
from collections.abc import Callable
from types import ModuleType
from typing import Any

import pytest
import redis
import redis.asyncio

import resplock


class Program:
    """Creates sync or asyncio redis-py clients and locks, and closes the clients after the test."""

    def __init__(self, kind: str) -> None:
        self.is_async = kind == "asyncio"
        self.module: ModuleType = redis.asyncio if self.is_async else redis
        self._clients: list[Any] = []

    def client(self, port: int, **options: Any) -> Any:
        """Return a client for the node on `port`."""
        return self.keep(self.module.Redis(host="127.0.0.1", port=port, **options))

    def keep(self, client: Any) -> Any:
        """Register `client` to be closed after the test, and return it."""
        self._clients.append(client)
        return client

    def lock(self, client: Any, name: str, *arguments: Any, kind: str = "", **options: Any) -> Any:
        """Return a lock of the class named `kind` (without the `Async` prefix), by default a Lock."""
        class_name = ("Async" if self.is_async else "") + (kind or "Lock")
        return Adapter(getattr(resplock, class_name)(client, name, *arguments, **options))

    async def close(self) -> None:
        """Cancel the background tasks, which would otherwise reconnect, and then close the clients."""
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for client in self._clients:
            await maybe_await(client.aclose() if self.is_async else client.close())
        if any(isinstance(each, redis.asyncio.RedisCluster) for each in self._clients):
            # redis-py closes the nodes that leave its slot map in background tasks, which were just
            # canceled. Collect those nodes now, or their warnings would fail a later test.
            self._clients.clear()
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", ResourceWarning)
                gc.collect()


class Adapter:
    """Wraps a sync or asyncio lock so that all of its methods are awaitable."""

    def __init__(self, lock: Any) -> None:
        self.lock = lock

    def __getattr__(self, name: str) -> Any:
        value = getattr(self.lock, name)
        return _awaited(value) if inspect.ismethod(value) and not name.startswith("on_") else value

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
    """Return `value`, after awaiting it if it is awaitable."""
    return await value if inspect.isawaitable(value) else value


def suspend(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Simulate a system suspend, by advancing the clocks that count suspended time (clock_gettime(2))."""
    real = time.clock_gettime
    slept = {time.CLOCK_BOOTTIME: seconds, time.CLOCK_REALTIME: seconds}
    monkeypatch.setattr(time, "clock_gettime", lambda clock: real(clock) + slept.get(clock, 0))
