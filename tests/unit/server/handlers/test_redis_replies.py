"""Replies to unusual calls match Redis 7.2.6 exactly, because clients and their tests compare them."""

from collections.abc import Iterator
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock.operations import Busy, NotHeld
from tests.unit.server.fakes import FakeClient, FakeServer, ask, call


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


def reply_to(server: FakeServer, client: FakeClient, line: str) -> Any:
    """Return the reply to one command, with an error converted to its text."""
    reply = call(server, client, line)
    return str(reply) if isinstance(reply, Exception) else reply


CHANNELS = "ERR unknown subcommand or wrong number of arguments for 'CHANNELS'. Try PUBSUB HELP."
ONLY = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
NOSCRIPT = "NOSCRIPT No matching script. Please use EVAL."


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("SCAN -1", [b"0", []]),
        ("SCAN 18446744073709551615", [b"0", []]),
        ("SCAN 18446744073709551616", "ERR invalid cursor"),
        ("SCAN +0", [b"0", [b"s"]]),
        ("SCAN ", [b"0", [b"s"]]),
        ("SCAN x", "ERR invalid cursor"),
        ("AUTH a b c", "ERR syntax error"),
        ("PUBSUB CHANNELS a b", CHANNELS),
        ("pubsub channels a b", CHANNELS.replace("CHANNELS", "channels")),
        ("PUBSUB CHANNELS", []),
        ("SLOWLOG GET 1 2", CHANNELS.replace("CHANNELS", "GET").replace("PUBSUB", "SLOWLOG")),
        ("ACL CAT a b", CHANNELS.replace("CHANNELS", "CAT").replace("PUBSUB", "ACL")),
        ("PING a b", "ERR wrong number of arguments for 'ping' command"),
        ("COMMAND GETKEYSANDFLAGS SET k v", [[b"k", [b"OW", b"update"]]]),
        ("COMMAND GETKEYSANDFLAGS SET k v get", [[b"k", [b"RW", b"access", b"update"]]]),
        ("CLIENT KILL USER nobody", "ERR No such user 'nobody'"),
        ("CLIENT KILL USER default", 0),
        ("QUIT now", b"OK"),
        ("CONFIG SET a b c", "ERR syntax error"),
        ("CONFIG GET ", []),
        ("SHUTDOWN ABORT NOW", "ERR syntax error"),
        ("EVALSHA x x", NOSCRIPT),
        (f"EVALSHA {'0' * 40} x", "ERR value is not an integer or out of range"),
        ("FUNCTION LIST WITHCODE WITHCODE", "ERR Unknown argument WITHCODE"),
        ("RESTORE s 0 x", "BUSYKEY Target key name already exists."),
        ("RESTORE s x x", "BUSYKEY Target key name already exists."),
        ("RESTORE s 0 x REPLACE", "ERR DUMP payload version or checksum are wrong"),
        ("RESTORE s 0 x FOO", "ERR syntax error"),
        ("RESTORE s 0", "ERR wrong number of arguments for 'restore' command"),
        ("RESTORE other 0 x", "ERR DUMP payload version or checksum are wrong"),
        ("RESTORE other x x", "ERR value is not an integer or out of range"),
    ],
)
def test_unusual_call_gets_redis_reply(server: FakeServer, line: str, reply: object) -> None:
    client = server.connect()
    assert reply_to(server, client, "SET s 1") == b"OK"
    assert reply_to(server, client, line) == reply


def test_restore_with_invalid_payload_is_not_proposed(server: FakeServer) -> None:
    """It is sent as a read, because the error depends on whether the key exists."""
    client = server.connect()
    client.call(b"RESTORE", b"s", b"0", b"x")
    [(_, _, is_operation)] = server.engine.waiting
    assert not is_operation
    server.engine.deliver([Busy("the bound")])
    assert str(client.take()[0]).startswith("BUSY the bound")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("GET a", f"ERR Can't execute 'get': {ONLY}"),
        ("EXPIRE a x", f"ERR Can't execute 'expire': {ONLY}"),
        ("EXPIRE a", "ERR wrong number of arguments for 'expire' command"),
        ("NOSUCH", "ERR unknown command 'NOSUCH', with args beginning with: "),
        (
            "EXEC",
            f"EXECABORT Transaction discarded because of: Can't execute 'exec': {ONLY}",
        ),
    ],
)
def test_subscriber_mode_error_precedence_matches_redis(
    server: FakeServer, line: str, error: str
) -> None:
    client = server.connect()
    client.call(b"SUBSCRIBE", b"a")
    client.take()
    assert reply_to(server, client, line) == error


def test_write_pause_does_not_delay_arity_error(server: FakeServer) -> None:
    client = server.connect()
    assert reply_to(server, client, "CLIENT PAUSE 4000 WRITE") == b"OK"
    error = "ERR wrong number of arguments for 'set' command"
    assert reply_to(server, client, "SET a") == error
    client.call(b"SET", b"a", b"1")
    server.settle()
    assert client.take() == []


def test_pause_does_not_delay_noauth_error() -> None:
    server = FakeServer(requirepass="secret")
    client, stranger = server.connect(), server.connect()
    assert reply_to(server, client, "AUTH secret") == b"OK"
    assert reply_to(server, client, "CLIENT PAUSE 4000 ALL") == b"OK"
    assert reply_to(server, stranger, "GET a") == "NOAUTH Authentication required."
    stranger.call(b"AUTH", b"secret")
    server.settle()
    assert stranger.take() == []


def test_denied_connection_counts_as_rejected_not_as_error() -> None:
    server = FakeServer()
    assert str(server.connect(("10.0.0.1", 1)).take()[0]).startswith("DENIED")
    server.connect(None)
    assert (server.clients.connections_rejected, server.clients.errors.total) == (1, 0)


def test_errorstats_counts_errors_by_code(server: FakeServer) -> None:
    client, other = server.connect(), server.connect()
    for line in (
        *("NOSUCH", "SET a", "GET a", "LOCK.RELEASE a me", "EVALSHA x 0"),
        *("MULTI", "INCR s x", "EXEC"),
        *(
            "SET s x",
            "MULTI",
            "INCR s",
            "SET a",
            "EXEC",
            "MULTI",
            "INCR s",
            "CONFIG SET a b",
            "EXEC",
        ),
    ):
        reply_to(server, client, line)
    ask(server, client, b"EVAL", b"return redis.error_reply('MY:OWN code')", b"0")
    text = reply_to(server, other, "INFO errorstats").decode()
    assert text.startswith("# Errorstats\r\nerrorstat_ERR:count=")
    assert "errorstat_EXECABORT:count=" in text
    assert "errorstat_MY_OWN:count=1\r\n" in text
    assert "errorstat_NOSCRIPT:count=1\r\n" in text
    assert "errorstat_NOTHELD:count=1\r\n" in text
    total = sum(int(line.partition("count=")[2]) for line in text.split("\r\n")[1:-1])
    assert f"total_error_replies:{total}\r\n" in reply_to(server, other, "INFO stats").decode()
    assert reply_to(server, other, "CONFIG RESETSTAT") == b"OK"
    assert reply_to(server, other, "INFO errorstats") == b"# Errorstats\r\n"
    assert "total_error_replies:0\r\n" in reply_to(server, other, "INFO stats").decode()


def test_errorstats_tracks_limited_number_of_codes(server: FakeServer) -> None:
    """The server's own codes are always tracked, however many codes scripts invent."""
    errors = server.clients.errors
    for number in range(200):
        errors.record(b"-CODE%d text\r\n" % number)
    errors.record(b"-" + b"x" * 40 + b" text\r\n")
    errors.record(b"-WRONGTYPE text\r\n")
    assert (errors.total, len(errors.by_code)) == (202, 131)
    assert [errors.by_code[code] for code in ("OTHERS", "ERR", "WRONGTYPE")] == [72, 1, 1]


def test_errorstats_counts_state_machine_errors(server: FakeServer) -> None:
    client = server.connect()
    client.call(b"LOCK.RELEASE", b"a", b"me")
    [(_, operation, _)] = server.engine.waiting
    server.engine.deliver([NotHeld(operation.name)])
    assert server.clients.errors.by_code == {"NOTHELD": 1}
