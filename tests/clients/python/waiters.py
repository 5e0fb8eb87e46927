"""Start a waiter without blocking the test, and wait until the server has queued it."""

import asyncio
from typing import Any

from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually
from tests.framework.wire import by_field


def waiter_count(server: ServerProcess, name: str) -> int:
    info = server.call("LOCK.GET", name)
    return by_field(info)["waiter_count"] if info is not None else 0


async def acquire_in_background(program: Program, lock: Any) -> bool:
    """Acquire the lock without blocking this task."""
    if program.is_async:
        return await lock.lock.acquire()
    return await asyncio.to_thread(lock.lock.acquire)


async def until_waiting(server: ServerProcess, name: str, count: int = 1) -> None:
    await asyncio.to_thread(eventually, lambda: waiter_count(server, name) == count)
