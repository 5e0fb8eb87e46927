"""One connection's queue and parser, in virtual time."""

import threading
from typing import Any

import pytest
import redis

from resplock.client.protocol.effects import Priority, Send, SharedWait
from resplock.client.runtime import resp
from resplock.client.runtime.calls import Call
from resplock.client.runtime.nodes import Endpoint, Node
from resplock.client.runtime.pipeline import WINDOW, Pipeline, Request

WAIT = SharedWait(("k",), b"o", "r", lambda _: Send(("AGAIN",), 100.0), 1e9)
PUSH = b">4\r\n+wait\r\n+o\r\n+r\r\n"


class Harness(Pipeline):
    def __init__(self) -> None:
        super().__init__(Node([Endpoint(redis.ConnectionPool())]), 0.0, 2.0)
        self.connection = redis.Connection()
        self.replies: list[tuple[bytes, Any]] = []

    def add(self, data: bytes, priority: Priority = Priority.OTHER) -> Request:
        request = Request(data, 0.0, lambda _, reply: self.replies.append((data, reply)))
        self.submit(request, priority)
        return request

    def add_wait(self) -> None:
        request = self.add(b"w")
        request.wait, request.repeat_at = WAIT, 100.0
        self.poll(0.0)
        self.feed(b"+WAITING\r\n", 0.0)


@pytest.fixture(params=["default", "without-hiredis"])
def pipeline(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Harness:
    if request.param != "default":
        monkeypatch.setattr(resp, "hiredis", None)
    return Harness()


def test_withdrawn_request_is_unwritten_or_keeps_its_place(pipeline: Harness) -> None:
    first, second, _ = (pipeline.add(each) for each in (b"a", b"b", b"c"))
    assert first.withdraw()
    assert pipeline.poll(0.0) == b"bc"
    assert not second.withdraw()
    pipeline.feed(b":1\r\n:2\r\n", 0.0)
    assert pipeline.replies == [(b"b", 1), (b"c", 2)]


def test_request_with_several_commands_gets_all_replies_together(pipeline: Harness) -> None:
    call = Call(threading.Event())
    request = Request(b"ab", 0.0, call.on_reply, count=2)
    pipeline.submit(request, Priority.RENEWAL)
    pipeline.add(b"c")
    assert pipeline.poll(0.0) == b"abc"
    pipeline.feed(b":1\r\n", 0.0)
    assert not call.has_reply(request)
    pipeline.feed(b"-CLUSTERDOWN no leader\r\n:3\r\n", 0.0)
    [(_, (first, second))] = call.replies
    assert (first, pipeline.replies) == (1, [(b"c", 3)])
    assert isinstance(second, redis.ResponseError)
    assert call.has_reply(request)
    assert not call.has_reply(), "a later copy must not fail with this one's node"


def test_holders_overtake_full_window(pipeline: Harness) -> None:
    for _ in range(WINDOW + 5):
        pipeline.add(b"a")
    assert len(pipeline.poll(0.0)) == WINDOW
    pipeline.add(b"release ", Priority.HOLDER)
    pipeline.add(b"renew", Priority.RENEWAL)
    assert pipeline.poll(0.0) == b"renew"
    pipeline.feed(b":1\r\n" * 3, 0.0)
    assert pipeline.poll(0.0) == b"release a"


def test_unanswered_heartbeat_ends_connection_after_last_read(pipeline: Harness) -> None:
    pipeline.add_wait()
    assert b"HELLO" in pipeline.poll(pipeline.poll_at)
    pipeline.poll(50.0)
    assert pipeline.error is None, "this process may have stalled"
    pipeline.poll(pipeline.poll_at)
    assert isinstance(pipeline.error, redis.TimeoutError)


def test_repeated_wait_reports_only_its_final_reply(pipeline: Harness) -> None:
    pipeline.add_wait()
    assert b"AGAIN" in pipeline.poll(100.0)
    pipeline.feed(
        b"+WAITING\r\n" + PUSH + b"-INDOUBT superseded\r\n" + (PUSH + b":7\r\n") * 2, 100.0
    )
    assert pipeline.replies == [(b"w", 7)]


@pytest.mark.parametrize("data", [b":1\r\n:2\r\n", b"HTTP/1.1 400\r\n", b":x\r\n"])
def test_surplus_or_invalid_reply_raises(pipeline: Harness, data: bytes) -> None:
    pipeline.add(b"a")
    pipeline.poll(0.0)
    with pytest.raises(redis.RedisError):
        pipeline.feed(data, 0.0)


def test_reply_can_be_split_at_any_byte(pipeline: Harness) -> None:
    data = b"%2\r\n$2\r\n\r\n\r\n*6\r\n:-1\r\n,0.5\r\n#t\r\n_\r\n$-1\r\n$0\r\n\r\n+a\r\n=5\r\ntxt:b\r\n"
    for split in range(len(data)):
        pipeline.add(b"a")
        pipeline.poll(0.0)
        pipeline.feed(data[:split], 0.0)
        pipeline.feed(data[split:], 0.0)
    assert pipeline.replies == [
        (b"a", {b"\r\n": [-1, 0.5, True, None, None, b""], b"a": b"b"})
    ] * len(data)


def test_slow_handshake_does_not_delay_later_timeouts(pipeline: Harness) -> None:
    pipeline.round_trip_s = 8.0
    pipeline.add_wait()
    pipeline.poll(2.0)
    assert pipeline.poll_at == 4.0
