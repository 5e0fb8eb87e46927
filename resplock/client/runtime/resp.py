"""Encode commands and parse replies, with or without hiredis. Pure."""

from collections.abc import Callable
from typing import Any

from redis._parsers import BaseParser
from redis.exceptions import InvalidResponse

from resplock.client.protocol.effects import Args

INCOMPLETE: Any = object()
"""What a reader returns until it has a whole message."""

Push: Any
"""The subclass of `list` for push messages."""
hiredis: Any
try:
    import hiredis

    Push = hiredis.PushNotification
except ImportError, AttributeError:  # before version 3.2, a push looks like an array
    hiredis, Push = None, type("Push", (list,), {})

parse_error: Callable[[str], Exception] = BaseParser.parse_error
_LINES: dict[bytes, Callable[[bytes], Any]] = {
    b"+": bytes,
    b":": int,
    b",": float,
    b"#": lambda line: line == b"t",
    b"_": lambda _: None,
    b"-": lambda line: parse_error(line.decode(errors="replace")),
}


def for_packer(args: Args, encoder: Any) -> list[Any]:
    """Prepare a command for redis-py's packer. Raises DataError.

    Numbers are encoded, because hiredis crashes the process if a signal handler raises while it converts an
    int. Strings are not: with hiredis, redis-py 6.2 ignores the client's encoding, and a lock must have the
    same key as in the client's other commands.
    """
    return [arg if isinstance(arg, str) else encoder.encode(arg) for arg in args]


def encode_command(args: Args, connection: Any) -> bytes:
    """Encode a command as the redis-py connection would. Raises DataError."""
    encoder = connection.encoder
    if encoder.encoding != "utf-8":
        return b"".join(connection.pack_command(*for_packer(args, encoder)))
    parts, errors = [b"*%d\r\n" % len(args)], encoder.encoding_errors
    for arg in args:
        data = arg.encode("utf-8", errors) if type(arg) is str else encoder.encode(arg)
        parts.append(b"$%d\r\n%b\r\n" % (len(data), data))
    return b"".join(parts)


def decode_strings(reply: Any, encoder: Any) -> Any:
    """Apply the client's `decode_responses` to the values of a reply."""
    if isinstance(reply, dict):
        return {encoder.decode(key): decode_strings(value, encoder) for key, value in reply.items()}
    if isinstance(reply, list):
        return [decode_strings(each, encoder) for each in reply]
    return encoder.decode(reply)


def new_reader() -> Any:
    """Return a parser that yields strings as bytes, and error replies as redis-py's exceptions."""
    if hiredis is None:
        return Reader()
    return hiredis.Reader(
        protocolError=InvalidResponse, replyError=parse_error, notEnoughData=INCOMPLETE
    )


class Reader:
    """Replaces `hiredis.Reader`, for the RESP2 and RESP3 types that the server sends to locks."""

    def __init__(self) -> None:
        self._data = b""
        self._position = 0

    def feed(self, data: bytes) -> None:
        self._data, self._position = self._data[self._position :] + data, 0

    def gets(self) -> Any:
        """Return the next message, or INCOMPLETE. Raises InvalidResponse if the data is not RESP."""
        if (start := self._position) == len(self._data):
            return INCOMPLETE
        try:
            return self._parse()
        except EOFError:
            self._position = start
            return INCOMPLETE
        except (TypeError, ValueError) as error:
            raise InvalidResponse(f"protocol error: {error}") from None

    def _parse(self) -> Any:
        data, start = self._data, self._position
        if (end := data.find(b"\r\n", start)) < 0:
            raise EOFError
        kind, line, self._position = data[start : start + 1], data[start + 1 : end], end + 2
        if kind in _LINES:
            return _LINES[kind](line)
        if kind not in b"$=%*>":
            raise InvalidResponse(f"protocol error: got {kind!r} as a reply type")
        if (size := int(line)) < 0:
            return None
        if kind in b"$=":
            self._position += size + 2
            if self._position > len(data):
                raise EOFError
            value = data[end + 2 : self._position - 2]
            return value if kind == b"$" else value[len("txt:") :]
        if kind == b"%":
            return {self._parse(): self._parse() for _ in range(size)}
        items = [self._parse() for _ in range(size)]
        return items if kind == b"*" else Push(items)
