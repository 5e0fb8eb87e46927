"""A real server for the hostile-input tests, and the health checks that run during them.

    with Server(tmp_path) as server, server.watched(grows_mb_max=50):
        link = server.connect()
        ...

`watched` runs a well-behaved client in the background, which must always be served within LATENCY_S_MAX. The
process must also stay alive, stay within its memory allowance, and log only a few lines.

Latency is measured in the server's CPU time, which other processes on a busy machine do not inflate. A server
that blocks without using the CPU exceeds the client's socket timeout instead.
"""

import contextlib
import json
import re
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import hiredis

from bench.systems.servers import cpu_s_of
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually

LATENCY_S_MAX = 2.0
"""The latency limit for the background client. It normally sees milliseconds."""
_LAUNCH = str(Path(__file__).with_name("launch.py"))


class Link:
    """A raw client socket."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=DEADLINE_S)
        self._missing = object()
        self._reader = hiredis.Reader(notEnoughData=self._missing)

    def __enter__(self) -> Link:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.socket.close()

    def reset(self) -> None:
        """Close the socket with a TCP reset."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        self.socket.close()

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def push(self, data: bytes, patience_s: float = 0.3) -> int:
        """Send as much as the server accepts, and return the byte count. The server may close the
        connection."""
        view = memoryview(data)
        sent = 0
        while sent < len(data):
            _, writable, _ = select.select([], [self.socket], [], patience_s)
            if not writable:
                return sent
            try:
                self.socket.setblocking(False)
                sent += self.socket.send(view[sent : sent + 1_000_000])
            except BlockingIOError:
                continue
            except BrokenPipeError, ConnectionResetError:
                return sent
            finally:
                self.socket.settimeout(DEADLINE_S)
        return sent

    def shut(self) -> None:
        """Half-close the connection."""
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)

    def read(self) -> Any:
        """Return the next reply. Raises ConnectionError if the server closes the connection first."""
        while (reply := self._reader.gets()) is self._missing:
            data = self.socket.recv(1 << 20)
            if not data:
                raise ConnectionError("closed")
            self._reader.feed(data)
        return reply

    def call(self, *argv: bytes) -> Any:
        self.send(array(*argv))
        return self.read()

    def drain(self) -> bytes:
        """Return all bytes until the server closes the connection."""
        received = bytearray()
        try:
            while data := self.socket.recv(1 << 20):
                received += data
        except ConnectionResetError:
            pass  # the server closed with unread data
        return bytes(received)

    @property
    def closed(self) -> bool:
        """Return whether the server has closed the connection. Discards any received data."""
        try:
            while select.select([self.socket], [], [], 0)[0]:
                if not self.socket.recv(1 << 20):
                    return True
        except OSError:
            return True
        return False


class Bystander:
    """A background client that continuously acquires and releases a lock, and sends PING."""

    def __init__(self, link: Link, server_pid: int) -> None:
        self._server_pid = server_pid
        self.slowest_s = 0.0
        self.rounds = 0
        self.error: BaseException | None = None
        self._link = link
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._work, name="bystander", daemon=True)
        self._thread.start()

    def _work(self) -> None:
        try:
            while not self._stopped.wait(0.005):
                self._time(b"PING")
                assert self._time(b"LOCK.ACQUIRE", b"bystander", b"me")[1] == b"granted"
                assert self._time(b"LOCK.RELEASE", b"bystander", b"me")[1] == 1
                self.rounds += 1
        except BaseException as error:  # noqa: BLE001 - a thread's error is raised by `check`
            self.error = error

    def _time(self, *argv: bytes) -> Any:
        begun = cpu_s_of(self._server_pid)
        reply = self._link.call(*argv)
        self.slowest_s = max(self.slowest_s, cpu_s_of(self._server_pid) - begun)
        return reply

    def check(self, latency_s_max: float) -> None:
        """Assert that the client was served promptly throughout, and is still being served."""
        rounds, deadline = self.rounds, time.monotonic() + DEADLINE_S
        while self.rounds < rounds + 2 and self.error is None:
            assert time.monotonic() < deadline, "another client is no longer served"
            self._stopped.wait(0.002)
        if self.error is not None:
            raise AssertionError("another client was not served") from self.error
        assert self.slowest_s < latency_s_max, (
            f"another client waited {self.slowest_s:.1f} CPU seconds"
        )

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join(DEADLINE_S)
        self._link.close()


class Server(ServerProcess):
    """A server that runs for the duration of a `with` block. launch.py describes `constants`."""

    def __init__(
        self,
        directory: Path,
        *arguments: str,
        constants: dict[str, Any] | None = None,
        password: bytes = b"",
    ) -> None:
        self._bystander: Bystander | None = None
        self._links: list[Link] = []
        if password:
            arguments += ("--requirepass", password.decode())
        launch = (sys.executable, "-P", _LAUNCH, json.dumps(constants or {}))
        super().__init__(directory, *arguments, through=launch)
        self.password = password.decode()

    def __enter__(self) -> Server:
        self.start()
        eventually(lambda: "is the leader" in self.log(), "the last line of the startup log")
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Shut the server down gracefully, unless it has already exited."""
        if self._bystander is not None:
            self._bystander.stop()
        try:
            if self.running:
                self.signal(signal.SIGCONT)
                assert self.terminate() == 0, self.log()
        finally:
            self.discard()
            for link in self._links:
                link.close()

    def connect(self) -> Link:
        link = Link(self.port)
        self._links.append(link)
        return link

    def authenticated(self) -> Link:
        link = self.connect()
        if self.password:
            assert link.call(b"AUTH", self.password.encode()) == b"OK"
        return link

    def memory_mb(self, field: str = "VmRSS") -> float:
        """Return the resident memory in MB, or its peak if `field` is `VmHWM`."""
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith(field + ":"):
                return int(line.split()[1]) / 1024
        raise AssertionError("no such field")

    @property
    def peak_mb(self) -> float:
        return self.memory_mb("VmHWM")

    @property
    def clients(self) -> int:
        """Return the number of client connections, excluding the one used to ask.

        An overloaded server may reject or close that connection too.
        """
        for _ in range(50):
            with contextlib.suppress(ConnectionError), self.authenticated() as link:
                info = link.call(b"INFO", b"clients")
                if isinstance(info, bytes):  # not an error reply
                    found = re.search(rb"connected_clients:(\d+)", info)
                    return int(found[1]) - 1  # type: ignore[index]
        raise ConnectionError("the server closes every connection")

    @property
    def log_lines(self) -> list[str]:
        """The log lines, excluding the audit log's line for each administrative command."""
        return [line for line in self.log().splitlines() if "[info     ] audit" not in line]

    @contextlib.contextmanager
    def watched(
        self,
        *,
        grows_mb_max: float = 32,
        lines_max: int = 3,
        latency_s_max: float = LATENCY_S_MAX,
    ) -> Iterator[Bystander]:
        """Check the server's latency, memory growth and log volume for the duration of the block."""
        if self._bystander is None:
            self._bystander = Bystander(self.authenticated(), self.pid)
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")  # reset the peak memory counter
        before_mb, lines = self.memory_mb(), len(self.log_lines)
        self._bystander.slowest_s = 0.0
        yield self._bystander
        assert self.running, self.log()
        self._bystander.check(latency_s_max)
        grown_mb = self.peak_mb - before_mb
        assert grown_mb < grows_mb_max, f"grew by {grown_mb:.0f} MB"
        # Each unsupported name or size gets a line. test_unsupported_log.py checks the bound on those lines.
        ignored = re.compile("snapshot taken|unsupported (command|script|size)")
        new = [line for line in self.log_lines[lines:] if not ignored.search(line)]
        assert len(new) <= lines_max, "\n".join(new[:50])
        self.assert_clean_log()


def array(*argv: bytes) -> bytes:
    """Encode a command as a RESP array."""
    parts = [b"*%d\r\n" % len(argv)]
    parts += [b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in argv]
    return b"".join(parts)
