"""RESP clients that do nothing wrong, and check that they keep their locks (H16), and the load around them.

The checks use only what the clients sent and were told, and the bounds in docs/safety.md.
"""

import asyncio
from collections import deque
from typing import TYPE_CHECKING, Any

import hiredis

from tests.framework.wire import command
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.pipelines.tcp import Endpoint

if TYPE_CHECKING:
    from tests.simulation.sim.pipelines.steady_scenario import SteadySimulation

_TTL = 10 * S
_MANY_LOCKS = 500
_RETRY = 50 * MS
_READ_MAX = 1 * S
_PENDING: Any = "PENDING"


class SteadyClient(asyncio.Protocol):
    """One connection to a node."""

    def __init__(self, simulation: SteadySimulation, name: str) -> None:
        self.name = name
        self._simulation, self._world = simulation, simulation.world
        self._reader = hiredis.Reader(notEnoughData=_PENDING)
        self._sent_at = 0
        self.token = 0
        """The fencing token of the client's lock; 0 while it has none."""
        self.is_excused = False
        """Whether the client has left, or an event is outside the bounds of the guarantee."""

    def connection_made(self, transport: Any) -> None:
        self.transport: Endpoint = transport
        self.start()

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not _PENDING:
            self.on_reply(reply)

    def start(self) -> None:
        """Send the first command."""

    def on_reply(self, reply: Any) -> None:
        """Handle a reply."""

    def send(self, line: str) -> None:
        self._sent_at = self._world.now
        self.transport.write(command(*line.split()))

    def fail(self, problem: str) -> None:
        if not self.is_excused:
            raise Violation(f"H16: {self.name} {problem}")


class RenewingHolder(SteadyClient):
    """Renews its lock after a third of the TTL, like the official clients."""

    def start(self) -> None:
        self.send(f"LOCK.ACQUIRE {self.name} me TTL {_TTL // MS}")

    def _renew(self) -> None:
        self.send(f"LOCK.RENEW {self.name} me VERSION {self.token} TTL {_TTL // MS}")

    def on_reply(self, reply: Any) -> None:
        if not isinstance(reply, Exception):
            self.token = self.token or reply[3]
            self._renewed_at = self._sent_at
            self._world.after(max(self._sent_at + _TTL // 3 - self._world.now, 0), self._renew)
            deadline = self._sent_at + _TTL * 98 // 100
            self._world.after(max(deadline - self._world.now, 0), self._check, self._sent_at)
        elif str(reply).startswith(("NOTHELD", "NOTOWNER", "STALE")):
            self.fail(f"renews on time, but gets {reply}")
        else:
            self._world.after(_RETRY, self._renew if self.token else self.start)

    def _check(self, renewed_at: int) -> None:
        if self._renewed_at == renewed_at:
            self.fail("renews on time, but reaches its deadline")


class ManyLocksHolder(SteadyClient):
    """Renews many locks on one connection, all together, after each third of the TTL."""

    def start(self) -> None:
        self._deadlines: dict[int, int] = {}
        self._in_flight: deque[tuple[int, int]] = deque()
        self._request("LOCK.ACQUIRE")

    def _request(self, verb: str) -> None:
        self._in_flight += ((lock, self._world.now) for lock in range(_MANY_LOCKS))
        lines = (f"{verb} {self.name}:{lock} me TTL {_TTL // MS}" for lock in range(_MANY_LOCKS))
        self.transport.write(b"".join(command(*line.split()) for line in lines))
        self._world.after(_TTL // 3, self._request, "LOCK.RENEW")
        self._world.after(_TTL * 98 // 100, self._check)

    def on_reply(self, reply: Any) -> None:
        lock, sent_at = self._in_flight.popleft()
        if not isinstance(reply, Exception):
            self._deadlines[lock] = sent_at + _TTL * 98 // 100

    def _check(self) -> None:
        if lost := sum(self._deadlines.get(n, 0) <= self._world.now for n in range(_MANY_LOCKS)):
            self.fail(f"renews on time, but {lost} of its locks reach their deadline")


class IdleHolder(SteadyClient):
    """Holds a connection-scoped lock, and sends nothing more."""

    def start(self) -> None:
        self.send(f"LOCK.ACQUIRE {self.name} me TTL 0 ONCLOSE RELEASE")

    def on_reply(self, reply: Any) -> None:
        if isinstance(reply, Exception):
            self._world.after(_RETRY, self.start)
        else:
            self.token = reply[3]

    def connection_lost(self, error: Exception | None) -> None:
        if self.token:
            self.fail("holds a connection-scoped lock, but is disconnected")


class Reader(SteadyClient):
    """Checks a lock repeatedly, and expects that no other connection's read delays it (H17)."""

    def start(self) -> None:
        self.send("LOCK.CHECK unrelated 1")

    def on_reply(self, reply: Any) -> None:
        if (waited := self._world.now - self._sent_at) > _READ_MAX:
            raise Violation(f"H17: {self.name} waits {waited // MS} ms for LOCK.CHECK")
        self._world.after(_RETRY, self.start)


class Monitor(SteadyClient):
    """Pipelines reads of one key around DBSIZE, and checks the order of their replies."""

    def start(self) -> None:
        self._expected = [type(None), int, bytes]
        self.send("GET none")
        self._world.after(self._simulation.rng.choice((0, 1 * MS)), self.send, "DBSIZE")
        self._world.after(2 * MS, self.send, "GET permanent")

    def on_reply(self, reply: Any) -> None:
        if type(reply) is not self._expected.pop(0):
            raise Violation(f"H11: {self.name} gets {reply!r} out of order")
        if not self._expected:
            self._world.after(_RETRY, self.start)


class Flooder(SteadyClient):
    """Keeps a full pipeline of writes in flight."""

    def start(self) -> None:
        self.transport.write(command("INCR", "flood") * 1024)

    def on_reply(self, reply: Any) -> None:
        self._simulation.coverage["flooded writes"] += 1
        self.send("INCR flood")
