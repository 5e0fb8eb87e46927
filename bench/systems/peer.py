"""An external server, such as RedisRaft, to include in bench.compare.

The server must already be running, and must support Redis's SET NX PX and DEL. For a fair
comparison, configure it to sync its log before it replies.
"""

import argparse
import socket
from typing import Self

from bench.clients.client import Client
from bench.systems.servers import BenchError, cpu_s_of

CONNECT_TIMEOUT_S = 5.0


class ExternalServer:
    """The node of an external server that receives the load."""

    mode = "redis"

    def __init__(self, name: str, host: str, port: int) -> None:
        self.name = self.label = name
        self.host, self.port = host, port
        self._pid = 0

    def __enter__(self) -> Self:
        """Check that the server is reachable. Raises BenchError if it is not."""
        try:
            self._info = self._fetch_info()
        except OSError as error:
            raise BenchError(f"{self.name} at {self.host}:{self.port}: {error}") from error
        if self.host.startswith("127."):
            self._pid = int(self._info.get("process_id", 0))
        return self

    def __exit__(self, *_: object) -> None:
        """Leave the server running: the benchmark did not start it."""

    def _fetch_info(self) -> dict[str, str]:
        """Return the fields of INFO server."""
        connection = socket.create_connection((self.host, self.port), timeout=CONNECT_TIMEOUT_S)
        with Client(connection) as client:
            lines = client.call("INFO", "server").decode(errors="replace").splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def version(self) -> str:
        """Return the server's name and Redis version, for the report header."""
        return f"{self.name} (Redis {self._info.get('redis_version', 'unknown')})"

    def processes(self) -> list[Self]:
        """Return the processes whose CPU time is measured: only this node."""
        return [self]

    def cpu_s(self) -> float:
        """Return the server's total CPU time, or 0 if it runs on another machine."""
        return cpu_s_of(self._pid) if self._pid else 0.0


def parse_peer(text: str) -> ExternalServer:
    """Parse NAME=HOST:PORT. Raises argparse.ArgumentTypeError."""
    name, _, address = text.partition("=")
    host, _, port = address.rpartition(":")
    try:
        socket.inet_pton(socket.AF_INET, host)
        number = int(port)
    except OSError, ValueError:
        number = 0
    if not name or name in ("redis", "resplock") or not 0 < number < 65536:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not NAME=HOST:PORT, such as RedisRaft=127.0.0.1:6379; HOST is an IPv4 address"
        )
    return ExternalServer(name, host, number)
