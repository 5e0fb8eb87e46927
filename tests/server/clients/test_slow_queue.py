"""Slow commands of many clients at one time."""

from __future__ import annotations

import pytest

from resplock import limits
from resplock.operations import GetString, KeepAlive, ListLocks
from tests.server.fakes import FakeServer, ask

SLOW = {
    "LOCK.LIST": (b"LOCK.LIST",),
    "SCAN": (b"SCAN", b"0"),
    "KEYS": (b"KEYS", b"*"),
    "LCS": (b"LCS", b"a", b"b"),
    "DUMP": (b"DUMP", b"a"),
}


def under_way(server: FakeServer) -> list[type]:
    return [type(command) for _, command, _ in server.engine.waiting]


@pytest.mark.parametrize("argv", SLOW.values(), ids=SLOW)
def test_they_wait_for_each_other_and_nobody_else_waits(
    server: FakeServer, argv: tuple[bytes, ...]
) -> None:
    clients = [server.connect() for _ in range(20)]
    for client in clients:
        client.call(*argv)
    other = server.connect()
    other.call(b"GET", b"a")
    assert len(under_way(server)) == 2
    assert under_way(server)[1] is GetString
    for count in range(1, 21):
        server.engine.answer(2 if count == 1 else 1)
        assert [len(client.take()) for client in clients].index(1) == count - 1
    assert other.take() == [None]


def test_a_keepalive_takes_as_long_as_its_owner_has_holds(server: FakeServer) -> None:
    count = limits.SLOW_STEPS_INFLIGHT_MAX // 3
    for number in range(count):
        ask(server, server.connect(), b"LOCK.ACQUIRE", b"k%d" % number, b"me")
    clients = [server.connect() for _ in range(10)]
    for client in clients:
        client.call(b"LOCK.KEEPALIVE", b"me")
    assert under_way(server) == [KeepAlive] * 3
    server.settle()
    assert [client.take() for client in clients] == [[count]] * 10


def test_what_a_client_has_left_behind_is_dropped(server: FakeServer) -> None:
    first, second, third = (server.connect() for _ in range(3))
    first.call(b"LOCK.LIST")
    second.call(b"LOCK.KEEPALIVE", b"me")
    third.call(b"LOCK.LIST")
    second.transport.lose_connection()
    server.engine.answer(1)
    assert under_way(server) == [ListLocks]
    first.transport.lose_connection()
    server.settle()
    assert len(third.take()) == 1


def test_what_is_behind_a_keepalive_waits_for_it(server: FakeServer) -> None:
    ask(server, server.connect(), b"LOCK.ACQUIRE", b"a", b"me")
    server.connect().call(b"LOCK.LIST")
    client = server.connect()
    client.send(b"LOCK.KEEPALIVE me\r\nLOCK.RELEASE a me\r\n")
    server.loop.run()
    assert under_way(server) == [ListLocks]
    server.settle()
    assert client.take()[0] == 1
