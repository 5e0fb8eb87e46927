"""MONITOR: the commands that monitors see."""

import re

import pytest

from resplock.server.clients import connection as connection_module
from tests.unit.server.fakes import FakeClient, FakeServer, array

SET = array(b"SET", b"k", b"v", b"PX", b"5000")


@pytest.fixture
def monitor(server: FakeServer) -> FakeClient:
    client = server.connect()
    client.call(b"MONITOR")
    server.loop.run()
    assert client.take() == [b"OK"]
    return client


def monitor_lines(server: FakeServer, monitor: FakeClient) -> list[str]:
    """Return the lines since the last call, without their timestamps."""
    server.loop.run()
    lines = [line.decode() for line in monitor.take()]
    assert all(re.match(r"\d{10}\.\d{6} \[\d+ \S+:\d+\] \"", line) for line in lines), lines
    return [line.partition(" ")[2] for line in lines]


def test_monitor_shows_commands_with_arguments(server: FakeServer, monitor: FakeClient) -> None:
    other = server.connect(peer=("127.0.0.1", 1234))
    other.send(SET * 3, array(b"get", b'a"\\\n\xff'), b"PING\r\nSELECT 3\r\nPING\r\n")
    server.settle()
    set_ = '[0 127.0.0.1:1234] "SET" "k" "v" "PX" "5000"'
    assert monitor_lines(server, monitor) == [
        *(set_, set_, set_),
        r'[0 127.0.0.1:1234] "get" "a\"\\\n\xff"',
        '[0 127.0.0.1:1234] "PING"',
        '[0 127.0.0.1:1234] "SELECT" "3"',
        '[3 127.0.0.1:1234] "PING"',
    ]


def test_monitor_shows_command_only_when_it_runs(server: FakeServer, monitor: FakeClient) -> None:
    other = server.connect()
    other.send(SET + b"PING\r\n" + SET)
    assert len(monitor_lines(server, monitor)) == 1
    server.engine.answer()
    words = [line.split()[2] for line in monitor_lines(server, monitor)]
    assert words == ['"PING"', '"SET"']


def test_monitor_redacts_passwords_and_omits_admin_commands(monitor: FakeClient) -> None:
    guarded = FakeServer(requirepass="secret")
    first = guarded.connect()
    first.call(b"AUTH", b"secret")
    first.call(b"MONITOR")
    guarded.loop.run()
    first.take()
    other = guarded.connect()
    other.call(b"GET", b"k")  # rejected with NOAUTH
    other.call(b"AUTH", b"default", b"secret")
    other.call(b"HELLO", b"3", b"auth", b"default", b"secret", b"SETNAME", b"me")
    other.call(b"CONFIG", b"GET", b"port")
    guarded.loop.run()
    other.call(b"NOTHING")
    other.call(b"ECHO")
    other.call(b"PING")
    lines = [line.partition("] ")[2] for line in monitor_lines(guarded, first)]
    assert lines == [
        '"AUTH" "(redacted)" "(redacted)"',
        '"HELLO" "3" "auth" "(redacted)" "(redacted)" "SETNAME" "me"',
        '"PING"',
    ]


def test_monitor_sees_its_own_commands_until_reset(server: FakeServer, monitor: FakeClient) -> None:
    monitor.call(b"PING")
    server.loop.run()
    pong, line = monitor.take()
    assert (pong, line.split(b"] ")[1]) == (b"PONG", b'"PING"')
    monitor.call(b"RESET")
    server.loop.run()
    assert monitor.take() == [b"RESET"]
    server.connect().call(b"PING")
    assert monitor_lines(server, monitor) == []


def test_fast_path_resumes_after_last_monitor(server: FakeServer, monitor: FakeClient) -> None:
    other = server.connect()
    assert other.connection.is_monitored
    monitor.transport.lose_connection()
    assert not other.connection.is_monitored
    assert not server.connect().connection.is_monitored


def test_monitor_that_does_not_read_is_closed(
    server: FakeServer, monitor: FakeClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection_module, "PUBSUB_BUFFER_BYTES_MAX", 2_000)
    monitor.transport.stalled = True
    other = server.connect()
    for _ in range(3):
        other.call(b"PING", b"x" * 1_000)
        server.loop.run()
    assert not monitor.open
    assert other.open


def test_client_list_flags_monitor(server: FakeServer, monitor: FakeClient) -> None:
    other = server.connect()
    other.call(b"CLIENT", b"LIST")
    server.loop.run()
    [lines] = other.take()
    assert [b"flags=O " in line for line in lines.splitlines()] == [True, False]
