"""Input that is not a valid command: huge lengths, nesting, other protocols and endless lines."""

import random

import pytest

from tests.integration.attacks.server import Server, array

TLS_HELLO = bytes.fromhex("16030100c8010000c40303") + bytes(range(200))
MILLION = 1_000_000

MALFORMED = {
    "push of 100 million": b">100000000\r\n",
    "array of 100 million": b"*100000000\r\n",
    "array of 1000 million": b"*1000000000\r\n",
    "array of 2^31": b"*2147483648\r\n",
    "array of 2^63-1": b"*9223372036854775807\r\n",
    "array of 2^63": b"*9223372036854775808\r\n",
    "array just above the bound": b"*1025\r\n",
    "array above Redis's bound": b"*1048577\r\n",
    "bulk of 2^63-1": b"*1\r\n$9223372036854775807\r\n",
    "bulk of 512 MB": b"*1\r\n$536870912\r\n",
    "bulk above Redis's bound": b"*1\r\n$536870913\r\n",
    "bulk just above the bound": b"*1\r\n$65537\r\n",
    "negative bulk": b"*1\r\n$-1\r\n",
    "bare bulk": b"$9223372036854775807\r\n" + b"x" * MILLION,
    "nested arrays": b"*1\r\n" * MILLION,
    "nested large arrays": b"*1024\r\n*1024\r\n" * 8,
    "a map with an array for a key": b"%1\r\n*1\r\n$1\r\na\r\n:1\r\n",
    "a boolean": b"*1\r\n#f\r\n",
    "a set": b"~100000000\r\n" + b"\n" * 100,
    "an attribute": b"|100000000\r\n",
    "a count without an end": b"*" + b"1" * 8 * MILLION,
    "a length without an end": b"*1\r\n$" + b"1" * 8 * MILLION,
    "a line without an end": b"x" * 8 * MILLION,
    "a line of NULs": b"\0" * 8 * MILLION,
    "a bulk that CRLF does not end": b"*1\r\n$4\r\nPINGXX*1\r\n$4\r\nPING\r\n",
    "a command of 64 MB": b"*1024\r\n" + b"$65536\r\n%b\r\n" % (b"x" * 65_536) * 1_024,
    "HTTP GET": b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
    "HTTP POST": b"POST /x HTTP/1.1\r\nContent-Length: 20\r\n\r\nLOCK.BREAK bystander\r\n",
    "a Host header": b"PING\r\nHost: localhost\r\nLOCK.BREAK bystander\r\n",
    "HTTP/2": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "a TLS hello": TLS_HELLO,
    "unbalanced quotes": b'ECHO "a\r\n',
    "noise": random.Random(1).randbytes(MILLION),
}


UNFINISHED = (b"*1025\r\n", b"*1\r\n$536870912\r\n", b"*1\r\n$65537\r\n")
"""The beginnings of commands that are skipped. They end nowhere, and are not answered."""


@pytest.mark.parametrize("bomb", MALFORMED.values(), ids=MALFORMED)
def test_malformed_input_is_rejected_within_memory_bound(server: Server, bomb: bytes) -> None:
    with server.watched():
        with server.connect() as link:
            taken = link.push(bomb)
            link.shut()
            replies = link.drain()
        assert replies or bomb in UNFINISHED
        assert all(line.startswith((b"-ERR ", b"+PONG")) for line in replies.splitlines())
        assert replies.count(b"Protocol error") <= 1
        assert taken <= max(len(bomb), 4 * MILLION)


@pytest.mark.parametrize("bomb", MALFORMED.values(), ids=MALFORMED)
def test_malformed_input_before_auth_uses_little_memory(guarded: Server, bomb: bytes) -> None:
    with guarded.watched(grows_mb_max=8), guarded.connect() as link:
        link.push(bomb)
        link.shut()
        link.drain()


@pytest.mark.parametrize(
    "nothing",
    [b"*0\r\n", b"*-1\r\n", b"\r\n", b"\n", b" \t\r\n", b"*0\r\n\r\n*-1\r\n \r\n", b"*-5\r\n\n"],
)
@pytest.mark.parametrize("which", ["server", "guarded"])
def test_flood_of_empty_requests_is_ignored(
    request: pytest.FixtureRequest, which: str, nothing: bytes
) -> None:
    """Valkey 9.0 crashed on a request behind an empty one, before AUTH (CVE-2026-27623)."""
    attacked: Server = request.getfixturevalue(which)
    with attacked.watched(grows_mb_max=8), attacked.connect() as link:
        link.push(nothing * (2 * MILLION // len(nothing)))
        link.send(array(b"PING") + nothing + array(b"QUIT"))
        replies = link.drain()
    assert replies == (b"+PONG\r\n" if which == "server" else NOAUTH) + b"+OK\r\n"


NOAUTH = b"-NOAUTH Authentication required.\r\n"


def test_large_commands_within_limits_are_served(server: Server) -> None:
    with server.watched(), server.connect() as link:
        assert link.call(b"ECHO", b"x" * 65_536) == b"x" * 65_536
        assert link.call(b"INFO", *[b"x" * 1_000] * 1_023) == b""
        pairs = [b"f%d" % number for number in range(33)]
        assert "META" in str(link.call(b"LOCK.ACQUIRE", b"a", b"me", b"META", b"33", *pairs * 2))


TOO_LARGE = {
    "many arguments in one line": b"INFO " + b"x " * 30_000 + b"\r\n",
    "many arguments": array(b"DEL", *[b"a"] * 1_000_000),
    "long arguments": array(b"MGET", *[b"x" * 2 * MILLION] * 9),
    "an argument of 32 MB": b"*1\r\n$33554432\r\n%b\r\n" % bytes(32 << 20),
}


@pytest.mark.parametrize("command", TOO_LARGE.values(), ids=TOO_LARGE)
def test_oversized_command_fails_but_pipeline_continues(server: Server, command: bytes) -> None:
    with server.watched(), server.connect() as link:
        link.send(array(b"LOCK.ACQUIRE", b"a", b"me"))
        link.send(command)
        link.send(array(b"PING"))
        assert link.read()[1] == b"granted"
        assert ": at most " in str(link.read())
        assert link.read() == b"PONG"


def test_replies_before_protocol_error_are_delivered(server: Server) -> None:
    """Closing with unread input would reset the connection, which can discard them."""
    with server.watched(), server.connect() as link:
        link.send(array(b"SET", b"last", b"token", b"NX") + b"*x\r\n" + b"x" * 8 * MILLION)
        assert link.read() == b"OK"
        assert "Protocol error" in str(link.read())
        assert link.drain() == b""
