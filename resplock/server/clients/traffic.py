"""Counts the network bytes sent to and received from clients.

I/O layer. It reads the kernel's per-socket counters, so counting adds no cost to commands.
"""

import socket
import struct
from itertools import islice
from typing import Any, Protocol

_TCP_INFO: int | None = getattr(socket, "TCP_INFO", None)
"""The socket option that reports the byte counters. Linux only."""
_TOTALS = struct.Struct("QQ")
_TOTALS_OFFSET = 120
"""The offset of tcpi_bytes_acked and tcpi_bytes_received in `struct tcp_info` (linux/tcp.h)."""
SOCKETS_MAX = 1_000
"""The maximum number of sockets per poll, which takes a few milliseconds. Later polls cover the rest."""


class HasSocket(Protocol):
    """A connection, whose socket is None once it is closed."""

    @property
    def socket(self) -> Any: ...


def socket_byte_counts(client: Any) -> tuple[int, int]:
    """Return how many bytes a socket has sent and received; zeros if unknown."""
    return _read_counters(client) or (0, 0)


def _read_counters(client: Any) -> tuple[int, int] | None:
    if client is None or _TCP_INFO is None:
        return None
    try:
        info = client.getsockopt(socket.IPPROTO_TCP, _TCP_INFO, _TOTALS_OFFSET + _TOTALS.size)
        return _TOTALS.unpack_from(info, _TOTALS_OFFSET)
    except OSError, struct.error:  # QEMU's user-mode emulation returns only four bytes
        return None


def _has_counters() -> bool:
    """Return whether this platform counts the bytes of a TCP socket."""
    try:
        with socket.socket() as probe:
            return _read_counters(probe) is not None
    except OSError:
        return False


class Traffic:
    """The byte totals of all clients since startup or `reset`."""

    def __init__(self) -> None:
        self.is_supported = _has_counters()
        """Whether this platform provides the counters."""
        self.sent = 0
        self.received = 0
        self._last_counts: dict[HasSocket, tuple[int, int]] = {}
        """The last known totals of each open connection, least recently polled first."""

    def add(self, connection: HasSocket) -> None:
        """Start tracking a new connection."""
        self._last_counts[connection] = (0, 0)

    def remove(self, connection: HasSocket) -> None:
        """Add the final byte counts of a connection whose socket is about to close, and stop tracking it."""
        if connection in self._last_counts:
            self._poll_connection(connection)
            del self._last_counts[connection]

    def poll(self) -> None:
        """Poll up to SOCKETS_MAX sockets, and update the totals."""
        for connection in list(islice(self._last_counts, SOCKETS_MAX)):
            self._poll_connection(connection)

    def reset(self) -> None:
        """Reset the totals to 0."""
        self.poll()
        self.sent = self.received = 0

    def _poll_connection(self, connection: HasSocket) -> None:
        before = self._last_counts.pop(connection)
        now = socket_byte_counts(connection.socket)
        # A closed socket reports zeros, which must not lower the totals.
        self._last_counts[connection] = now = (max(now[0], before[0]), max(now[1], before[1]))
        self.sent += now[0] - before[0]
        self.received += now[1] - before[1]
