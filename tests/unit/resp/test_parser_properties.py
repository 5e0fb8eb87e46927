"""Property tests: the parser's result depends neither on how the input is split nor on its fast paths."""

from collections.abc import Iterator
from unittest import mock

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock import limits
from resplock.errors import ProtocolError
from resplock.resp import parser as parser_module
from resplock.resp.oversized import Oversized
from resplock.resp.parser import ARGC_BY_HEADER, Parser, take_canonical
from tests.unit.resp.parsing import FRAGMENTS, Commands, ExactParser, bytewise, parse, take_all
from tests.unit.server.fakes import array

pytestmark = pytest.mark.standard


NARROW = {
    "ARGUMENTS_MAX": 10,
    "ARGC_BY_HEADER": {header: count for header, count in ARGC_BY_HEADER.items() if count <= 10},
    "_FAST_ARGUMENTS_MAX": 10,
    "ARGUMENT_BYTES_MAX": 1050,
    "COMMAND_BYTES_MAX": 3000,
    "_FAST_ARGUMENT_BYTES_MAX": 300,
    "ARGUMENTS_SKIPPED_MAX": 50,
    "ARGUMENT_BYTES_SKIPPED_MAX": 2000,
}
"""Limits that the generated streams often exceed."""


@pytest.fixture(scope="class")  # Hypothesis rejects function-scoped fixtures
def narrow() -> Iterator[None]:
    with mock.patch.multiple(parser_module, **NARROW):
        yield


@pytest.fixture(scope="class", params=["usual", "narrow"])
def bounds(request: pytest.FixtureRequest) -> None:
    """Run the test with the default limits, and with narrow ones."""
    if request.param == "narrow":
        request.getfixturevalue("narrow")


# --- streams -------------------------------------------------------------------------------------

fragments = st.lists(st.sampled_from(FRAGMENTS), max_size=30).map(b"".join)

arguments = st.one_of(
    st.binary(max_size=12),
    st.sampled_from([b"LOCK.ACQUIRE", b"", b"\r\n", b"a\r\nb", b"\r", b"\n", b"$4\r\nPING"]),
    st.integers(1000, 1100).map(lambda size: b"x" * size),
)
commands = st.lists(arguments, min_size=1, max_size=12)
pipelines = st.lists(commands, max_size=12)
words = st.lists(st.sampled_from([b"PING", b"a", b"'b c'", b'"\\x41\\n"', b"\\"]), min_size=1)
requests = st.one_of(
    commands.map(lambda command: array(*command)),
    words.map(lambda line: b" ".join(line) + b"\r\n"),
    st.sampled_from([b"\r\n", b"*0\r\n", b"*-1\r\n", b" \n"]),
)
valid = st.lists(requests, max_size=12).map(b"".join)


@st.composite
def mutated(draw: st.DrawFn) -> bytes:
    """A valid stream with a few bytes replaced, inserted, removed or repeated."""
    data = draw(valid)
    for _ in range(draw(st.integers(1, 3))):
        begin = draw(st.integers(0, len(data)))
        end = min(len(data), begin + draw(st.integers(0, 4)))
        patch = draw(
            st.one_of(st.binary(max_size=3), st.sampled_from([*FRAGMENTS, data[begin:end] * 2]))
        )
        data = data[:begin] + patch + data[end:]
    return data


streams = st.one_of(valid, mutated(), fragments, st.binary(max_size=60))


@st.composite
def pieces(draw: st.DrawFn) -> tuple[bytes, list[bytes]]:
    """A stream, and the same stream split into pieces, some of them empty."""
    if draw(st.booleans()):  # split at command boundaries, and perhaps elsewhere
        parts = draw(st.lists(st.one_of(valid, requests, fragments), min_size=1, max_size=6))
        return b"".join(parts), parts
    data = draw(streams)
    cuts = sorted(draw(st.lists(st.integers(0, len(data)), max_size=8)))
    return data, [data[a:b] for a, b in zip([0, *cuts], [*cuts, len(data)], strict=True)]


# --- properties ----------------------------------------------------------------------------------


@pytest.mark.usefixtures("bounds")
@given(pieces(), st.booleans(), st.integers(1, 20))
def test_result_does_not_depend_on_how_input_is_split(
    cut: tuple[bytes, list[bytes]], authenticated: bool, limit: int
) -> None:
    data, parts = cut
    at_once = parse([data], Parser(authenticated=authenticated))
    assert parse(parts, Parser(authenticated=authenticated)) == at_once
    assert parse(parts, Parser(authenticated=authenticated), limit) == at_once
    assert parse(bytewise(data), Parser(authenticated=authenticated)) == at_once


@pytest.mark.usefixtures("bounds")
@given(pieces(), st.lists(st.integers(0, 3), min_size=9, max_size=9))
def test_delayed_reads_give_same_commands(cut: tuple[bytes, list[bytes]], takes: list[int]) -> None:
    # A connection under back-pressure feeds without taking, and takes a few at a time.
    data, parts = cut
    parser = Parser()
    given_out: Commands = []
    for part, take in zip(parts, takes, strict=False):
        parser.feed(part)
        if take:
            try:
                given_out += parser.commands(take)
            except ProtocolError:
                break  # raised again below
    error = take_all(parser, given_out)
    assert (given_out, error) == parse([data])


@pytest.mark.usefixtures("bounds")
@given(pieces())
def test_buffered_counts_exactly_the_unconsumed_bytes(cut: tuple[bytes, list[bytes]]) -> None:
    # A new parser that is fed the last `buffered` bytes must continue like the first.
    data, parts = cut
    first = Parser()
    head = parts[0]
    _, error = parse([head], first)
    assert 0 <= first.buffered <= len(head)
    if first._oversize_error:
        assert first.partial
        assert first.buffered < limits.HEADER_BYTES_MAX
        return
    assert first.partial == (error is None and first.buffered > 0)
    if error is None:
        assert parse([data[len(head) - first.buffered :]]) == parse(parts[1:], first)


@pytest.mark.usefixtures("bounds")
@given(pieces())
def test_fast_path_matches_exact_parser(cut: tuple[bytes, list[bytes]]) -> None:
    data, parts = cut
    assert parse([data]) == parse([data], ExactParser())
    assert parse(parts) == parse(parts, ExactParser())


@given(streams, st.integers(1, 20))
def test_fast_path_stops_at_command_boundary(data: bytes, limit: int) -> None:
    found: Commands = []
    end = take_canonical(data, 0, found, limit)
    assert len(found) <= limit
    exact = ExactParser()
    assert parse([data[:end]], exact) == (found, None)
    assert not exact.partial


@given(pipelines)
def test_commands_encoded_by_hiredis_round_trip(pipeline: Commands) -> None:
    data = b"".join(hiredis.pack_command(tuple(command)) for command in pipeline)
    assert parse([data]) == (pipeline, None)
    assert parse([data], ExactParser()) == (pipeline, None)


@pytest.mark.usefixtures("narrow")
@given(pipelines, st.integers(1, 200))
def test_oversized_command_does_not_affect_rest_of_pipeline(pipeline: Commands, size: int) -> None:
    data = b"".join(array(*command) for command in pipeline)
    for parts in ([data], [data[at : at + size] for at in range(0, len(data), size)]):
        given_out, error = parse(parts)
        assert error is None
        for command, given_one in zip(pipeline, given_out, strict=True):
            if len(command) > 10 or max(map(len, command)) > 1050 or sum(map(len, command)) > 3000:
                assert type(given_one) is Oversized
            else:
                assert given_one == command


@given(streams)
def test_parsed_commands_are_within_limits(data: bytes) -> None:
    for authenticated in (True, False):
        given_out, error = parse([data], Parser(authenticated=authenticated))
        for command in given_out:
            assert type(command) is list
            assert 1 <= len(command) <= limits.ARGUMENTS_MAX
            assert all(type(argument) is bytes for argument in command)
            if not authenticated:
                assert len(command) <= limits.ARGUMENTS_UNAUTHENTICATED_MAX
                assert max(map(len, command)) <= limits.ARGUMENT_BYTES_UNAUTHENTICATED_MAX
        if error is not None:
            assert error.startswith("Protocol error: ")
            assert error.isascii()
            assert error.isprintable()
