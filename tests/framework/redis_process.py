"""Run a private redis-server on a Unix socket, as the reference for differential tests."""

from __future__ import annotations

import contextlib
import socket
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.framework.tools import find_tool


class RedisProcess:
    """A redis-server that runs until `stop`. It opens no TCP port and persists nothing."""

    def __init__(self) -> None:
        # Avoid tmp_path, because Unix socket paths are limited to about 100 bytes.
        self._directory = tempfile.TemporaryDirectory(prefix="resplock-")
        self._path = str(Path(self._directory.name) / "s")
        options = f"--port 0 --unixsocket {self._path} --dir {self._directory.name}"
        self._process = subprocess.Popen(
            [find_tool("redis-server"), *options.split(), "--appendonly", "no", "--save", ""],
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self._process.stdout is not None
        log = []
        for line in self._process.stdout:
            log.append(line)
            if "ready to accept connections" in line.lower():
                return
        pytest.fail("redis-server did not start:\n" + "".join(log))

    def connect(self) -> socket.socket:
        """Open a connection with a read timeout."""
        link = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        link.settimeout(20)
        link.connect(self._path)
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
        self._process.terminate()
        self._process.communicate(timeout=20)
        self._directory.cleanup()
