"""Bursts of commands that outnumber the connections of the client's pool."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from resplock.client.runtime.naming import default_name
from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess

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
