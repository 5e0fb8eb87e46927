"""A cancellation is delivered at every event loop iteration, including those in which asyncio loses it."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from typing import Any

import pytest

import resplock
from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually

ITERATIONS = 60
"""Enough iterations to connect, send the handshake, and then send the command."""


@pytest.fixture
async def program() -> AsyncIterator[Program]:
    made = Program("asyncio")
    yield made
    await made.close()


async def cancel_after(iterations: int, work: Coroutine[Any, Any, Any]) -> None:
    """Cancel `work`, which would never finish, and assert that it ends."""
    task = asyncio.create_task(work)
    for _ in range(iterations):
        await asyncio.sleep(0)
    assert task.cancel()
    await asyncio.wait([task], timeout=DEADLINE_S / 2)
    assert task.cancelled(), f"lost a cancellation after {iterations} iterations"


@pytest.mark.e2e
@pytest.mark.parametrize("is_connected", [True, False], ids=["connected", "connecting"])
@pytest.mark.parametrize("queue", [True, False], ids=["queuing", "polling"])
async def test_canceled_acquire_stops_waiting(
    program: Program, server: ServerProcess, name: str, is_connected: bool, queue: bool
) -> None:
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    for iterations in range(ITERATIONS):
        client = program.client(server.port, socket_timeout=DEADLINE_S)
        lock = resplock.AsyncLock(client, name, queue=queue)
        if is_connected:
            await lock.locked()
        await cancel_after(iterations, lock.acquire())
        await client.aclose()


@pytest.mark.e2e
async def test_canceled_observer_stops_waiting(
    program: Program, server: ServerProcess, name: str
) -> None:
    async def observe() -> None:
        async for _ in election.observe():
            pass

    client = program.client(server.port, socket_timeout=DEADLINE_S)
    election = resplock.AsyncElection(client, name, "observer")
    for iterations in range(ITERATIONS):
        await cancel_after(iterations, observe())


@pytest.mark.e2e
async def test_cancellation_of_running_task_ends_acquire(
    r: Any, server: ServerProcess, name: str
) -> None:
    async def cancel_self() -> None:  # as the SIGINT handler of `asyncio.run` does
        await lock.locked()
        task.cancel()
        await lock.acquire()

    lock, task = resplock.AsyncLock(r, name), asyncio.create_task(cancel_self())
    await asyncio.wait([task])
    assert task.cancelled()
    await asyncio.to_thread(eventually, lambda: server.call("LOCK.GET", name) is None)
