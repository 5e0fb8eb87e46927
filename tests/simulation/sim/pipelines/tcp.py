"""TCP connections in virtual time.

Each direction delivers a prefix of its writes, in order. Writes can arrive long after their sender has closed
the connection or died, as they do through a proxy.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any

from tests.simulation.sim.environment.network import Network
from tests.simulation.sim.environment.world import MS

_RETRANSMIT = 20 * MS
_END = b""


class Endpoint(asyncio.Transport):
    """One end of a connection, with an unlimited send buffer."""

    remote: Endpoint

    def __init__(
        self, network: Network, host: Any, protocol: Any, call: Callable[..., object]
    ) -> None:
        """host: the ID of this end's machine, for partitions.
        call: runs a callback later, in this end's process.
        """
        super().__init__({"peername": ("127.0.0.1", 50_000), "sockname": ("127.0.0.1", 7379)})
        self.host = host
        self.stalled_until = 0
        """The time before which this end receives nothing."""
        self._slow_since, self._slowdown = 0, 1
        self._network, self._world = network, network.world
        self._protocol = protocol
        self._call = call
        self._inbound: deque[tuple[int, bytes]] = deque()
        """The writes in transit to this end, each with its earliest arrival time."""
        self._is_open = self._is_paused = self._is_closing = self._is_scheduled = False

    def connect(self, remote: Endpoint) -> None:
        """Open the connection. The remote end accepts it when the first bytes arrive."""
        self.remote, remote.remote = remote, self
        self._open()

    def _open(self) -> None:
        self._is_open = True
        self._protocol.connection_made(self)

    def reset(self, *, loses_writes: bool = False) -> None:
        """Break the connection at this end. The other end learns of it after the writes that survive."""
        if loses_writes and not self._is_closing:
            self.remote._inbound.clear()
        self.close()

    def vanish(self) -> None:
        """Close this end silently, as in a power failure."""
        self._is_closing = True

    def slow_down(self, factor: int) -> None:
        """Stretch the gaps between later arrivals by `factor`, as a saturated link does."""
        self._slow_since, self._slowdown = self._world.now, factor

    def restore_speed(self) -> None:
        """Undo `slow_down`, and deliver the queued writes."""
        if self._slowdown > 1:
            self._slowdown = 1
            self._inbound = deque((self._world.now, data) for _, data in self._inbound)

    def _schedule(self, delay_us: int = 0) -> None:
        if self._inbound and not (self._is_scheduled or self._is_paused or self._is_closing):
            self._is_scheduled = True
            self._world.after(max(self._inbound[0][0] - self._world.now, delay_us), self._arrive)

    def _arrive(self) -> None:
        is_blocked = not self._network.can_send(self.remote.host, self.host)
        if is_blocked or self._world.now < self.stalled_until:
            self._is_scheduled = False
            self._schedule(_RETRANSMIT)
        else:
            self._call(self._read)

    def _read(self) -> None:
        self._is_scheduled = False
        while self._inbound and self._inbound[0][0] <= self._world.now:
            if self._is_paused or self._is_closing:
                return
            if not self._is_open:
                self._open()
            elif data := self._inbound.popleft()[1]:
                self._protocol.data_received(data)
            else:
                self.close()
        self._schedule()

    def _transmit(self, data: bytes) -> None:
        now, remote = self._world.now, self.remote
        queued_us = (now - remote._slow_since) * (remote._slowdown - 1)
        remote._inbound.append((now + queued_us + self._network.delay_us(), data))
        remote._schedule()

    # --- asyncio.Transport ------------------------------------------------------------------------

    def write(self, data: Any) -> None:
        if data and not self._is_closing:
            self._transmit(bytes(data))

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._transmit(_END)
            if self._is_open:
                self._call(self._protocol.connection_lost, None)

    abort = close

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        self._schedule()

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing, because writes never block."""
