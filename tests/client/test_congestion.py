"""Bursts of commands that need more connections than the client can provide at once."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from typing import Any

import pytest
import redis
from redis.exceptions import MaxConnectionsError

from resplock.client.protocol import acquisition
from resplock.client.runtime import congestion
from resplock.client.runtime.connectors import connector_for
from resplock.client.runtime.naming import default_name
from tests.client.programs import Program, maybe_await
from tests.framework.process import ServerProcess

pytestmark = pytest.mark.e2e


async def test_burst_waits_for_pooled_connection_without_failing_over(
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


async def test_permanently_exhausted_pool_raises_after_retry_timeout(
    server: ServerProcess, program: Program, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(acquisition, "REPLY_TIMEOUT_S", 0.1)
    client = program.client(server.port, max_connections=1)
    busy = await maybe_await(client.connection_pool.get_connection())
    with pytest.raises(redis.ConnectionError, match="Too many connections"):
        await program.lock(client, name, blocking=False, retry_timeout=0.5).acquire()
    await maybe_await(client.connection_pool.release(busy))


def test_concurrent_probes_are_limited_per_client() -> None:
    first, second = redis.Redis(), redis.Redis()
    connector = connector_for(first).current
    with ExitStack() as probes:
        for _ in range(congestion.PROBES_MAX):
            probes.enter_context(congestion.probing(connector))
        with pytest.raises(MaxConnectionsError, match="waiting for a reply"):
            probes.enter_context(congestion.probing(connector))
        probes.enter_context(congestion.probing(connector_for(second).current))
    with congestion.probing(connector):
        pass
