"""A raw RESP connection. Unlike a client library, it preserves reply types, sends arbitrary bytes, and
reports when the server closes the connection.
"""

import socket
import ssl
import struct
from typing import Any, BinaryIO

from tests.framework.waiting import DEADLINE_S


class SimpleString(str):
    """A simple string."""


class ErrorReply(str):
    """An error reply. Its code is the first word."""

    @property
    def code(self) -> str:
        return self.partition(" ")[0]


class Verbatim(bytes):
    """A verbatim string, without its format prefix."""


class Map(dict[Any, Any]):
    """A RESP3 map."""


class SetReply(list[Any]):
    """A RESP3 set, in wire order."""


class Push(list[Any]):
    """A RESP3 push."""


class ConnectionClosed(Exception):
    """The server has closed the connection."""


NIL = None


def command(*words: object) -> bytes:
    """Encode a command as a RESP array. Arguments other than bytes are converted with `str`."""
    encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n%b" % (
        len(encoded),
        b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded),
    )


def by_field(reply: Any) -> dict[str, Any]:
    """Convert a RESP2 or RESP3 map reply to a dict with string keys."""
    if isinstance(reply, list):
        assert len(reply) % 2 == 0, reply
        reply = {reply[index]: reply[index + 1] for index in range(0, len(reply), 2)}
    assert isinstance(reply, dict), reply
    return {field.decode(): value for field, value in reply.items()}


class Wire:
    """A connection to a server. Reads raise TimeoutError after the timeout."""

    def __init__(
        self,
        port: int,
        *,
        host: str = "127.0.0.1",
        protocol: int = 2,
        password: str = "",
        user: str = "default",
        tls: ssl.SSLContext | None = None,
        patience_s: float = DEADLINE_S,
        connected: socket.socket | None = None,
    ) -> None:
        """connected: a socket to use instead of opening one."""
        self._socket = connected or socket.create_connection((host, port), patience_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self._socket = tls.wrap_socket(self._socket, server_hostname=host)
        self._file: BinaryIO = self._socket.makefile("rb")
        self.protocol = protocol
        hello = ["HELLO", 3] if protocol == 3 else []
        if password:
            is_short = user == "default" and not hello
            hello = ["AUTH", password] if is_short else [*hello, "AUTH", user, password]
        try:
            answer = self.call(*hello) if hello else None
            assert not isinstance(answer, ErrorReply), answer
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Wire:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._file.close()
        self._socket.close()

    def reset(self) -> None:
        """Close with a TCP reset, as the kernel does for a killed process with unread replies."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.close()

    @property
    def port(self) -> int:
        """The local port."""
        return int(self._socket.getsockname()[1])

    def fileno(self) -> int:
        """Return the socket's file descriptor, for `select`."""
        return self._socket.fileno()

    # --- sending ---

    def send(self, *words: object) -> None:
        """Send a command without reading its reply."""
        self._socket.sendall(command(*words))

    def send_bytes(self, data: bytes) -> None:
        self._socket.sendall(data)

    def shutdown_write(self) -> None:
        """Half-close the connection."""
        self._socket.shutdown(socket.SHUT_WR)

    # --- receiving ---

    def receive(self) -> Any:
        """Return the next reply. Raises `ConnectionClosed` if the server has closed the connection."""
        line = self._line()
        kind, rest = line[:1], line[1:]
        if kind == b"+":
            return SimpleString(rest.decode())
        if kind == b"-":
            return ErrorReply(rest.decode(errors="surrogateescape"))
        if kind == b":":
            return int(rest)
        if kind == b"$":
            return self._bulk(int(rest)) if int(rest) >= 0 else NIL
        if kind == b"*":
            return [self.receive() for _ in range(int(rest))] if int(rest) >= 0 else NIL
        if kind == b"_":
            assert not rest
            return NIL
        if kind == b",":
            return float(rest)
        if kind == b"#":
            return {b"t": True, b"f": False}[rest]
        if kind == b"%":
            pairs = [(self.receive(), self.receive()) for _ in range(int(rest))]
            found = Map(pairs)
            assert len(found) == len(pairs), f"duplicate field: {pairs}"
            return found
        if kind == b"=":
            text = self._bulk(int(rest))
            assert text[:4] == b"txt:", text
            return Verbatim(text[4:])
        if kind == b"~":
            return SetReply(self.receive() for _ in range(int(rest)))
        if kind == b">":
            return Push(self.receive() for _ in range(int(rest)))
        raise AssertionError(f"not RESP: {line!r}")

    def _line(self) -> bytes:
        try:
            line = self._file.readline()
        except ConnectionResetError:
            raise ConnectionClosed from None
        if not line.endswith(b"\r\n"):
            assert not line, f"truncated reply: {line!r}"
            raise ConnectionClosed
        return line[:-2]

    def _bulk(self, size: int) -> bytes:
        try:
            data = self._file.read(size + 2)
        except ConnectionResetError:
            raise ConnectionClosed from None
        if len(data) < size + 2:
            raise ConnectionClosed
        assert data.endswith(b"\r\n"), data
        return data[:-2]

    def receive_until_closed(self) -> list[Any]:
        """Return all replies until the server closes the connection."""
        replies = []
        while True:
            try:
                replies.append(self.receive())
            except ConnectionClosed:
                return replies

    # --- round trips ---

    def call(self, *words: object) -> Any:
        """Send a command and return its reply."""
        self.send(*words)
        return self.receive()

    def map(self, *words: object) -> dict[str, Any]:
        """Call a command that replies with a map, in either protocol."""
        return by_field(self.call(*words))

    def pipeline(self, *commands: tuple[object, ...]) -> list[Any]:
        """Send commands in one write, and return their replies."""
        self.send_bytes(b"".join(command(*words) for words in commands))
        return [self.receive() for _ in commands]
