"""A held lock keeps its object alive, and a released one is freed without the garbage collector."""

import asyncio
import copy
import gc
import weakref
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any

import pytest

from tests.clients.python.fakes import RELEASED, FakeLock, FakeRuntime, granted, renewed
from tests.clients.python.programs import Program, maybe_await
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually


@pytest.fixture
def _without_collector() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("_without_collector")
@pytest.mark.parametrize("options", [{}, {"thread_local": False}, {"ttl": None}])
@pytest.mark.parametrize("is_copy", [False, True])
def test_object_lives_until_release(
    options: Any, is_copy: bool, caplog: pytest.LogCaptureFixture
) -> None:
    runtime = FakeRuntime(granted(), otherwise=renewed())
    lock: Any = FakeLock(runtime, **options)
    lock = copy.copy(lock) if is_copy else lock
    assert lock.acquire()
    reference = weakref.ref(lock)
    del lock
    runtime.advance(100)
    gc.collect(1)
    lock = reference()
    assert not lock.lost
    runtime.otherwise = RELEASED
    lock.release()
    del lock
    assert reference() is None
    assert not caplog.text


@pytest.mark.parametrize("options", [{"auto_renew": False}, {"max_hold": 20}])
def test_object_lives_until_loss(options: Any) -> None:
    runtime = FakeRuntime(granted(), otherwise=renewed())
    lock = FakeLock(runtime, **options)
    assert lock.acquire()
    reference = weakref.ref(lock)
    del lock
    runtime.advance(15)
    assert reference() is not None
    runtime.advance(15)
    assert reference() is None


@pytest.mark.e2e
@pytest.mark.parametrize("ttl", [30, None])
async def test_held_lock_stays_in_weak_registry(
    program: Program, r: Any, server: ServerProcess, name: str, ttl: float | None
) -> None:
    registry: weakref.WeakValueDictionary[str, Any] = weakref.WeakValueDictionary()

    def lock_for(key: str) -> Any:
        return registry.setdefault(key, program.lock(r, key, ttl).lock)

    assert await maybe_await(lock_for(name).acquire())
    gc.collect()
    await maybe_await(lock_for(name).release())
    assert server.call("LOCK.GET", name) is None
    assert not registry


@pytest.mark.e2e
async def test_released_locks_that_their_context_refers_to_are_freed(
    program: Program, r: Any, name: str
) -> None:
    """Timers and background work copy the context of the `acquire`."""
    request_state: ContextVar[list[Any]] = ContextVar("request_state")
    locks: weakref.WeakSet[Any] = weakref.WeakSet()

    async def request() -> None:
        lock = program.lock(r, name)
        request_state.set([lock.lock])
        locks.add(lock.lock)
        async with lock:
            pass

    async with program.lock(r, name):  # a connection keeps the context of the call that opens it
        pass
    for _ in range(50):
        await asyncio.create_task(request())
    await asyncio.to_thread(eventually, lambda: not locks)
