"""The reader derives the beliefs that the docs entitle a client to."""

from typing import Any

import pytest
from hiredis import ReplyError

from tests.framework.belief_reader import BeliefReader, Call
from tests.framework.beliefs import Hold, Violation

A = Hold("a", "x", 1)


def granted(token: int, ttl_ms: int = 100, **more: int) -> dict[bytes, Any]:
    fields = {"status": b"granted", "version": token, "ttl_ms": ttl_ms, **more}
    return {name.encode(): value for name, value in fields.items()}


def send(
    reader: BeliefReader, now_ms: int, line: str, reply: Any = None, connection: int = 0
) -> Call:
    """Send a command. Without `reply`, it stays unanswered."""
    call = reader.sent(now_ms, connection, line.encode().split())
    if reply is not None:
        reader.replied(now_ms, call, reply)
    return call


def holder(options: str = "") -> BeliefReader:
    reader = BeliefReader()
    send(reader, 0, f"LOCK.ACQUIRE x a TTL 100 {options}", granted(1))
    return reader


def test_ttl_counts_from_first_copy_of_request() -> None:
    reader, line = BeliefReader(), "LOCK.ACQUIRE x a TTL 100 REQUEST r"
    send(reader, 0, line, ReplyError("INDOUBT"))
    assert not reader.is_settled
    send(reader, 60, line, [b"status", b"granted", b"version", 1, b"ttl_ms", 100])
    assert (reader.beliefs.active(99), reader.beliefs.active(100), reader.is_settled) == (
        [A],
        [],
        True,
    )


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("LOCK.ACQUIRE x b", granted(2)),
        ("LOCK.MACQUIRE 2 y x b META 1 NX 1", granted(2)),
        ("LOCK.ENQUEUE x b SHARED", granted(2)),
        ("SET x b NX PX 100", b"OK"),
    ],
)
def test_second_holder_is_a_violation(line: str, reply: Any) -> None:
    with pytest.raises(Violation, match="mutual exclusion"):
        send(holder(), 1, line, reply)


@pytest.mark.parametrize(
    "line",
    [
        "LOCK.RELEASE x a VERSION 1",
        "DELIFEQ x a",
        "LOCK.CANCEL x a REQUEST r",
        "LOCK.BREAK x",
        "DEL y x",
        "SET x b",
        "FLUSHALL",
        "PEXPIRE x 1",
        "LOCK.RENEW x a TTL 1",
        "LOCK.KEEPALIVE a TTL 1",
    ],
)
def test_command_ends_belief_even_without_reply(line: str) -> None:
    reader = holder("REQUEST r")
    send(reader, 1, line)
    assert reader.beliefs.active(2) == []


@pytest.mark.parametrize(
    "line",
    [
        "LOCK.RELEASE x a VERSION 2",
        "LOCK.RELEASE x b",
        "LOCK.CANCEL x a REQUEST other",
        "LOCK.CANCEL x a",
        "LOCK.BREAK x VERSION 2",
        "DEL y",
        "SET x b NX",
        "PING",
    ],
)
def test_command_excuses_nothing(line: str) -> None:
    reader = holder("REQUEST r")
    send(reader, 1, line)
    assert reader.beliefs.active(2) == [A]


@pytest.mark.parametrize(
    ("line", "extended", "lost"),
    [
        ("LOCK.RENEW x a VERSION 1", {b"version": 1, b"ttl_ms": 100}, ReplyError("NOTHELD")),
        ("LOCK.KEEPALIVE a TTL 100 VERSIONS 1 x 1", [], [b"x"]),
    ],
)
def test_renewal_extends_belief_or_reports_loss(line: str, extended: Any, lost: Any) -> None:
    reader = holder()
    send(reader, 50, line, extended)
    assert (reader.beliefs.active(149), reader.beliefs.active(150)) == ([A], [])
    send(reader, 60, line, lost)
    assert reader.beliefs.active(60) == []


def test_repeated_requests_count_once() -> None:
    reader = holder("REENTRANT")
    for line, reply, count in [
        ("LOCK.ACQUIRE x a REENTRANT REQUEST r", granted(1), 2),
        ("LOCK.RELEASE x a REQUEST s", {}, 1),
    ]:
        send(reader, 1, line, reply)
        send(reader, 1, line, reply)
        assert reader.beliefs.held[A].count == count


def test_acquire_may_keep_token_of_unanswered_request_only() -> None:
    reader = BeliefReader()
    send(reader, 0, "LOCK.ACQUIRE x a REQUEST r")
    send(reader, 0, "LOCK.ACQUIRE y b", granted(2))
    send(reader.copy(), 1, "LOCK.ACQUIRE x a", granted(1))
    send(reader, 1, "LOCK.CANCEL x a REQUEST r", 1)
    with pytest.raises(Violation, match="tokens rise"):
        send(reader, 1, "LOCK.ACQUIRE x a", granted(1))


def test_lost_reply_makes_holds_known_but_not_believed() -> None:
    reader = BeliefReader()
    send(reader, 0, "LOCK.MACQUIRE 2 x y a REQUEST r", {b"status": b"lost", b"version": 1})
    assert (reader.known_holds("a", "x"), reader.beliefs.active(0)) == ([A], [])


def test_only_connection_that_carried_the_grant_excuses_onclose() -> None:
    reader, line = BeliefReader(), "LOCK.ACQUIRE x a ONCLOSE RELEASE REQUEST r"
    send(reader, 0, line, connection=1)
    send(reader, 1, line, granted(1), connection=2)
    reader.closed(2, 1)
    assert reader.beliefs.active(2) == [A]
    reader.closed(3, 2)
    assert reader.beliefs.active(3) == []


@pytest.mark.parametrize(
    ("first", "second", "rule"),
    [
        ("DELAY 50", "", "DELAY"),
        ("LIMIT 1 SLOT", "LIMIT 1 SLOT", "DELAY"),
        ("ATLEAST 150", "", "ATLEAST"),
    ],
)
def test_options_keep_next_holder_out(first: str, second: str, rule: str) -> None:
    with pytest.raises(Violation, match=f"^{rule}"):
        send(holder(first), 149, f"LOCK.ACQUIRE x b {second}", granted(2))
