"""A blocking RESP2 client for the benchmarks. Requires hiredis."""

import socket
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

import hiredis

from bench.systems.servers import BenchError

HOLD_BATCH = 500
"""The number of acquires that `Client.hold` sends per batch."""


class ErrorReply(BenchError):
    """The server replied to a command with an error."""


class Client:
    """One blocking RESP2 connection."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        self.reader = hiredis.Reader()
        self.received = 0
        """The total number of bytes received from the server."""

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def read(self) -> Any:
        """Return the next reply. Error replies are returned, not raised."""
        while (reply := self.reader.gets()) is False:
            data = self.connection.recv(1 << 16)
            if not data:
                raise BenchError("the server closed the connection")
            self.received += len(data)
            self.reader.feed(data)
        return reply

    def call(self, *argv: str) -> Any:
        """Send one command and return its reply. Raises ErrorReply."""
        self.connection.sendall(encode(*argv))
        return checked(self.read(), argv[0])

    def call_map(self, *argv: str) -> dict[str, Any]:
        """Send one command and return its field-value reply as a dict. Raises ErrorReply."""
        reply = self.call(*argv)
        if not isinstance(reply, list):
            raise BenchError(f"{' '.join(argv)} returned {reply!r} instead of a map")
        return dict(zip((field.decode() for field in reply[::2]), reply[1::2], strict=True))

    def pipeline(self, batches: Iterable[list[bytes]]) -> Iterator[Any]:
        """Yield all replies, sending each batch before reading the replies to the previous one."""
        waiting = 0
        for batch in batches:
            self.connection.sendall(b"".join(batch))
            for _ in range(waiting):
                yield checked(self.read(), "a pipelined command")
            waiting = len(batch)
        for _ in range(waiting):
            yield checked(self.read(), "a pipelined command")

    def hold(self, locks: Iterable[tuple[str, str]], ttl_ms: int) -> Iterator[int]:
        """Acquire the (name, owner) locks in a pipeline, and yield the running count of grants."""
        commands = (encode("LOCK.ACQUIRE", *lock, "TTL", str(ttl_ms)) for lock in locks)
        batches = iter(lambda: list(islice(commands, HOLD_BATCH)), [])
        for done, reply in enumerate(self.pipeline(batches), 1):
            if reply[:2] != [b"status", b"granted"]:
                raise BenchError(f"lock {done} was not granted: {reply}")
            yield done


def encode(*argv: str) -> bytes:
    """Encode a command as a RESP array of bulk strings."""
    parts = [b"*%d\r\n" % len(argv)]
    for argument in argv:
        raw = argument.encode()
        parts.append(b"$%d\r\n%b\r\n" % (len(raw), raw))
    return b"".join(parts)


def checked(reply: Any, command: str) -> Any:
    """Return the reply, or raise ErrorReply if it is an error."""
    if isinstance(reply, hiredis.HiredisError):
        raise ErrorReply(f"{command} failed: {reply}")
    return reply
