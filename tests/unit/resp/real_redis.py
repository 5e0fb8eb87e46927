"""A private redis-server, as the reference for differential tests."""

from typing import Any

import hiredis

from tests.framework.redis_process import RedisProcess
from tests.framework.replies import parse_replies


class RealRedis:
    """A running redis-server, with one connection for each protocol version."""

    def __enter__(self) -> RealRedis:
        self._process = RedisProcess()
        self._links = {protocol: (self._process.connect(), hiredis.Reader()) for protocol in (2, 3)}
        self.ask("HELLO", "3", protocol=3)
        return self

    def __exit__(self, *_: object) -> None:
        for link, _reader in self._links.values():
            link.close()
        self._process.stop()

    def ask(self, *words: str | bytes, protocol: int = 2) -> Any:
        """Return a command's reply as hiredis parses it. Error replies are returned, not raised."""
        link, reader = self._links[protocol]
        link.sendall(hiredis.pack_command(words))
        while (reply := reader.gets()) is False:
            reader.feed(link.recv(65_536))
        return reply

    def answer(self, *words: str | bytes) -> bytes:
        """Return a command's raw reply, using a new connection."""
        return self._process.exchange(hiredis.pack_command(words))


def parsed(reply: bytes) -> Any:
    """Parse one reply as a client would. Fail unless the bytes are exactly one reply."""
    [value], whole = parse_replies(reply)
    assert whole
    return value
