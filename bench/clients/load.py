"""Clients that acquire and release locks continuously and count the outcomes of their acquires.

All clients share one thread and one selector, so send and receive times come from the same clock.
Each connection has one request in flight: LOCK.ACQUIRE on a unique name, then LOCK.RELEASE if it
was granted. On a Redis server, the commands are SET NX PX and DEL.
"""

import itertools
import selectors
import time
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol

import hiredis

from bench.clients.client import encode
from bench.systems.cluster import Member

TTL_MS = 30_000
RETRY_S = 0.002
"""The delay after an error reply, so that clients do not flood the cluster during an outage."""
GRANTED = "granted"
LOST = "connection lost"
UNANSWERED = "unanswered"


class Grant(NamedTuple):
    """A successful acquire. Times are from time.perf_counter."""

    node: Member
    """The node that received the request."""
    sent_s: float
    granted_s: float


class Workload(Protocol):
    """What a failover round needs from its clients. `Load` documents the members."""

    outcomes: Counter[str]
    grants: list[Grant]

    def connect(self) -> None: ...
    def clear_grants(self) -> None: ...
    def run(self, seconds: float) -> None: ...
    def run_until(self, done: Callable[[], bool], seconds_max: float) -> bool: ...
    def drain(self, seconds_max: float) -> None: ...


class _LoadClient:
    """One client connection and the state of its current request."""

    def __init__(self, node: Member, number: int) -> None:
        self.node = node
        self.connection = node.connect()
        self.connection.setblocking(False)
        self.reader = hiredis.Reader()
        self.owner = f"client-{number}"
        self.names = itertools.count()
        self.name = ""
        self.holding = False
        self.acquiring = False
        """Whether the last request was an acquire."""
        self.waiting = False
        """Whether the last request still awaits its reply."""
        self.sent_s = 0.0

    def send_next(self) -> None:
        """Send the next request: a release if the client holds a lock, otherwise an acquire."""
        self.acquiring = not self.holding
        if self.acquiring:
            self.name = f"{self.owner}:{next(self.names)}"
        request = encode(*self._command())
        self.holding = False
        self.waiting = True
        self.sent_s = time.perf_counter()
        self.connection.sendall(request)  # a single small request always fits the send buffer

    def _command(self) -> tuple[str, ...]:
        name, owner, ttl = self.name, self.owner, str(TTL_MS)
        if self.node.mode == "redis":
            return ("SET", name, owner, "NX", "PX", ttl) if self.acquiring else ("DEL", name)
        if self.acquiring:
            return ("LOCK.ACQUIRE", name, owner, "TTL", ttl)
        return ("LOCK.RELEASE", name, owner)

    def read_reply(self) -> Any:
        """Return the reply, or False if it is incomplete. Raises OSError if the connection is lost."""
        data = self.connection.recv(1 << 16)
        if not data:
            raise ConnectionResetError
        self.reader.feed(data)
        return self.reader.gets()


class Load:
    """A context manager that connects `clients_per_node` clients to each node."""

    def __init__(self, nodes: Sequence[Member], clients_per_node: int) -> None:
        self.outcomes: Counter[str] = Counter()
        """The number of acquires by outcome: a reply status, an error code, LOST or UNANSWERED."""
        self.grants: list[Grant] = []
        """The grants since the last call to `clear_grants`, in reply order."""
        self._nodes = nodes
        self._clients_per_node = clients_per_node
        self._numbers = itertools.count()
        self._clients: list[_LoadClient] = []
        self._selector = selectors.DefaultSelector()
        self._retries: list[tuple[float, _LoadClient]] = []
        self._stopping = False

    def __enter__(self) -> Load:
        self.connect()
        return self

    def __exit__(self, *_: object) -> None:
        for client in list(self._clients):
            self._drop(client)
        self._selector.close()

    def connect(self) -> None:
        """Open connections until each node has `clients_per_node` of them, replacing lost ones."""
        for node in self._nodes:
            there = sum(client.node is node for client in self._clients)
            for _ in range(self._clients_per_node - there):
                client = _LoadClient(node, next(self._numbers))
                self._clients.append(client)
                self._selector.register(client.connection, selectors.EVENT_READ, client)

    def clear_grants(self) -> None:
        """Clear the recorded grants."""
        self.grants.clear()

    def run(self, seconds: float) -> None:
        """Generate load for `seconds`."""
        self.run_until(lambda: False, seconds)

    def run_until(self, done: Callable[[], bool], seconds_max: float) -> bool:
        """Generate load until `done()` is true. Return False if `seconds_max` elapses first."""
        self._stopping = False
        self._retries.clear()
        for client in list(self._clients):
            if not client.waiting:
                self._send(client)
        deadline = time.perf_counter() + seconds_max
        while not done():
            left = deadline - time.perf_counter()
            if left <= 0:
                return False
            self._turn(left)
        return True

    def drain(self, seconds_max: float) -> None:
        """Stop sending and wait for pending replies. Drop the connections that get none in time."""
        self._stopping = True
        deadline = time.perf_counter() + seconds_max
        while any(client.waiting for client in self._clients):
            left = deadline - time.perf_counter()
            if left <= 0:
                break
            self._turn(left)
        self._retries.clear()
        for client in [client for client in self._clients if client.waiting]:
            self._lose(client, UNANSWERED)

    def _turn(self, seconds_max: float) -> None:
        if self._retries:
            seconds_max = min(seconds_max, max(0.0, self._retries[0][0] - time.perf_counter()))
        for key, _ in self._selector.select(seconds_max):
            self._receive(key.data)
        while self._retries and self._retries[0][0] <= time.perf_counter():
            _, client = self._retries.pop(0)
            self._send(client)

    def _send(self, client: _LoadClient) -> None:
        try:
            client.send_next()
        except OSError:
            self._lose(client, LOST)

    def _receive(self, client: _LoadClient) -> None:
        try:
            reply = client.read_reply()
        except OSError:
            self._lose(client, LOST)
            return
        if reply is False:
            return
        client.waiting = False
        if client.acquiring:
            outcome = outcome_of(reply)
            self.outcomes[outcome] += 1
            client.holding = outcome == GRANTED
            if client.holding:
                self.grants.append(Grant(client.node, client.sent_s, time.perf_counter()))
        if self._stopping:
            return
        if isinstance(reply, hiredis.HiredisError):
            self._retries.append((time.perf_counter() + RETRY_S, client))
        else:
            self._send(client)

    def _lose(self, client: _LoadClient, outcome: str) -> None:
        if client.waiting and client.acquiring:
            self.outcomes[outcome] += 1
        self._drop(client)

    def _drop(self, client: _LoadClient) -> None:
        self._selector.unregister(client.connection)
        client.connection.close()
        self._clients.remove(client)
        self._retries = [(at, other) for at, other in self._retries if other is not client]


def outcome_of(reply: Any) -> str:
    """Return the outcome of an acquire: its status, such as `granted`, or its error code."""
    if isinstance(reply, hiredis.HiredisError):
        return str(reply).split(" ", 1)[0]
    if not isinstance(reply, list):  # the reply to SET NX
        return GRANTED if reply == b"OK" else "held"
    status: bytes = reply[1]
    return status.decode()


def longest_gap(grants: list[Grant], started_s: float, ended_s: float) -> float:
    """Return the longest interval without a grant between `started_s` and `ended_s`."""
    inside = [grant.granted_s for grant in grants if started_s < grant.granted_s < ended_s]
    moments = [started_s, *inside, ended_s]
    return max(later - earlier for earlier, later in itertools.pairwise(moments))
