"""Which connections an isolated node closes, and how often."""

import pytest

from resplock.operations import NoLeader
from resplock.server.clients.isolation import should_reconnect
from tests.unit.server.clients.blocking import Clock, server_with_idle_timeout
from tests.unit.server.fakes import FakeClient, FakeServer


@pytest.fixture
def server() -> FakeServer:
    return server_with_idle_timeout()


@pytest.mark.parametrize(
    ("command", "isolated_ms", "stays_open"),
    [
        (b"SET k v", 0, False),
        (b"GET k", 0, False),
        (b"LOCK.ACQUIRE k me WAIT 1000", 0, False),
        (b"SET k v", None, True),
        (b"RAFT.TRANSFER", 0, True),
    ],
)
def test_connection_closes_after_clusterdown(
    server: FakeServer,
    client: FakeClient,
    clock: Clock,
    command: bytes,
    isolated_ms: int | None,
    stays_open: bool,
) -> None:
    client.connection.created_ms = clock.now_ms - 5_000
    server.engine.node.isolated_ms = isolated_ms
    client.call(*command.split())
    server.engine.deliver([NoLeader()])
    server.loop.run()
    assert client.received.startswith(b"-CLUSTERDOWN")
    assert client.open is stays_open


@pytest.mark.parametrize(
    ("command", "stays_open"),
    [(b"SUBSCRIBE unlocked", False), (b"SUBSCRIBE +switch-master", True), (b"PING", True)],
)
def test_only_subscribers_that_need_a_leader_are_closed_while_idle(
    server: FakeServer, clock: Clock, command: bytes, stays_open: bool
) -> None:
    client = server.connect()
    client.call(*command.split())
    clock.sweep(3)
    assert client.open
    server.engine.node.isolated_ms = 0
    clock.sweep(3)
    assert client.open is stays_open


def test_reconnects_back_off_during_long_outage(server: FakeServer) -> None:
    node, opened_s = server.engine.node, [-100]
    for now_s in range(300):
        node.isolated_ms = 1000 * now_s
        if should_reconnect(node, 1000 * (now_s - opened_s[-1])):
            opened_s.append(now_s)
    assert opened_s[1:] == [0, 2, 4, 6, 9, 14, 21, 32, 48, 72, 108, 162, 222, 282]
