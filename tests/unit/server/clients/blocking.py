"""Commands, a server and a clock for tests of blocked and idle clients."""

from resplock.operations import Granted
from tests.unit.server.fakes import FakeServer, array

SECOND_MS = 1_000
ACQUIRE = array(b"LOCK.ACQUIRE", b"a", b"me")
WAIT = array(b"LOCK.ACQUIRE", b"a", b"me", b"WAIT", b"5000", b"REQUEST", b"r1")
PING = array(b"PING")
GRANTED = Granted(7, 30_000)


class Clock:
    """This process's monotonic clock."""

    def __init__(self, server: FakeServer) -> None:
        self.now_ms = 1_000_000
        self._server = server

    def __call__(self) -> int:
        return self.now_ms

    def sweep(self, seconds: int) -> None:
        """Let time pass, with about a sweep each second."""
        for _ in range(10 * seconds):
            self.now_ms += SECOND_MS // 10
            self._server.loop.fire_timers()
            self._server.loop.run()


def server_with_idle_timeout() -> FakeServer:
    """Return a server at the newest feature level that closes connections after 30 idle seconds."""
    server = FakeServer(timeout=30)
    return server
