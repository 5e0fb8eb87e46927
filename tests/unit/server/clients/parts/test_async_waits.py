"""HELLO 3 ASYNCWAIT on one connection: reply order, limits, and changes of the connection's state."""

from collections.abc import Iterator
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock.operations import Blocked, Granted, InDoubt, Result
from resplock.server.clients import registry as clients_module
from resplock.server.clients.parts import async_waits
from tests.unit.server.clients.blocking import (
    ACQUIRE,
    GRANTED,
    PING,
    WAIT,
    Clock,
    server_with_idle_timeout,
)
from tests.unit.server.fakes import FakeClient, FakeServer, call


@pytest.fixture(autouse=True)
def log() -> Iterator[list[Any]]:
    with capture_logs() as entries:
        yield entries


@pytest.fixture
def server() -> FakeServer:
    return server_with_idle_timeout()


@pytest.fixture
def client(server: FakeServer) -> FakeClient:
    client = server.connect()
    assert call(server, client, "HELLO 3 ASYNCWAIT")[b"proto"] == 3
    return client


def start_wait(client: FakeClient) -> None:
    client.send(WAIT)
    assert client.take() == [b"WAITING"]


def test_reply_to_wait_follows_earlier_replies(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE, WAIT, PING)
    assert client.take() == []
    server.engine.deliver([GRANTED])
    server.loop.run()
    first, *others = client.take()
    assert (first[b"version"], others) == (7, [b"WAITING", b"PONG"])
    assert server.clients.blocked == 1
    server.engine.deliver([Granted(8, 30_000)])
    [[kind, owner, request, reply]] = client.take()
    assert (kind, owner, request, reply[b"version"]) == (b"wait", b"me", b"r1", 8)
    assert server.clients.blocked == 0


def test_error_result_is_pushed(server: FakeServer, client: FakeClient) -> None:
    start_wait(client)
    server.engine.deliver([InDoubt()])
    [[*_, reply]] = client.take()
    assert str(reply).startswith("INDOUBT ")


@pytest.mark.parametrize("how", ["close", "reset"])
def test_undeliverable_grant_is_released(server: FakeServer, client: FakeClient, how: str) -> None:
    start_wait(client)
    if how == "close":
        client.transport.lose_connection()
    else:
        client.call(b"RESET")
        assert client.take() == [b"RESET"]
    server.engine.deliver([GRANTED])
    assert client.take() == []
    assert len(server.engine.given_back) == 1


@pytest.mark.parametrize("line", ["HELLO 2", "AUTH default x", "HELLO 3 AUTH default x"])
def test_pending_wait_keeps_protocol_and_user(client: FakeClient, line: str) -> None:
    start_wait(client)
    client.call(*line.encode().split())
    assert "waits are pending" in str(client.take())


def test_waits_per_connection_are_limited_and_count_as_memory(
    client: FakeClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(async_waits, "ASYNC_WAITS_PER_CLIENT", 1)
    before = client.memory_bytes
    start_wait(client)
    assert client.memory_bytes > before
    client.send(WAIT)
    assert str(client.take()[0]).startswith("BUSY ")


def test_waiting_connection_outlasts_idle_timeout_but_not_partition(
    server: FakeServer, client: FakeClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = Clock(server)
    monkeypatch.setattr(clients_module, "now_ms", clock)
    server.clients.start()
    start_wait(client)
    clock.sweep(40)
    assert client.open
    server.engine.node.isolated_ms = 0
    clock.sweep(3)
    assert not client.open


def test_mode_needs_resp3() -> None:
    server = FakeServer()
    reply = str(call(server, server.connect(), "HELLO 2 ASYNCWAIT"))
    assert reply.startswith("ERR ASYNCWAIT")


@pytest.mark.parametrize("result", [Blocked(1), GRANTED, InDoubt()])
@pytest.mark.parametrize(
    "later",
    [
        b"LOCK.RELEASE a me",
        b"LOCK.ACQUIRE a you",
        b"LOCK.ACQUIRE a you ONCLOSE RELEASE",
        b"LOCK.GET a",
        b"LOCK.KEEPALIVE me",
        b"EVAL return 1 a",
        b"PUBLISH news acquired",
        b"MULTI\r\nDEL a\r\nEXEC",
        b"RESET\r\nDEL a",
    ],
)
def test_later_command_runs_once_wait_is_queued_or_finished(
    server: FakeServer, client: FakeClient, later: bytes, result: Result
) -> None:
    client.send(WAIT + later + b"\r\n")
    server.loop.run()
    assert len(server.engine.waiting) == 1
    server.engine.deliver([result])
    server.loop.run()
    assert len(server.engine.waiting) == 1


def test_waits_and_heartbeats_stay_pipelined(server: FakeServer, client: FakeClient) -> None:
    client.send(WAIT + PING + WAIT + b"HELLO 3\r\n" + WAIT)
    server.loop.run()
    assert len(client.take()) == 5
    assert len(server.engine.waiting) == 3
