"""Slow commands from many clients are queued, so that they do not delay other commands."""

import pytest

from resplock import limits
from resplock.operations import GetString, KeepAlive, ListLocks
from tests.unit.server.fakes import FakeServer, ask

SLOW = {
    "LOCK.LIST": (b"LOCK.LIST",),
    "SCAN": (b"SCAN", b"0"),
    "KEYS": (b"KEYS", b"*"),
    "LCS": (b"LCS", b"a", b"b"),
    "DUMP": (b"DUMP", b"a"),
}


def in_flight(server: FakeServer) -> list[type]:
    return [type(command) for _, command, _ in server.engine.waiting]


@pytest.mark.parametrize("argv", SLOW.values(), ids=SLOW)
def test_slow_commands_run_one_at_a_time_without_delaying_others(
    server: FakeServer, argv: tuple[bytes, ...]
) -> None:
    clients = [server.connect() for _ in range(20)]
    for client in clients:
        client.call(*argv)
    other = server.connect()
    other.call(b"GET", b"a")
    assert len(in_flight(server)) == 2
    assert in_flight(server)[1] is GetString
    for count in range(1, 21):
        server.engine.answer(2 if count == 1 else 1)
        assert [len(client.take()) for client in clients].index(1) == count - 1
    assert other.take() == [None]


def test_keepalive_cost_grows_with_number_of_holds(server: FakeServer) -> None:
    count = limits.SLOW_STEPS_INFLIGHT_MAX // 3
    for number in range(count):
        ask(server, server.connect(), b"LOCK.ACQUIRE", b"k%d" % number, b"me")
    clients = [server.connect() for _ in range(10)]
    for client in clients:
        client.call(b"LOCK.KEEPALIVE", b"me")
    assert in_flight(server) == [KeepAlive] * 3
    server.settle()
    assert [client.take() for client in clients] == [[count]] * 10


def test_queued_slow_command_is_dropped_on_disconnect(server: FakeServer) -> None:
    first, second, third = (server.connect() for _ in range(3))
    first.call(b"LOCK.LIST")
    second.call(b"SCAN", b"0")
    third.call(b"LOCK.LIST")
    second.transport.lose_connection()
    server.engine.answer(1)
    assert in_flight(server) == [ListLocks]
    first.transport.lose_connection()
    server.settle()
    assert len(third.take()) == 1


def test_later_commands_wait_for_queued_keepalive(server: FakeServer) -> None:
    first = server.connect()
    ask(server, first, b"LOCK.ACQUIRE", b"a", b"me")
    for number in range(limits.SLOW_STEPS_INFLIGHT_MAX):
        ask(server, first, b"LOCK.ACQUIRE", b"k%d" % number, b"other")
    first.call(b"LOCK.KEEPALIVE", b"other")
    client = server.connect()
    client.send(b"LOCK.KEEPALIVE me\r\nLOCK.RELEASE a me\r\n")
    server.loop.run()
    assert in_flight(server) == [KeepAlive]
    server.settle()
    assert client.take()[0] == 1


def test_keepalive_does_not_wait_for_queued_listings(server: FakeServer) -> None:
    for _ in range(20):
        server.connect().call(b"LOCK.LIST")
    server.connect().call(b"LOCK.KEEPALIVE", b"me")
    assert in_flight(server) == [ListLocks, KeepAlive]


@pytest.mark.parametrize(
    "argv", [(b"SRANDMEMBER", b"k", b"-10000"), (b"SSCAN", b"k", b"0", b"MATCH", b"?" * 1000)]
)
def test_expensive_reads_of_small_collection_are_throttled(
    server: FakeServer, argv: tuple[bytes, ...]
) -> None:
    ask(server, server.connect(), b"SADD", b"k", *(b"%0400d" % number for number in range(100)))
    for _ in range(40):
        server.connect().call(*argv)
    assert len(in_flight(server)) == 16
