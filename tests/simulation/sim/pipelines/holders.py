"""RESP clients with connection-scoped locks, which check that no two believe in the same lock (H14).

A holder believes in its lock for as long as its PINGs get replies, as in docs/locking.md. It uses no `DELAY`,
which would hide an overlap. The checks use only what the clients sent and were told.
"""

import asyncio
from typing import TYPE_CHECKING, Any

import hiredis

from tests.framework.wire import command
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.pipelines.tcp import Endpoint

if TYPE_CHECKING:
    from tests.simulation.sim.pipelines.scenario import HolderSimulation

_PING_INTERVAL = 100 * MS
_HOLD_TIMES = (300 * MS, 60 * S, 60 * S)
_KEYS = ("a", "b", "c")
_PENDING: Any = "PENDING"


class Holder(asyncio.Protocol):
    """One connection, which waits for a lock and holds it. When it closes, the simulation starts another."""

    def __init__(self, simulation: HolderSimulation, name: str) -> None:
        self.name = name
        self._simulation, self._world = simulation, simulation.world
        self._rng = simulation.world.rng(name)
        self._reader = hiredis.Reader(notEnoughData=_PENDING)
        self._key = self._rng.choice(_KEYS)
        self._token = 0
        self._rival_token = 0
        """The highest token that any client had received for the lock when the last PING was sent."""
        self._has_left = False

    def connection_made(self, transport: Any) -> None:
        self.transport: Endpoint = transport
        self._send()

    def connection_lost(self, error: Exception | None) -> None:
        if self._token and not self._has_left:
            self._simulation.coverage["closed holders"] += 1
            if self._simulation.is_calm:
                raise Violation(f"H14: {self.name} is disconnected in a healthy cluster")
        self._world.after(20 * MS, self._simulation.start_client)

    def leave(self) -> None:
        self._has_left = True
        self.transport.close()

    def _send(self) -> None:
        self._rival_token = self._simulation.tokens[self._key]
        acquire = f"LOCK.ACQUIRE {self._key} {self.name} TTL 0 ONCLOSE RELEASE WAIT 5000"
        self.transport.write(command("PING") if self._token else command(*acquire.split()))

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        if (reply := self._reader.gets()) is _PENDING:
            return
        if isinstance(reply, Exception):
            self.leave()
        elif reply == b"PONG":
            if self._rival_token > self._token:
                raise Violation(f"H14: {self.name} gets PONG after a rival was granted {self._key}")
        elif reply[1] == b"granted":
            self._token, tokens = reply[3], self._simulation.tokens
            tokens[self._key] = max(tokens[self._key], self._token)
            self._world.after(self._rng.choice(_HOLD_TIMES), self.leave)
        self._world.after(_PING_INTERVAL, self._send)
