"""Concurrent commands share one connection, and do not wait for each other's replies."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis

import resplock
from resplock.client.runtime.naming import default_name
from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy
from tests.framework.waiting import eventually

pytestmark = pytest.mark.e2e


async def test_burst_shares_connection_without_failing_over(
    server: ServerProcess, program: Program, name: str
) -> None:
    client = program.client(server.port, max_connections=1)
    spare = program.client(server.port, client_name="spare")
    options = {"blocking": False, "retry_timeout": 0, "thread_local": False}
    locks = [program.lock([client, spare], f"{name}/{n}", **options) for n in range(8)]

    def concurrently(method: str) -> Any:
        calls = [getattr(each.lock, method) for each in locks]
        return asyncio.gather(
            *(call() if program.is_async else asyncio.to_thread(call) for call in calls)
        )

    assert all(await concurrently("acquire"))
    holders = {server.call("LOCK.GET", each.name)[b"client_name"] for each in locks}
    assert holders == {default_name().encode()}
    await concurrently("release")
    assert server.call("KEYS", f"{name}/*") == []


def test_thread_that_awaits_reply_sends_commands_of_other_threads(
    server: ServerProcess, name: str
) -> None:
    """The first thread owns the socket, and gets its reply only after the second command has arrived."""
    received = bytearray()

    def reply_to_both(data: bytes) -> bytes:
        received.extend(data)
        return b"$-1\r\n" * 2 if received.count(b"LOCK.GET") == 2 else b""

    with Proxy([server.port]) as proxy, redis.Redis(port=proxy.port) as client:
        first, second = (resplock.Lock(client, f"{name}/{n}", retry_timeout=0) for n in range(2))
        assert not first.locked()
        proxy.intercept = reply_to_both
        with ThreadPoolExecutor(1) as pool:
            is_first_locked = pool.submit(first.locked)
            eventually(lambda: received, "the first command arrives")
            assert not second.locked()
            assert not is_first_locked.result()
        assert proxy.accepted == 1
