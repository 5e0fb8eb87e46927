"""The `locked` decorator."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Iterator
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest
import redis
import redis.asyncio

import resplock
from tests.client.programs import Program, maybe_await
from tests.e2e.process import ServerProcess
from tests.e2e.wire import by_field


def sync_job(order: Any, region: str = "eu", *, fails: bool = False) -> Any:
    """Return the key and the fencing token of the current lock."""
    if fails:
        raise ZeroDivisionError
    return resplock.current_lock().title, resplock.current_lock().version


async def async_job(order: Any, region: str = "eu", *, fails: bool = False) -> Any:
    await asyncio.sleep(0)
    return sync_job(order, region, fails=fails)


@pytest.fixture
def job(program: Program) -> Any:
    return async_job if program.is_async else sync_job


@pytest.mark.e2e
class TestCalls:
    async def test_the_key_is_formatted_from_the_arguments(self, r: Any, job: Any) -> None:
        decorated = resplock.locked(r, "{region}/{order.id}", timedelta(minutes=1))(job)
        order = SimpleNamespace(id=7)
        first = await maybe_await(decorated(order))
        second = await maybe_await(decorated(region="eu", order=order))
        assert first[0] == second[0] == "eu/7"
        assert 0 < first[1] < second[1]
        assert inspect.signature(decorated) == inspect.signature(job)
        assert inspect.iscoroutinefunction(decorated) == inspect.iscoroutinefunction(job)
        with pytest.raises(resplock.LockError, match="outside a function"):
            resplock.current_lock()

    async def test_a_key_function_and_another_class(
        self, program: Program, r: Any, job: Any
    ) -> None:
        lock_class = resplock.AsyncMultiLock if program.is_async else resplock.MultiLock
        decorate = resplock.locked(
            r, lambda order: [f"{order}/a", f"{order}/b"], lock_class=lock_class
        )
        assert (await maybe_await(decorate(job)(8)))[0] == "8/a, 8/b"

    async def test_an_exception_releases_the_lock(
        self, r: Any, job: Any, server: ServerProcess, name: str
    ) -> None:
        with pytest.raises(ZeroDivisionError):
            await maybe_await(resplock.locked(r, "{order}")(job)(name, fails=True))
        assert server.call("LOCK.GET", name) is None

    async def test_the_function_does_not_run_without_the_lock(
        self, r: Any, job: Any, server: ServerProcess, name: str
    ) -> None:
        server.call("LOCK.ACQUIRE", name, "other")
        with pytest.raises(resplock.LockTimeoutError, match="held by 'other'"):
            await maybe_await(resplock.locked(r, "{order}", blocking=False)(job)(name, fails=True))

    async def test_the_lock_is_held_during_the_call(self, server: ServerProcess, name: str) -> None:
        async with redis.asyncio.Redis(port=server.port) as client:

            @resplock.locked(client, name)
            async def function() -> bool:
                version = resplock.current_lock().version
                await asyncio.sleep(0.01)
                return by_field(server.call("LOCK.GET", name))["version"] == version

            assert await asyncio.gather(function(), function(), function()) == [True] * 3

    def test_a_coroutine_that_would_run_unlocked(self, server: ServerProcess, name: str) -> None:
        with redis.Redis(port=server.port) as client, pytest.raises(TypeError, match="coroutine"):
            resplock.locked(client, name)(lambda: async_job(1))()


def generator() -> Iterator[None]:
    yield


async def async_generator() -> AsyncIterator[None]:
    yield


@pytest.mark.parametrize(
    ("function", "key", "options", "error", "message"),
    [
        (generator, "a", {}, TypeError, "cannot decorate a generator"),
        (async_generator, "a", {}, TypeError, "cannot decorate a generator"),
        (async_job, "a", {}, TypeError, "not from redis.asyncio"),
        (async_job, "a", {"lock_class": resplock.Lock}, TypeError, "Lock for an async function"),
        (sync_job, "a", {"wait": 3}, TypeError, "unknown lock option 'wait'"),
        (sync_job, "{id}", {}, ValueError, "not a parameter .* it has: order, region, fails"),
        (sync_job, "{}", {}, ValueError, "not a parameter"),
    ],
)
def test_mistakes_are_reported_at_decoration(
    function: Any, key: str, options: Any, error: Any, message: str
) -> None:
    with pytest.raises(error, match=message):
        resplock.locked(redis.Redis(), key, **options)(function)  # never connects


def test_a_key_that_would_differ_between_processes() -> None:
    with pytest.raises(TypeError, match="no stable text"):
        resplock.locked(redis.Redis(), "{order}")(sync_job)(object())
