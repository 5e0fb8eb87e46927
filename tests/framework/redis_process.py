"""Run redis-server, as the reference for differential tests and the control for fault campaigns."""

import contextlib
import shlex
import socket
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bench.systems.process import Process
from tests.framework.tools import find_tool


class RedisServer(Process):
    """A redis-server or Sentinel that is configured, but not started.

    `settings` are the lines of its configuration file, which Sentinel rewrites after a failover. With port 0,
    it opens no TCP port. `program` replaces the installed redis-server. Without a configuration file, as in
    most containers, the settings are passed as arguments.
    """

    name = "redis-server"

    def __init__(
        self,
        directory: Path,
        *settings: str,
        host: str = "127.0.0.1",
        port: int = 0,
        through: Sequence[str] = (),
        flags: Sequence[str] = (),
        program: Path | None = None,
        has_config_file: bool = True,
    ) -> None:
        self.directory, self.host, self.port = directory, host, port
        self.log_file = directory / "log"
        (directory / "data").mkdir(parents=True)
        lines = [f"bind {host}", f"port {port}", "dir data", *settings]
        if has_config_file:
            config = directory / "redis.conf"
            config.write_text("\n".join([*lines, ""]))
            arguments = [str(config)]
        else:
            arguments = [word for line in lines for word in shlex.split(f"--{line}")]
        self._command = [*through, str(program or find_tool("redis-server")), *arguments, *flags]

    def spawn(self) -> None:
        self.launch(self._command, self.directory)


class RedisProcess(RedisServer):
    """A redis-server on a Unix socket, and optionally a port. It runs until `stop`, and persists nothing."""

    def __init__(self, *settings: str, port: int = 0) -> None:
        find_tool("redis-server")  # may end the test, which must not leave the directory behind
        # Avoid tmp_path, because Unix socket paths are limited to about 100 bytes.
        self._temporary = tempfile.TemporaryDirectory(prefix="resplock-")
        directory = Path(self._temporary.name)
        self.socket_path = str(directory / "s")
        super().__init__(
            directory, f"unixsocket {self.socket_path}", 'save ""', *settings, port=port
        )
        self.spawn()
        self.wait_until(lambda: "ready to accept connections" in self.log().lower())

    def connect(self) -> socket.socket:
        """Open a connection with a read timeout."""
        link = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        link.settimeout(20)
        link.connect(self.socket_path)
        return link

    def exchange(self, data: bytes) -> bytes:
        """Send `data` on a new connection, half-close it, and return all bytes that the server sends."""
        received = bytearray()
        # After a protocol error, Redis may close the connection without reading the rest.
        with self.connect() as link, contextlib.suppress(BrokenPipeError, ConnectionResetError):
            link.sendall(data)
            link.shutdown(socket.SHUT_WR)
            while part := link.recv(65_536):
                received += part
        return bytes(received)

    def stop(self) -> None:
        """Stop the server and remove its directory."""
        self.terminate()
        self._temporary.cleanup()
