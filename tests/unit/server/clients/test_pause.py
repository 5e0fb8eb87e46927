"""CLIENT PAUSE: the commands that it delays, and what ends it."""

import pytest

from resplock.server.clients import pause
from tests.unit.server.fakes import FakeClient, FakeServer, array

SET = array(b"SET", b"k", b"v")


def ask(server: FakeServer, client: FakeClient, *words: bytes) -> list[object]:
    """Send a command, and return the replies that are available."""
    client.call(*words)
    return settle(server, client)


def settle(server: FakeServer, client: FakeClient) -> list[object]:
    for _ in range(4):  # a pipelined command starts only after the previous one completes
        server.loop.run()
        server.engine.answer()
    return client.take()


def test_write_pause_delays_writes_but_not_reads(server: FakeServer) -> None:
    operator, before = server.connect(), server.connect()
    assert ask(server, operator, b"CLIENT", b"PAUSE", b"60000", b"WRITE") == [b"OK"]
    after = server.connect()
    for client in (before, after):
        assert ask(server, client, b"GET", b"k") == [None]
        client.send(SET * 2 + array(b"GET", b"k"))
        assert settle(server, client) == []
    assert ask(server, operator, b"CLIENT", b"UNPAUSE") == [b"OK"]
    for client in (before, after):
        assert settle(server, client) == [b"OK", b"OK", b"v"]


def test_full_pause_delays_all_commands_except_unpause(server: FakeServer) -> None:
    operator, client = server.connect(), server.connect()
    ask(server, operator, b"CLIENT", b"PAUSE", b"60000")
    assert ask(server, client, b"PING") == []
    assert ask(server, operator, b"PING") == []
    assert ask(server, server.connect(), b"CLIENT", b"UNPAUSE") == [b"OK"]
    assert settle(server, client) == settle(server, operator) == [b"PONG"]
    assert ask(server, client, b"SET", b"k", b"v") == [b"OK"]


def test_longer_of_two_pauses_determines_timeout(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pause, "now_ms", lambda: 1_000)
    client = server.connect()
    ask(server, client, b"CLIENT", b"PAUSE", b"60000", b"WRITE")
    ask(server, client, b"CLIENT", b"PAUSE", b"1", b"WRITE")
    client.send(SET)
    assert settle(server, client) == []
    timers = [timer for timer in server.loop.timers if not timer.cancelled]
    [unpause] = [timer for timer in timers if timer.callback == server.clients.pause.end]
    assert unpause.delay_s == 60
    unpause.callback()
    assert settle(server, client) == [b"OK"]


def test_paused_command_is_dropped_on_disconnect(server: FakeServer) -> None:
    operator, client = server.connect(), server.connect()
    ask(server, operator, b"CLIENT", b"PAUSE", b"60000", b"WRITE")
    client.send(SET)
    client.transport.lose_connection()
    ask(server, operator, b"CLIENT", b"UNPAUSE")
    assert not server.engine.waiting
    assert ask(server, operator, b"GET", b"k") == [None]
