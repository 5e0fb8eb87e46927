"""The server logs unsupported commands and scripts, without their arguments."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock import limits
from resplock.server.reporting import throttled_warnings
from resplock.server.reporting.unsupported_log import UnsupportedLog
from tests.unit.server.fakes import FakeServer, ask

Lines = list[Any]


@pytest.fixture
def log() -> Iterator[Lines]:
    with capture_logs() as lines:
        yield lines


def unsupported(log: Lines) -> Lines:
    return [line for line in log if line["event"].startswith("unsupported ")]


def send(server: FakeServer, *argv: str) -> Any:
    [reply] = ask(server, server.connect(), *[word.encode() for word in argv])
    return reply


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("xadd jobs * token secret", "XADD"),
        ("JSON.SET jobs $ secret", "JSON.SET"),
        ("script kill secret", "SCRIPT KILL"),
        ("CLIENT TRACKING ON PREFIX secret", "CLIENT TRACKING"),
    ],
)
def test_unsupported_command_is_logged_without_arguments(
    log: Lines, server: FakeServer, line: str, command: str
) -> None:
    send(server, *line.split())
    assert unsupported(log) == [
        {"event": "unsupported command", "log_level": "warning", "count": 1, "command": command}
    ]


@pytest.mark.parametrize("command", [("SCRIPT", "LOAD", "{}"), ("EVAL", "{}", "0")])
@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("return math.random(10)", "user_script:1: math.random is not supported"),
        ("return 1 'secret'", "user_script:1: '<eof>' expected"),
    ],
)
def test_compile_error_is_logged_without_source(
    log: Lines, server: FakeServer, command: tuple[str, ...], source: str, error: str
) -> None:
    send(server, *[word.format(source) for word in command])
    [line] = unsupported(log)
    assert (line["event"], line["error"]) == ("unsupported script", error)


def test_rejected_function_library_is_logged(log: Lines, server: FakeServer) -> None:
    send(server, "FUNCTION", "LOAD", "#!lua name=x\nreturn string.dump(10)")
    [line] = unsupported(log)
    assert "string.dump is not supported" in line["error"]


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("return redis.call('KEYS', '*')", "This Redis command is not allowed from script"),
        ("return redis.call('NOSUCH')", "Unknown Redis command called from script"),
        ("return redis.call('XLEN', 'k')", "resplock has no streams: no XLEN"),
        ("local m = math return m.random()", "attempt to call field 'random' (a nil value)"),
        ("while true do end", "the script takes more than 20000 steps"),
    ],
)
def test_runtime_rejection_is_logged_with_sha(
    log: Lines, server: FakeServer, source: str, error: str
) -> None:
    send(server, "EVAL", source, "0")
    [line] = unsupported(log)
    assert (line["error"], line["script"]) == (error, hashlib.sha1(source.encode()).hexdigest())


def test_rejection_in_transaction_is_logged(log: Lines, server: FakeServer) -> None:
    client = server.connect()
    for argv in ([b"MULTI"], [b"EVAL", b"return redis.call('KEYS', '*')", b"0"], [b"EXEC"]):
        ask(server, client, *argv)
    assert len(unsupported(log)) == 1


@pytest.mark.parametrize(
    "argv",
    [
        ("EVAL", "error('secret')", "0"),
        ("EVAL", "return redis.error_reply('ERR secret')", "0"),
        ("EVALSHA", "0" * 40, "0"),
        ("EXPIRE", "key", "soon"),
        ("s3cr3t!",),
        ("CLIENT", "MAINT_NOTIFICATIONS", "ON"),
    ],
)
def test_other_errors_are_not_logged(log: Lines, server: FakeServer, argv: tuple[str, ...]) -> None:
    assert isinstance(send(server, *argv), Exception)
    assert unsupported(log) == []


def test_repeated_rejections_are_logged_once_with_count(
    log: Lines, monkeypatch: pytest.MonkeyPatch
) -> None:
    rejections = UnsupportedLog()
    monkeypatch.setattr(throttled_warnings, "now_ms", lambda: 0)
    for _ in range(5):
        rejections.record(b"-ERR unknown command 'XADD', with args beginning with: \r\n")
    monkeypatch.setattr(throttled_warnings, "now_ms", lambda: limits.WARNING_INTERVAL_MS)
    rejections.sweep()
    assert [line["count"] for line in log] == [1, 4]


def test_flood_of_distinct_names_logs_bounded_lines(log: Lines) -> None:
    rejections = UnsupportedLog()
    for number in range(4 * limits.PEER_WARNINGS_MAX):
        name = str(number).encode().translate(bytes.maketrans(b"0123456789", b"ABCDEFGHIJ"))
        rejections.record(b"-ERR unknown command 'X%b', with args beginning with: \r\n" % name)
    assert len(log) == limits.PEER_WARNINGS_MAX + 1
