"""Bursts of commands that need more connections than the client can provide at once."""

from __future__ import annotations

import asyncio
import itertools
from types import SimpleNamespace
from typing import Any

import pytest
import redis

from resplock.client.protocol import acquisition
from resplock.client.protocol.effects import Priority
from resplock.client.runtime import gate
from resplock.client.runtime.gate import Gate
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


class Wakeups(list[str]):
    """Records the order in which a gate admits its queued callers."""

    def of(self, ticket: str) -> Any:
        return SimpleNamespace(set=lambda: self.append(ticket))


def full_gate() -> Gate:
    made = Gate()
    assert all(made.enter(number, Priority.OTHER) for number in range(gate.WIDTH_MIN))
    return made


def test_gate_admits_by_priority_and_then_in_order() -> None:
    full, admitted = full_gate(), Wakeups()
    for ticket in ("try 1", "try 2", "gave up", "release"):
        priority = Priority.HOLDER if ticket == "release" else Priority.OTHER
        assert not full.enter(ticket, priority, admitted.of(ticket))
    for ticket in ("gave up", *range(gate.WIDTH_MIN)):
        full.leave(ticket, has_succeeded=False)
    assert admitted == ["release", "try 1", "try 2"]


def test_renewals_have_reserved_places_unless_connections_are_limited() -> None:
    full, admitted = full_gate(), Wakeups()
    assert full.enter("renewal", Priority.RENEWAL)
    full.limit()
    assert not full.enter("try", Priority.OTHER, admitted.of("try"))
    assert not full.enter("next renewal", Priority.RENEWAL, admitted.of("next renewal"))
    for ticket in ("renewal", *range(gate.WIDTH_MIN)):
        full.leave(ticket, has_succeeded=False)
    assert admitted == ["next renewal"]


@pytest.mark.parametrize(
    ("has_succeeded", "width"), [(True, gate.WIDTH_MAX), (False, gate.WIDTH_MIN)]
)
def test_gate_widens_only_while_queued_commands_succeed(
    monkeypatch: pytest.MonkeyPatch, has_succeeded: bool, width: int
) -> None:
    monkeypatch.setattr(gate, "clock", itertools.count().__next__)
    full, admitted = full_gate(), Wakeups()
    for number in range(gate.WIDTH_MIN, 1000):
        full.enter(number, Priority.OTHER, admitted.of(""))
    for number in range(200):
        full.leave(number, has_succeeded=has_succeeded)
    assert len(full) == width
