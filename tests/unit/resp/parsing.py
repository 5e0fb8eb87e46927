"""Drives the request parser as a connection does, and provides a reference parser and inputs for it."""

from collections.abc import Iterable, Iterator

from resplock import limits
from resplock.errors import ProtocolError
from resplock.resp.parser import Parser

type Commands = list[list[bytes]]


def take_all(parser: Parser, given: Commands, limit: int = limits.PIPELINE_DEPTH_MAX) -> str | None:
    """Append all available commands to `given`, as a connection would, and return any error text."""
    try:
        while True:
            taken = parser.commands(limit)
            assert len(taken) <= limit, f"{len(taken)} commands exceed the limit of {limit}"
            assert taken or not parser.has_more, "nothing given, yet it asks for another call"
            given += taken
            if not parser.has_more:
                return None
    except ProtocolError as error:
        return str(error)


def parse(
    pieces: Iterable[bytes], parser: Parser | None = None, limit: int = limits.PIPELINE_DEPTH_MAX
) -> tuple[Commands, str | None]:
    """Return the commands in the pieces, and the text of the error that ends them, if any."""
    parser = parser or Parser()
    given: Commands = []
    for piece in pieces:
        parser.feed(piece)
        if error := take_all(parser, given, limit):
            return given, error
    return given, None


def bytewise(data: bytes) -> Iterator[bytes]:
    return (data[at : at + 1] for at in range(len(data)))


class ExactParser(Parser):
    """The reference parser, with all fast paths disabled."""

    __slots__ = ()

    def _update_fast_path(self) -> None:
        self._fast_path_ok = False

    def _try_fast_path(self, found: Commands, limit: int) -> bool:
        return False


FRAGMENTS = [
    *(b"*%d\r\n" % count for count in (-1, 0, 1, 1, 1, 2, 2, 3, 10, 11, 100, 100_000_000)),
    *(b"$%d\r\n" % length for length in (-1, 0, 0, 1, 2, 3, 4, 4, 4, 6, 10, 1024, 1025, 100_000)),
    *(b"*03\r\n", b"*+1\r\n", b"*-0\r\n", b"$+4\r\n", b"$04\r\n", b"$-0\r\n", b"*\r\n", b"$\r\n"),
    *(b"\r", b"\n", b"\r\n", b"\r\n", b"\r\n", b"\r\n\r\n", b"\0", b" ", b"*", b"$", b"'", b'"'),
    *(b"PING", b"PING\r\n", b"XX", b"X", b"PINGXX", b"\r\nPI", b"$4\r\nPING\r\n", b"$0\r\n\r\n"),
    *(b"$1\r\n\r\r\n", b"$1\r\n\n\r\n", b"$2\r\n\r\n\r\n", b"$10\r\n$4\r\nPING\r\n\r\n"),
    *(b"+PING\r\n", b"-ERR\r\n", b":1\r\n", b"_\r\n", b"#f\r\n", b"#t\r\n", b",1.5\r\n", b"(1\r\n"),
    *(b">3\r\n", b"%1\r\n", b"~1\r\n", b"|1\r\n", b"=8\r\ntxt:PING\r\n", b"!4\r\nPING\r\n"),
    *(b"*1\r\n$4\r\nPING\r\n", b"*2\r\n$4\r\nECHO\r\n$1\r\na\r\n", b"x" * 1024, b"1" * 30),
    *(b"GET / HTTP/1.1\r\n", b"\x16", b"ECHO 'a b'\r\n", b"*1\n$4\nPING\n", b"*1\r\r\n"),
]
