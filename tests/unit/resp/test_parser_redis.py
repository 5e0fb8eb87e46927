"""The request parser and a real Redis give the same commands and errors for the same bytes.

`test_parser_rejects_malformed_input_that_redis_tolerates` shows the deliberate differences.
"""

import re
from collections.abc import Iterator

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock.resp.oversized import Oversized
from resplock.resp.parser import Parser
from tests.framework.redis_process import RedisProcess
from tests.framework.replies import parse_replies
from tests.unit.resp.parsing import Commands, parse
from tests.unit.server.fakes import array

ARGV = b"return ARGV"
"""A script that returns the arguments that Redis parsed."""


class Redis:
    """A redis-server with parsed replies."""

    def __init__(self) -> None:
        self.process = RedisProcess()

    def answer(self, data: bytes) -> list[object]:
        """Send the bytes, close the sending side, and return all replies."""
        replies, whole = parse_replies(self.process.exchange(data))
        assert whole
        return replies


@pytest.fixture(scope="module")
def redis() -> Iterator[Redis]:
    server = Redis()
    yield server
    server.process.stop()


def framing(replies: list[object]) -> tuple[list[object], str | None]:
    """Split the replies from the protocol error, which can only come last."""
    if replies and isinstance(replies[-1], hiredis.ReplyError):
        text = str(replies[-1])
        if text.startswith("ERR Protocol error: "):
            return replies[:-1], text.removeprefix("ERR ")
    return replies, None


def check_reply(command: list[bytes], reply: object) -> None:
    """Assert that the reply fits the command."""
    name = command[0].upper()
    if name == b"PING" and len(command) <= 2:
        assert reply == (command[1] if len(command) == 2 else b"PONG")
    elif name == b"ECHO" and len(command) == 2:
        assert reply == command[1]
    elif name == b"EVAL" and command[1:3] == [ARGV, b"0"]:
        assert reply == command[3:]
    elif name != b"EVAL":  # a mutated script may reply anything
        assert isinstance(reply, hiredis.ReplyError)


def assert_matches_redis(redis: Redis, data: bytes) -> None:
    """Compare commands and errors. Redis may parse more only where our parser is stricter."""
    parser = Parser()
    commands, error = parse([data], parser)
    replies, their_error = framing(redis.answer(data))
    assert len(replies) >= len(commands)
    for command, reply in zip(commands, replies, strict=False):
        check_reply(command, reply)
    if error is None:
        # Redis ends a header at CR and any other byte, while our parser waits for more input.
        waiting = data[len(data) - parser.buffered :]
        if not re.match(rb"(?s)\*.*\r[^\n]", waiting):
            assert len(replies) == len(commands)
            assert their_error is None
    elif not stricter(data, error):
        assert len(replies) == len(commands)
        assert their_error == error


def stricter(data: bytes, error: str) -> bool:
    """Return whether Redis may omit, delay or reword this error."""
    if "CRLF" in error or "NUL" in error or "HTTP" in error or "TLS" in error or "too big" in error:
        return True
    if "expected '$'" in error:
        # Redis checks this byte only after a CR arrives, and prints CR and LF as spaces.
        begun = data[data.rfind(b"*") :].partition(b"\r\n")[2]
        return "\\x" in error or b"\r" not in begun or b"\0" in begun
    # Redis ends a header at CR and any other byte, and stops scanning at a NUL byte.
    return re.search(rb"\r[^\n]|\0", data) is not None or re.search(rb"\d{4}", data) is not None


# --- arrays --------------------------------------------------------------------------------------

arguments = st.one_of(
    st.binary(max_size=8), st.sampled_from([b"", b"\r\n", b"$4\r\nPING\r\n", b"x" * 2000])
)
requests = st.one_of(
    st.just(array(b"PING")),
    st.just(b"PING\r\n"),
    st.just(b"ECHO 'a b'\n"),
    st.sampled_from([b"\r\n", b" \n", b"*0\r\n", b"*-1\r\n", b"*-70\r\n"]),
    arguments.map(lambda argument: array(b"ECHO", argument)),
    st.lists(arguments, max_size=5).map(lambda argv: array(b"EVAL", ARGV, b"0", *argv)),
)
FRAGMENTS = [
    *(b"*1\r\n", b"*2\r\n", b"*0\r\n", b"*-1\r\n", b"*-0\r\n", b"*01\r\n", b"*+1\r\n", b"*\r\n"),
    *(b"$4\r\n", b"$0\r\n", b"$1\r\n", b"$-1\r\n", b"$04\r\n", b"$+4\r\n", b"$\r\n", b"$4 \r\n"),
    *(b"\r\n", b"\r\n", b"\r", b"\n", b" ", b"'", b'"', b"\\", b"PING", b"PING\r\n", b"ECHO a\r\n"),
    *(b":1\r\n", b"+OK\r\n", b">3\r\n", b"%1\r\n", b"#f\r\n", b"=8\r\ntxt:PING\r\n", b"_\r\n"),
    *(b"*1\r\n$4\r\nPING\r\n", b"*2\r\n$4\r\nECHO\r\n$1\r\na\r\n"),
]


@st.composite
def mutated(draw: st.DrawFn) -> bytes:
    data = b"".join(draw(st.lists(requests, min_size=1, max_size=6)))
    for _ in range(draw(st.integers(0, 2))):
        begin = draw(st.integers(0, len(data)))
        end = min(len(data), begin + draw(st.integers(0, 3)))
        data = data[:begin] + draw(st.sampled_from([b"", *FRAGMENTS])) + data[end:]
    return data


@given(st.lists(requests, max_size=20).map(b"".join))
def test_valid_streams_parse_as_in_redis(redis: Redis, data: bytes) -> None:
    assert parse([data])[1] is None
    assert_matches_redis(redis, data)


@given(st.one_of(mutated(), st.lists(st.sampled_from(FRAGMENTS), max_size=12).map(b"".join)))
def test_mutated_streams_parse_as_in_redis(redis: Redis, data: bytes) -> None:
    assert_matches_redis(redis, data)


@pytest.mark.parametrize("count", [b"", b"-", b"+1", b"01", b"-0", b"1 ", b"0", b"-1", b"-5", b"x"])
def test_unusual_length_headers_parse_as_in_redis(redis: Redis, count: bytes) -> None:
    assert_matches_redis(redis, b"*%b\r\n" % count + array(b"PING"))
    assert_matches_redis(redis, b"*1\r\n$%b\r\n\r\n" % count + array(b"PING"))


@pytest.mark.parametrize(
    "number", [2**31, 2**32 + 1, 2**63 - 1, 2**63, 2**64, -(2**63), -(2**63) - 1]
)
def test_overflowing_lengths_parse_as_in_redis(redis: Redis, number: int) -> None:
    for data in (b"*%d\r\n" % number, b"*1\r\n$%d\r\n" % number):
        ours, theirs = parse([data + array(b"PING")]), framing(redis.answer(data + array(b"PING")))
        assert ours[1] == theirs[1]
        assert len(ours[0]) == len(theirs[0])


# --- inline commands -----------------------------------------------------------------------------

INLINE_FRAGMENTS = [
    *(b" ", b" ", b"\t", b"\r", b"\x0b", b"\x0c", b"a", b"bc", b"n", b"x", b"*", b"\xff"),
    *(b"'", b"'", b'"', b'"', b"\\", b"\\'", b'\\"', b"\\n", b"\\x4", b"\\x41", b"\\xfg", b"\\\\"),
]
inline_text = st.lists(st.sampled_from(INLINE_FRAGMENTS), max_size=12).map(b"".join)


@given(inline_text, st.sampled_from([b"\n", b"\r\n"]))
def test_inline_quotes_and_escapes_parse_as_in_redis(redis: Redis, text: bytes, end: bytes) -> None:
    data = b"EVAL '%b' 0 %b%b" % (ARGV, text, end) + array(b"PING")
    commands, error = parse([data])
    replies, their_error = framing(redis.answer(data))
    assert error == their_error
    assert len(commands) == len(replies)
    for command, reply in zip(commands, replies, strict=True):
        check_reply(command, reply)


@pytest.mark.parametrize("text", [b"a\x0bb", b"a\x0c", b"\x0ca", b"a\r", b"\\n", b"''", b"a\r\r"])
def test_inline_whitespace_parses_as_in_redis(redis: Redis, text: bytes) -> None:
    assert_matches_redis(redis, b"ECHO %b\r\n" % text + array(b"PING"))


# --- the differences -----------------------------------------------------------------------------

type Outcome = tuple[Commands, str | None]


@pytest.mark.parametrize(
    ("data", "theirs", "ours"),
    [
        (b"*1\r\n$4\r\nPINGXX", [b"PONG"], "expected CRLF after bulk"),
        (b"*1\rX$4\r\nPING\r\n", [b"PONG"], "invalid multibulk length"),
        (b"*1\r\n$4\rXPING\r\n", [b"PONG"], "invalid bulk length"),
        (b"PING\0\r\n", [], "NUL byte in inline request"),
        (b"*1\n$4\nPING\n" + b" " * 30, [], "too big mbulk count string"),
        (b"*1\r\nP", [], "expected '$', got 'P'"),
        (b"POST / HTTP/1.1\r\n", [], "this port speaks RESP, not HTTP"),
        (b"Host: a\r\n", [], "this port speaks RESP, not HTTP"),
        (b"\x16\x03\x01", [], "TLS handshake on a port that does not expect TLS"),
    ],
)
def test_parser_rejects_malformed_input_that_redis_tolerates(
    redis: Redis, data: bytes, theirs: list[object], ours: str
) -> None:
    assert redis.answer(data) == theirs
    assert parse([data]) == ([], "Protocol error: " + ours)


@pytest.mark.parametrize(
    "argv", [[b""] * 1025, [b"$1"] * 70_000, [b"x" * 1_048_577], [b"\r\n" * 65_000] * 20]
)
def test_oversized_command_ends_at_same_byte_as_in_redis(redis: Redis, argv: list[bytes]) -> None:
    data = array(b"EVAL", b"return #ARGV", b"0", *argv) + array(b"PING")
    assert redis.answer(data) == [len(argv), b"PONG"]
    (refused, ping), error = parse([data])
    assert (type(refused), ping, error) == (Oversized, [b"PING"], None)


@pytest.mark.parametrize("method", [b"GET", b"HEAD", b"OPTIONS"])
def test_command_after_http_request_runs_only_in_redis(redis: Redis, method: bytes) -> None:
    data = method + b" / HTTP/1.1\r\n" + array(b"PING")
    assert redis.answer(data)[-1] == b"PONG"
    assert parse([data])[0] == []


def test_unauthenticated_limit_errors_match_redis(redis: Redis) -> None:
    redis.answer(array(b"CONFIG", b"SET", b"requirepass", b"secret"))
    try:
        for data in (b"*11\r\n", b"*1\r\n$16385\r\n"):
            _, their_error = framing(redis.answer(data))
            assert parse([data], Parser(authenticated=False)) == ([], their_error)
        auth = array(b"AUTH", b"secret")
        big = array(b"EVAL", ARGV, b"0", *[b"x" * 2000] * 12)
        assert redis.answer(auth + big) == [b"OK", [b"x" * 2000] * 12]
    finally:
        redis.answer(array(b"AUTH", b"secret") + array(b"CONFIG", b"SET", b"requirepass", b""))
