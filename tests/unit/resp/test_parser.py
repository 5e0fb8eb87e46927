"""Example-based tests of the request parser: behavior, limits and hostile input."""

import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from resplock import limits
from resplock.errors import ProtocolError
from resplock.resp.oversized import Oversized
from resplock.resp.parser import (
    INLINE_BYTES_UNAUTHENTICATED_MAX,
    Parser,
    split_inline,
    take_canonical,
)
from tests.unit.resp.parsing import Commands, bytewise, parse, take_all
from tests.unit.server.fakes import array

PING = b"*1\r\n$4\r\nPING\r\n"
ACQUIRE = b"*3\r\n$12\r\nLOCK.ACQUIRE\r\n$1\r\na\r\n$2\r\nme\r\n"


def error_of(data: bytes, *, authenticated: bool = True) -> str:
    """Return the protocol error, which must be the same whether the data is fed whole or byte by byte."""
    at_once = parse([data], Parser(authenticated=authenticated))
    assert at_once == parse(bytewise(data), Parser(authenticated=authenticated))
    assert at_once[0] == []
    assert at_once[1] is not None
    return at_once[1].removeprefix("Protocol error: ")


@contextmanager
def allocates_at_most(peak_bytes: int) -> Iterator[None]:
    """Fail if the block's peak allocation exceeds `peak_bytes`."""
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] <= peak_bytes
    finally:
        tracemalloc.stop()


class CopyCountingParser(Parser):
    """Counts the bytes that are copied when buffered pieces are joined."""

    __slots__ = ("copied", "refills")

    def __init__(self) -> None:
        self.copied = self.refills = 0
        super().__init__()

    def _refill(self) -> None:
        super()._refill()
        self.refills += 1
        self.copied += len(self._data)


# --- arrays --------------------------------------------------------------------------------------


def test_array_is_parsed_into_command() -> None:
    parser = Parser()
    parser.feed(ACQUIRE)
    assert parser.commands() == [[b"LOCK.ACQUIRE", b"a", b"me"]]
    assert (parser.buffered, parser.partial, parser.has_more) == (0, False, False)
    assert parser.commands() == []


@pytest.mark.parametrize("count", [1, 9, 10, 99, 100])
@pytest.mark.parametrize("length", [0, 1, 9, 10, 999, 1000, 4096, 4097])
def test_fast_path_takes_only_complete_small_commands(count: int, length: int) -> None:
    command = [(b"\r\n$1" * length)[:length]] * count
    data, found = array(*command), list[list[bytes]]()
    for size in (*range(min(len(data), 30)), *range(len(data))[-4:]):
        assert take_canonical(data[:size], 0, found, 1) == 0
    is_small = count < 100 and length <= 4096
    assert take_canonical(data * 2, 0, found, 1) == (len(data) if is_small else 0)
    assert found == ([command] if is_small else [])
    assert parse([data]) == ([command], None)


@pytest.mark.parametrize(
    "argument",
    [
        b"",
        b"\r",
        b"\n",
        b"\r\n",
        b"\r\n\r\n",
        b"\r\n$4\r\nPING",
        b"*1",
        b"$4",
        b"\0",
        bytes(range(256)),
        b"x" * 1024,
        b"x" * 1025,
        b"x" * limits.ARGUMENT_BYTES_MAX,
    ],
    ids=lambda argument: repr(argument[:16]),
)
def test_arguments_are_binary_safe(argument: bytes) -> None:
    commands = [[b"ECHO", argument], [argument, b"b"], [b"PING"], [b"", argument, b""]]
    data = b"".join(array(*command) for command in commands)
    assert parse([data]) == (commands, None)
    assert parse([data[at : at + 1000] for at in range(0, len(data), 1000)]) == (commands, None)


def test_maximum_number_of_arguments_is_accepted() -> None:
    command = [b"%d" % number for number in range(limits.ARGUMENTS_MAX)]
    assert parse([array(*command)]) == ([command], None)


@pytest.mark.parametrize(
    "nothing", [b"*0\r\n", b"*-1\r\n", b"*-12\r\n", b"\r\n", b"\n", b" \t\r\n"]
)
def test_empty_requests_are_skipped(nothing: bytes) -> None:
    # CVE-2026-27623: state left behind by an empty request, before AUTH.
    for authenticated in (True, False):
        for data in (
            nothing,
            nothing * 3,
            PING + nothing * 2 + PING,
            nothing + b"PING\r\n" + nothing,
        ):
            for pieces in ([data], bytewise(data)):
                parser = Parser(authenticated=authenticated)
                given, error = parse(pieces, parser)
                assert error is None
                assert given == [[b"PING"]] * data.count(b"PING")
                assert (parser.buffered, parser.partial, parser.has_more) == (0, False, False)


@pytest.mark.parametrize(
    "count", [b"", b"-", b"+1", b"01", b"-0", b"00", b"1 ", b" 1", b"1_0", b"x"]
)
def test_non_canonical_length_is_rejected(count: bytes) -> None:
    # As in Redis's string2ll: no plus sign and no leading zero.
    assert error_of(b"*%b\r\n$4\r\nPING\r\n" % count) == "invalid multibulk length"
    assert error_of(b"*1\r\n$%b\r\n\r\n" % count) == "invalid bulk length"


def test_null_bulk_argument_is_rejected() -> None:
    assert error_of(b"*1\r\n$-1\r\n") == "invalid bulk length"


@pytest.mark.parametrize(
    ("byte", "shown"),
    [(b"P", "P"), (b"*", "*"), (b":", ":"), (b"\r", "\\x0d"), (b"\n", "\\x0a"), (b"\xff", "\\xff")],
)
def test_non_bulk_array_element_is_rejected(byte: bytes, shown: str) -> None:
    assert error_of(b"*1\r\n" + byte) == f"expected '$', got '{shown}'"
    assert error_of(b"*2\r\n$1\r\na\r\n" + byte + b"1\r\n") == f"expected '$', got '{shown}'"


@pytest.mark.parametrize("end", [b"XX", b"\r\r", b"\n\n", b"\n\r", b"\0\0", b"*1"])
def test_bulk_without_trailing_crlf_is_rejected(end: bytes) -> None:
    # Redis does not check these two bytes.
    assert error_of(b"*1\r\n$4\r\nPING" + end) == "expected CRLF after bulk"
    assert error_of(b"*2\r\n$4\r\nECHO%b$1\r\na\r\n" % end) == "expected CRLF after bulk"
    assert error_of(b"*1\r\n$2000\r\n%b%b" % (b"x" * 2000, end)) == "expected CRLF after bulk"


def test_header_without_crlf_is_rejected() -> None:
    # Redis accepts any byte after CR.
    assert error_of(b"*1\rX$4\r\nPING\r\n") == "invalid multibulk length"
    assert error_of(b"*1\r\n$4\rXPING\r\n") == "invalid bulk length"
    assert error_of(b"*1\n$4\n" + b"PING\n" * 6) == "too big mbulk count string"


def test_long_pipeline_parses_identically_in_any_chunk_size() -> None:
    commands = [
        [b"LOCK.ACQUIRE", b"key-%d" % number, b"x" * (number % 90)] for number in range(5000)
    ]
    commands[2000] = [b"ECHO", b"a\r\nb"]
    data = b"".join(array(*command) for command in commands)
    assert parse([data]) == (commands, None)
    for size in (limits.QUERY_BUFFER_BYTES_MAX, 65_536, 10_007):
        assert parse([data[at : at + size] for at in range(0, len(data), size)]) == (commands, None)


# --- inline commands -----------------------------------------------------------------------------


@pytest.mark.parametrize("end", [b"\n", b"\r\n"])
def test_inline_commands_are_split_on_whitespace(end: bytes) -> None:
    data = end.join([b"PING", b"", b"  ECHO\ta  ", b"GET key", b"$4", b">3", b"=8", b""])
    expected = [[b"PING"], [b"ECHO", b"a"], [b"GET", b"key"], [b"$4"], [b">3"], [b"=8"]]
    assert parse([data]) == (expected, None)
    assert parse(bytewise(data)) == (expected, None)


@pytest.mark.parametrize(
    ("line", "arguments"),
    [
        (b"", []),
        (b" \t\r\x0b\x0c", []),
        (b'""', [b""]),
        (b"''", [b""]),
        (b"a\\n\\x41", [b"a\\n\\x41"]),
        (b'"a\\n\\r\\t\\b\\a\\\\\\"\\q"', [b'a\n\r\t\b\a\\"q']),
        (b'"\\x41\\xfF\\x4\\xg0"', [b"A\xffx4xg0"]),
        (b"'a\\'b\\n\\\\\\x41'", [b"a'b\\n\\\\\\x41"]),
        (b"'a\\\\'b'", [b"a\\'b"]),
        (b"'\"' \"'\"", [b'"', b"'"]),
        (b'a"b c"', [b"ab c"]),
        (b"a'b c' d", [b"ab c", b"d"]),
        (b"a\x0bb\x0c \x0b'c'\x0bd", [b"a\x0bb\x0c", b"c", b"d"]),
        (b"a\rb", [b"a", b"b"]),
        (b"a\x0bb", [b"a\x0bb"]),
        (b"a\x0c \x0cb", [b"a\x0c", b"b"]),
    ],
)
def test_split_inline_handles_quotes_and_escapes(line: bytes, arguments: list[bytes]) -> None:
    assert split_inline(line) == arguments


@pytest.mark.parametrize(
    "line", [b'"', b"'", b'"a"b', b"'a'b", b'"a""b"', b'"a\\"', b"'a\\'", b'x "\\']
)
def test_inline_command_with_unbalanced_quotes_is_rejected(line: bytes) -> None:
    assert error_of(line + b"\r\n") == "unbalanced quotes in request"


def test_inline_command_with_nul_byte_is_rejected() -> None:
    # Redis never sees the end of such a line.
    assert error_of(b"PING\0\r\n") == "NUL byte in inline request"


# --- limits ---------------------------------------------------------------------------------------


def oversize_error_of(data: bytes) -> str:
    """Return the error for an oversized command, and check that the commands around it are still parsed."""
    stream = PING + data + PING
    at_once = parse([stream])
    assert at_once == parse([stream[at : at + 1000] for at in range(0, len(stream), 1000)])
    (before, refused, behind), error = at_once
    assert (before, behind, error) == ([b"PING"], [b"PING"], None)
    assert isinstance(refused, Oversized)
    return refused[0].decode()


def test_command_with_too_many_arguments_is_rejected() -> None:
    text = "too many arguments: at most 1024 are allowed, including the command name, got 1025"
    assert oversize_error_of(array(*[b"a"] * 1025)) == text
    assert oversize_error_of(array(*[b"a\r\nb"] * 1025)) == text
    assert oversize_error_of(b"a " * 1025 + b"\n") == text


def test_oversized_argument_is_rejected() -> None:
    text = "argument too long: at most 65536 bytes are allowed, got 65537"
    assert oversize_error_of(array(b"SADD", b"a", b"x" * 65_537)) == text
    assert oversize_error_of(array(b"SADD", b"a", b"\r\n" * 32_768 + b"x", b"PX", b"9")) == text


def test_command_over_total_size_limit_is_rejected() -> None:
    full = limits.COMMAND_BYTES_MAX // limits.ARGUMENT_BYTES_MAX
    argument = b"x" * limits.ARGUMENT_BYTES_MAX
    assert parse([array(*[argument] * full)]) == ([[argument] * full], None)
    assert parse([array(*[argument] * full, b"")]) == ([[argument] * full + [b""]], None)
    assert oversize_error_of(array(*[argument] * full, b"", b"xyz", argument)) == (
        "command too large: at most 1048576 bytes are allowed, got 1114115"
    )


def test_length_beyond_redis_limit_is_protocol_error() -> None:
    """An oversized command within Redis's limits is skipped instead, and the connection stays open."""
    assert error_of(b"*%d\r\n" % (1024 * 1024 + 1)) == "invalid multibulk length"
    assert error_of(b"*2\r\n$4\r\nECHO\r\n$%d\r\n" % (2**29 + 1)) == "invalid bulk length"
    assert parse([b"*%d\r\n$%d\r\n" % (1024 * 1024, 2**29)]) == ([], None)


def test_framing_of_skipped_oversized_command_is_validated() -> None:
    begun = b"*1025\r\n$1\r\na\r\n"
    assert error_of(begun + b":1\r\n") == "expected '$', got ':'"
    assert error_of(begun + b"$01\r\n") == "invalid bulk length"
    assert error_of(begun + b"$1\r\naXX") == "expected CRLF after bulk"
    assert error_of(b"*1\r\n$65537\r\n" + b"x" * 65_538 + b"\n") == "expected CRLF after bulk"


def test_oversized_command_is_skipped_without_buffering() -> None:
    parser = Parser()
    piece = b"x" * 65_536
    parser.feed(array(b"SADD", b"a", piece)[:-2].replace(b"65536", b"%d" % (1600 * 65_536)))
    with allocates_at_most(400_000):
        for _ in range(1599):
            assert parser.commands() == []
            assert (parser.buffered, parser.partial, parser.has_more) == (0, True, False)
            parser.feed(piece)
        parser.feed(b"\r\n" + PING)
        refused, ping = parser.commands()
    assert refused == [b"argument too long: at most 65536 bytes are allowed, got 104857600"]
    assert ping == [b"PING"]
    assert not parser.buffered


def test_oversized_inline_command_is_rejected() -> None:
    words = (b"a" * 1000 + b" ") * 66
    line = words[: limits.INLINE_BYTES_MAX]
    assert parse([line + b"\n"]) == ([line.split()], None)
    assert parse([line, b"\n"]) == ([line.split()], None)
    assert parse([line[:-1] + b"\r\n"]) == ([line[:-1].split()], None)
    assert error_of(line + b"a") == "too big inline request"
    assert error_of(line + b"a\n") == "too big inline request"


@pytest.mark.parametrize(
    ("header", "text"),
    [(b"*", "too big mbulk count string"), (b"*1\r\n$", "too big bulk count string")],
)
def test_oversized_length_header_is_rejected(header: bytes, text: str) -> None:
    # HEADER_BYTES_MAX includes the CRLF, whether or not it has arrived.
    digits = limits.HEADER_BYTES_MAX - 1
    assert parse([header + b"1" * (digits - 1)]) == ([], None)
    assert error_of(header + b"1" * digits) == text
    assert error_of(header + b"1" * (digits - 1) + b"\r\n") == text
    assert "invalid" in error_of(header + b"1" * (digits - 2) + b"\r\n")


def test_commands_returns_at_most_pipeline_depth_by_default() -> None:
    parser = Parser()
    parser.feed(PING * (limits.PIPELINE_DEPTH_MAX + 1))
    assert len(parser.commands()) == limits.PIPELINE_DEPTH_MAX
    assert parser.has_more
    assert len(parser.commands()) == 1
    assert not parser.has_more


# --- before AUTH ---------------------------------------------------------------------------------


def test_unauthenticated_client_has_tighter_limits() -> None:
    # CVE-2021-32675: an unauthenticated client made Redis hold memory by announcing lengths.
    arguments = limits.ARGUMENTS_UNAUTHENTICATED_MAX
    size = limits.ARGUMENT_BYTES_UNAUTHENTICATED_MAX
    full = array(*[b"x" * size] * arguments)
    assert parse([full], Parser(authenticated=False)) == ([[b"x" * size] * arguments], None)
    errors = {
        b"*%d\r\n" % (arguments + 1): "unauthenticated multibulk length",
        b"*%d\r\n" % (limits.ARGUMENTS_SKIPPED_MAX + 1): "invalid multibulk length",
        b"*1\r\n$%d\r\n" % (size + 1): "unauthenticated bulk length",
        b"*1\r\n$%d\r\n" % (limits.ARGUMENT_BYTES_SKIPPED_MAX + 1): "invalid bulk length",
        b"a " * (arguments + 1) + b"\n": "too many arguments in inline request",
        b"a" * (size + 1) + b"\n": "too big inline request",
        b" " * (INLINE_BYTES_UNAUTHENTICATED_MAX + 1): "too big inline request",
    }
    for data, text in errors.items():
        assert error_of(data, authenticated=False) == text


@pytest.mark.parametrize("limit", [1, limits.PIPELINE_DEPTH_MAX])
def test_successful_auth_raises_limits_for_pipelined_commands(limit: int) -> None:
    big = [b"x" * 2000] * 20
    parser = Parser(authenticated=False)
    parser.feed(array(b"AUTH", b"secret") + array(*big) + array(*big))
    assert parser.commands(limit) == [[b"AUTH", b"secret"]]
    assert parser.has_more
    parser.authenticated = True
    given: Commands = []
    assert take_all(parser, given) is None
    assert given == [big, big]


def test_failed_auth_keeps_unauthenticated_limits() -> None:
    parser = Parser(authenticated=False)
    parser.feed(array(b"AUTH", b"wrong") + array(*[b"x"] * 11))
    assert parser.commands() == [[b"AUTH", b"wrong"]]
    with pytest.raises(ProtocolError, match="unauthenticated multibulk length"):
        parser.commands()


# --- errors --------------------------------------------------------------------------------------


def test_commands_before_protocol_error_are_returned_first() -> None:
    parser = Parser()
    parser.feed(PING * 3 + b"*x\r\n" + PING)
    assert parser.commands(2) == [[b"PING"]] * 2
    assert parser.has_more
    assert parser.commands() == [[b"PING"]]
    assert parser.has_more
    for _ in range(3):
        with pytest.raises(ProtocolError, match=r"^Protocol error: invalid multibulk length$"):
            parser.commands()
        parser.feed(PING)
    assert (parser.buffered, parser.partial, parser.has_more) == (0, False, False)


def test_array_inside_incomplete_command_is_not_parsed_as_command() -> None:
    # The second piece looks like a whole command, but continues the array that the first one began.
    parser = Parser()
    parser.feed(PING + b"*2\r\n$4\r\nECHO\r\n")
    parser.feed(PING)
    assert parser.commands() == [[b"PING"]]
    assert parser.has_more
    with pytest.raises(ProtocolError, match=r"expected '\$', got '\*'"):
        parser.commands()


def test_parser_buffers_nothing_after_protocol_error() -> None:
    parser = Parser()
    parser.feed(b"*x\r\n")
    with pytest.raises(ProtocolError):
        parser.commands()
    with allocates_at_most(2000):
        for _ in range(1000):
            parser.feed(PING * 100)
    assert parser.buffered == 0


def test_error_texts_contain_no_control_bytes() -> None:
    # CVE-2025-67733: a reply injected through the text of an error.
    for byte in range(256):
        for data in (b"*1\r\n%c", b"*%c\r\n", b"*1\r\n$%c\r\n", b"'%c\n", b"*1\r\n$1\r\na%c\r"):
            _, text = parse([data % byte, b"\r\n"])
            assert text is None or (text.isascii() and text.isprintable())


# --- buffer state ---------------------------------------------------------------------------------


def test_buffered_counts_bytes_of_incomplete_command() -> None:
    data = PING + b"\r\nECHO 1\r\n" + array(b"ECHO", b"a\r\nb", b"c" * 2000)
    parser = Parser()
    for fed, piece in enumerate(bytewise(data), start=1):
        parser.feed(piece)
        parser.commands()
        done = max(
            end for end in (0, len(PING), len(PING) + 2, len(PING) + 10, len(data)) if end <= fed
        )
        assert parser.buffered == fed - done
        assert parser.partial == (fed > done)


def test_buffered_includes_commands_beyond_requested_limit() -> None:
    parser = Parser()
    parser.feed(PING * 5 + PING[:6])
    assert parser.buffered == 5 * len(PING) + 6
    assert parser.commands(2) == [[b"PING"]] * 2
    assert parser.buffered == 3 * len(PING) + 6
    parser.feed(PING[6:])
    assert parser.buffered == 4 * len(PING)
    assert parser.commands(3) == [[b"PING"]] * 3
    assert parser.has_more
    assert parser.commands(3) == [[b"PING"]]
    assert (parser.buffered, parser.partial, parser.has_more) == (0, False, False)


def test_buffered_pieces_stay_in_order() -> None:
    parser = Parser()
    given: Commands = []
    for number in range(4):
        parser.feed(array(b"ECHO", b"%d" % number))
        if number != 1:
            assert take_all(parser, given) is None
    assert given == [[b"ECHO", b"%d" % number] for number in range(4)]


@pytest.mark.parametrize("begun", [b"*", b"*1\r", b"*1\r\n", b"*1\r\n$4\r\nPING\r", b"PING", b"\r"])
def test_incomplete_command_is_reported_as_partial(begun: bytes) -> None:
    """The connection uses `partial` to time out slowloris clients."""
    parser = Parser()
    parser.feed(PING + begun)
    assert parser.commands() == [[b"PING"]]
    assert parser.partial
    assert not parser.has_more
    assert parser.commands() == []
    assert parser.buffered == len(begun)


def test_large_command_in_small_pieces_is_copied_once() -> None:
    argument = b"x" * limits.ARGUMENT_BYTES_MAX
    arguments = [argument] * 15 + [b"y" * 50] * 1000
    data = array(*arguments)
    parser = CopyCountingParser()
    given: Commands = []
    for at in range(0, len(data), 13):
        parser.feed(data[at : at + 13])
        given += parser.commands()
    assert given == [arguments]
    assert parser.copied < 1.1 * len(data)


def test_inline_command_in_small_pieces_is_scanned_once() -> None:
    line = b"ECHO '" + b"x" * 60_000 + b"'\r\n"
    parser = CopyCountingParser()
    assert parse(bytewise(line), parser) == ([[b"ECHO", b"x" * 60_000]], None)
    assert parser.refills <= 3


def test_taking_one_command_does_not_copy_buffer() -> None:
    parser = CopyCountingParser()
    parser.feed(PING * 20_000)
    with allocates_at_most(20_000):  # each call splits a window in proportion to its limit
        for _ in range(200):
            assert parser.commands(1) == [[b"PING"]]
    assert parser.copied == 0


# --- hostile input that breaks the Reader of hiredis ----------------------------------------------


def test_push_header_of_100_million_allocates_nothing() -> None:
    # These 12 bytes made hiredis allocate 763 MB. A server reads them as an inline command.
    with allocates_at_most(20_000):
        assert parse([b">100000000\r\n"]) == ([[b">100000000"]], None)


def test_array_of_100_million_is_rejected_without_allocating() -> None:
    with allocates_at_most(20_000):
        assert error_of(b"*100000000\r\n") == "invalid multibulk length"


def test_nested_large_arrays_are_rejected_without_allocating() -> None:
    with allocates_at_most(20_000):
        assert error_of(b"*1024\r\n" * 8) == "expected '$', got '*'"


def test_array_of_one_billion_is_rejected_without_allocating() -> None:
    with allocates_at_most(20_000):
        assert error_of(b"*1000000000\r\n") == "invalid multibulk length"


@pytest.mark.parametrize("header", [b"*", b"$", b"*1\r\n$", b":"])
def test_header_with_64_mb_of_digits_is_rejected_without_buffering(header: bytes) -> None:
    piece = b"1" * 65_536
    with allocates_at_most(400_000):
        given, error = parse([header, *[piece] * 1024])
    assert given == []
    assert error is not None
    assert "too big" in error


def test_bulk_of_9_exabytes_is_rejected() -> None:
    assert error_of(b"*1\r\n$9223372036854775807\r\n") == "invalid bulk length"
    assert error_of(b"*1\r\n$9223372036854775808\r\n") == "invalid bulk length"


def test_resp3_map_is_inline_command_or_protocol_error() -> None:
    # hiredis raised TypeError. At top level `%1` is an inline command, as in Redis.
    assert parse([b"%1\r\n*1\r\n$4\r\nPING\r\n"]) == ([[b"%1"], [b"PING"]], None)
    assert error_of(b"*1\r\n%1\r\n*1\r\n$4\r\nPING\r\n") == "expected '$', got '%'"


def test_resp3_false_is_inline_command_or_protocol_error() -> None:
    """hiredis also returns False to mean "no complete reply"."""
    assert parse([b"#f\r\n" + PING]) == ([[b"#f"], [b"PING"]], None)
    assert error_of(b"*1\r\n#f\r\n") == "expected '$', got '#'"


def test_bulk_without_crlf_is_rejected_before_next_command() -> None:
    assert error_of(b"*1\r\n$4\r\nPINGXX" + PING) == "expected CRLF after bulk"


def test_inline_and_array_commands_can_be_mixed() -> None:
    assert parse([b"PING\r\n" + PING]) == ([[b"PING"], [b"PING"]], None)


def test_million_nested_arrays_are_rejected_in_bounded_memory() -> None:
    with allocates_at_most(20_000_000):  # the bytes themselves are 4 MB
        parsed = parse([b"*1\r\n" * 1_000_000])
    assert parsed == ([], "Protocol error: expected '$', got '*'")


# --- other attacks on RESP servers ---------------------------------------------------------------


@pytest.mark.parametrize(
    "number",
    [2**31 - 1, 2**31, 2**32, 2**32 + 1, 2**60, 2**63 - 1, 2**63, 2**64 + 1, -(2**63) - 1],
)
def test_cve_2021_32765_overflowing_lengths_are_rejected(number: int) -> None:
    assert error_of(b"*%d\r\n$4\r\nPING\r\n" % number) == "invalid multibulk length"
    assert error_of(b"*1\r\n$%d\r\nPING\r\n" % number) == "invalid bulk length"


def test_cve_2021_32675_length_headers_allocate_no_memory() -> None:
    with allocates_at_most(4_000_000):
        parsers = [Parser(authenticated=False) for _ in range(1000)]
        for parser in parsers:
            parser.feed(b"*10\r\n$1024\r\n")
            assert parser.commands() == []
    assert all(parser.partial for parser in parsers)


def test_cve_2025_21605_pipeline_can_be_parsed_incrementally() -> None:
    # The connection takes only as many commands as it has room to reply to.
    parser = Parser(authenticated=False)
    parser.feed(PING * 4000)
    for left in range(3999, 3899, -1):
        assert parser.commands(1) == [[b"PING"]]
        assert parser.buffered == left * len(PING)


@pytest.mark.parametrize(
    "nothing",
    [
        b"\n",
        b"\r\n",
        b" \n",
        b"*0\r\n",
        b"*-1\r\n",
        b"*-1234567\r\n",
        b"\n*0\r\n",
        b" " * 70 + b"\n",
    ],
)
def test_flood_of_empty_requests_uses_bounded_memory(nothing: bytes) -> None:
    data = nothing * (262_144 // len(nothing))
    parser = Parser()
    with allocates_at_most(3_000_000):
        parser.feed(data)
        assert parser.commands() == []
    assert parser.buffered == 0


@pytest.mark.parametrize(
    "request_line",
    [
        b"GET / HTTP/1.1",
        b"get /a?b='c HTTP/1.0",
        b"HEAD / HTTP/1.1",
        b"POST / HTTP/1.1",
        b"POST",
        b"  post x",
        b"OPTIONS * HTTP/1.1",
        b"PUT /x HTTP/1.1",
        b"PRI * HTTP/2.0",
        b"Host: localhost:6379",
        b"host:x",
    ],
)
def test_http_request_is_rejected(request_line: bytes) -> None:
    assert error_of(request_line + b"\r\n") == "this port speaks RESP, not HTTP"
    rest = b"\r\nContent-Length: 40\r\n\r\n" + array(b"LOCK.BREAK", b"a")
    assert parse([request_line + rest])[0] == []


@pytest.mark.parametrize(
    "line", [b"GET key", b"GET HTTP/1.1", b"HEAD", b"POSTS x", b"ECHO POST", b"SET a HTTP/1.1"]
)
def test_command_that_resembles_http_is_accepted(line: bytes) -> None:
    assert parse([line + b"\r\n"]) == ([line.split()], None)


def test_tls_handshake_is_rejected_at_first_byte() -> None:
    text = "TLS handshake on a port that does not expect TLS"
    assert error_of(b"\x16") == text
    assert error_of(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03") == text
    assert parse([PING + b"\x16\x03"]) == ([[b"PING"]], "Protocol error: " + text)
