"""RESP clients that let their locks expire, and check that CLIENT ALIVE tells them in time (H15).

The checks use only what the clients were told, and the limit in docs/locking.md.
"""

import asyncio
from typing import TYPE_CHECKING, Any

import hiredis

from tests.framework.wire import command
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.pipelines.tcp import Endpoint

if TYPE_CHECKING:
    from tests.simulation.sim.pipelines.scenario import WatcherSimulation

_INTERVAL = 100 * MS
_LATE_MAX = 3 * S
_TTLS_MS = (300, 1000, 2000)
_KEYS = ("a", "b", "c", "d")
_PENDING: Any = "PENDING"


class Watcher(asyncio.Protocol):
    """One connection, which acquires a lock and then sends heartbeats until the server closes it."""

    def __init__(self, simulation: WatcherSimulation, name: str) -> None:
        self.name = name
        self._simulation, self._world = simulation, simulation.world
        self._reader = hiredis.Reader(notEnoughData=_PENDING)
        rng = simulation.world.rng(name)
        key, wait = rng.choice(_KEYS), rng.choice(("", "WAIT 1000"))
        self._acquire = f"LOCK.ACQUIRE {key} {name} TTL {rng.choice(_TTLS_MS)} {wait}".split()
        self._register = command("CLIENT", "ALIVE", "60000", name)
        self._heartbeat = rng.choice((command("PING"), self._register))
        self._grants = simulation.grants[key]
        self._token = 0

    def connection_made(self, transport: Any) -> None:
        self.transport: Endpoint = transport
        transport.write(self._register)

    def connection_lost(self, error: Exception | None) -> None:
        self._simulation.coverage["closed watchers"] += bool(self._token)
        self._world.after(20 * MS, self._simulation.start_client)

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        if (reply := self._reader.gets()) is _PENDING:
            return
        if isinstance(reply, Exception):
            self.transport.close()
        elif self._token:
            self._check_belief()
        elif reply != b"OK" and reply[1] == b"granted":
            self._token = reply[3]
            self._grants[self._token] = self._world.now
        self._world.after(_INTERVAL, self._send)

    def _send(self) -> None:
        if self._token:
            self.transport.write(self._heartbeat)
        elif self._simulation.faults.is_stopped:
            self.transport.close()
        else:
            self.transport.write(command(*self._acquire))

    def _check_belief(self) -> None:
        for token, granted_at in self._grants.items():
            if token > self._token and (late := self._world.now - granted_at) > _LATE_MAX:
                raise Violation(
                    f"H15: {self.name} gets a reply {late // MS} ms after a rival's grant"
                )
