"""Throttle the TLS handshakes of one port.

I/O layer. A handshake takes about 1 ms of CPU time, mostly for a signature. When thousands of clients connect
at once, as after a failover, their handshakes would block the event loop for seconds, and the other nodes
would elect a new leader. Handshakes therefore get only `limits.TLS_MS_PER_TURN` per event loop iteration.

The queue can then be longer than the clients' timeouts. Served in arrival order, it would only ever answer
clients that have given up and reconnected, and would lock out a holder that needs a new connection to renew.
So the throttle:

- spends no signature on a client that has disconnected (`TlsLayer.advance_handshake`);
- yields most of its time while connections wait in the kernel's accept queue, which is strictly in order;
- does not queue a handshake's later steps behind new handshakes;
- starts the oldest and the newest waiting handshake in turn. The newest is the least likely to time out, and
  the oldest must not starve.

A handshake times out after `limits.TLS_HANDSHAKE_S_MAX`. If too many are pending, the oldest is closed.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import Callable
from time import monotonic

import structlog

from resplock import limits
from resplock.server.tls.layer import TlsLayer

logger = structlog.get_logger()

_SWEEP_INTERVAL_S = 1.0
_MS_PER_TURN_WHILE_ACCEPTING = 1
"""Each iteration accepts a fixed number of connections, so only shorter iterations accept them faster."""


class HandshakeThrottle:
    """The connections of one port that have not completed their handshake.

    A step is one call of `TlsLayer.advance_handshake`. Its size is the number of bytes that it reads.
    """

    def __init__(
        self, capacity: Callable[[], int], failed: Callable[[TlsLayer, str], None]
    ) -> None:
        """capacity: returns the maximum number of pending handshakes.
        failed: called with the connection and the reason when a handshake fails.
        """
        self._capacity = capacity
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._pending: dict[TlsLayer, int] = {}  # sweep counts, oldest connection first
        self._starting: deque[tuple[TlsLayer, int]] = deque()
        """The queued steps, with their sizes, of the connections to which nothing was sent yet."""
        self._continuing: deque[tuple[TlsLayer, int]] = deque()
        """The other queued steps."""
        # A started handshake has one more step, so `_continuing` needs every second turn to keep up.
        self._rotation = itertools.cycle(
            [
                (self._starting, self._starting.popleft),
                (self._continuing, self._continuing.popleft),
                (self._starting, self._starting.pop),
                (self._continuing, self._continuing.popleft),
            ]
        )
        self._waiting_bytes = 0
        self._accepted = 0
        """The connections that were registered since the last `_run`."""
        self._sweep_timer: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        """Return the number of connections without a complete handshake."""
        return len(self._pending)

    def register(self, layer: TlsLayer) -> None:
        """Register a new connection, and close the oldest if there are too many."""
        self._pending[layer] = 0
        self._accepted += 1
        if len(self._pending) > self._capacity():
            self._drop(next(iter(self._pending)), "too many connections")
        if self._sweep_timer is None:
            self._sweep_timer = self._loop.call_later(_SWEEP_INTERVAL_S, self._sweep)

    def step(self, layer: TlsLayer, size: int) -> None:
        """Queue the next handshake step. Close the connection if too many bytes are already queued."""
        if self._waiting_bytes + size > limits.TLS_PENDING_BYTES_MAX:
            self._drop(layer, "too much data is queued for TLS handshakes")
            return
        if not (self._starting or self._continuing):  # otherwise `_run` is already scheduled
            self._loop.call_soon(self._run)
        (self._continuing if layer.has_sent else self._starting).append((layer, size))
        self._waiting_bytes += size

    def finished(self, layer: TlsLayer, error: str) -> None:
        """Forget a connection whose handshake is complete or has failed."""
        if self._pending.pop(layer, None) is not None and error:
            self._failed(layer, error)

    def close(self) -> None:
        """Close all connections whose handshake is not complete."""
        if self._sweep_timer is not None:
            self._sweep_timer.cancel()
        for layer in list(self._pending):
            self._pending.pop(layer, None)
            layer.abort()

    def _run(self) -> None:
        """Run queued handshake steps until this iteration's time budget is used up."""
        # A full iteration's worth of new connections suggests that more wait in the accept queue.
        is_accepting, self._accepted = self._accepted >= limits.ACCEPTED_PER_TURN, 0
        budget_ms = _MS_PER_TURN_WHILE_ACCEPTING if is_accepting else limits.TLS_MS_PER_TURN
        deadline_s = monotonic() + budget_ms / 1000
        while self._starting or self._continuing:
            queue, take = next(self._rotation)
            if not queue:
                continue
            layer, size = take()
            self._waiting_bytes -= size
            try:
                layer.advance_handshake()
            except AssertionError:
                raise
            except Exception:  # from the inner protocol's callbacks
                logger.exception("closed a connection because of an error after its TLS handshake")
                layer.abort()
            if monotonic() >= deadline_s:
                break
        if self._starting or self._continuing:
            self._loop.call_soon(self._run)

    def _sweep(self) -> None:
        """Close connections whose handshake has timed out.

        Sweeps are counted instead of elapsed time, so that a pause of this process is not blamed on the
        client. Time spent waiting in the queue does not count either.
        """
        self._sweep_timer = None
        waiting = {layer for layer, _ in (*self._starting, *self._continuing)}
        for layer, sweeps in list(self._pending.items()):
            if layer in waiting:
                continue
            self._pending[layer] = sweeps + 1
            if sweeps >= limits.TLS_HANDSHAKE_S_MAX:
                self._drop(layer, "the TLS handshake timed out")
        if self._pending:
            self._sweep_timer = self._loop.call_later(_SWEEP_INTERVAL_S, self._sweep)

    def _drop(self, layer: TlsLayer, reason: str) -> None:
        self.finished(layer, reason)
        layer.abort()
