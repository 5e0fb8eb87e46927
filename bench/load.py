"""Clients that acquire and release locks continuously and count the outcomes of their acquires.

All clients share one thread and one selector, so send and receive times come from the same clock.
Each connection has one request in flight: LOCK.ACQUIRE on a unique name, then LOCK.RELEASE if it
was granted.
"""

from __future__ import annotations

import itertools
import selectors
import time
from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

import hiredis

from bench.client import encode
from bench.cluster import Node

TTL_MS = 30_000
RETRY_S = 0.002
"""The delay after an error reply, so that clients do not flood the cluster during an outage."""
GRANTED = "granted"
LOST = "connection lost"
UNANSWERED = "unanswered"


class Grant(NamedTuple):
    """A successful acquire. Times are from time.perf_counter."""

    node: Node
    """The node that received the request."""
    asked_s: float
    granted_s: float


class _Asker:
    """One client connection and the state of its current request."""

    def __init__(self, node: Node, number: int) -> None:
        self.node = node
        self.connection = node.connect()
        self.connection.setblocking(False)
        self.reader = hiredis.Reader()
        self.owner = f"asker-{number}"
        self.names = itertools.count()
        self.name = ""
        self.holding = False
        self.acquiring = False
        """Whether the last request was an acquire."""
        self.waiting = False
        """Whether the last request still awaits its reply."""
        self.asked_s = 0.0

    def ask(self) -> None:
        """Send the next request: a release if the client holds a lock, otherwise an acquire."""
        self.acquiring = not self.holding
        if self.acquiring:
            self.name = f"{self.owner}:{next(self.names)}"
            request = encode("LOCK.ACQUIRE", self.name, self.owner, "TTL", str(TTL_MS))
        else:
            request = encode("LOCK.RELEASE", self.name, self.owner)
        self.holding = False
        self.waiting = True
        self.asked_s = time.perf_counter()
        self.connection.sendall(request)  # a single small request always fits the send buffer

    def take_reply(self) -> Any:
        """Return the reply, or False if it is incomplete. Raises OSError if the connection is lost."""
        data = self.connection.recv(1 << 16)
        if not data:
            raise ConnectionResetError
        self.reader.feed(data)
        return self.reader.gets()


class Load:
    """A context manager that connects `clients_per_node` clients to each node."""

    def __init__(self, nodes: list[Node], clients_per_node: int) -> None:
        self.outcomes: Counter[str] = Counter()
        """The number of acquires by outcome: a reply status, an error code, LOST or UNANSWERED."""
        self.grants: list[Grant] = []
        """The grants since the last call to `forget`, in reply order."""
        self._nodes = nodes
        self._clients_per_node = clients_per_node
        self._numbers = itertools.count()
        self._askers: list[_Asker] = []
        self._selector = selectors.DefaultSelector()
        self._retries: list[tuple[float, _Asker]] = []
        self._stopping = False

    def __enter__(self) -> Load:
        self.connect()
        return self

    def __exit__(self, *_: object) -> None:
        for asker in list(self._askers):
            self._drop(asker)
        self._selector.close()

    def connect(self) -> None:
        """Open connections until each node has `clients_per_node` of them, replacing lost ones."""
        for node in self._nodes:
            there = sum(asker.node is node for asker in self._askers)
            for _ in range(self._clients_per_node - there):
                asker = _Asker(node, next(self._numbers))
                self._askers.append(asker)
                self._selector.register(asker.connection, selectors.EVENT_READ, asker)

    def forget(self) -> None:
        """Clear the recorded grants."""
        self.grants.clear()

    def run(self, seconds: float) -> None:
        """Generate load for `seconds`."""
        self.run_until(lambda: False, seconds)

    def run_until(self, done: Callable[[], bool], seconds_max: float) -> bool:
        """Generate load until `done()` is true. Return False if `seconds_max` elapses first."""
        self._stopping = False
        self._retries.clear()
        for asker in list(self._askers):
            if not asker.waiting:
                self._ask(asker)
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
        while any(asker.waiting for asker in self._askers):
            left = deadline - time.perf_counter()
            if left <= 0:
                break
            self._turn(left)
        self._retries.clear()
        for asker in [asker for asker in self._askers if asker.waiting]:
            self._lose(asker, UNANSWERED)

    def _turn(self, seconds_max: float) -> None:
        if self._retries:
            seconds_max = min(seconds_max, max(0.0, self._retries[0][0] - time.perf_counter()))
        for key, _ in self._selector.select(seconds_max):
            self._receive(key.data)
        while self._retries and self._retries[0][0] <= time.perf_counter():
            _, asker = self._retries.pop(0)
            self._ask(asker)

    def _ask(self, asker: _Asker) -> None:
        try:
            asker.ask()
        except OSError:
            self._lose(asker, LOST)

    def _receive(self, asker: _Asker) -> None:
        try:
            reply = asker.take_reply()
        except OSError:
            self._lose(asker, LOST)
            return
        if reply is False:
            return
        asker.waiting = False
        if asker.acquiring:
            outcome = outcome_of(reply)
            self.outcomes[outcome] += 1
            asker.holding = outcome == GRANTED
            if asker.holding:
                self.grants.append(Grant(asker.node, asker.asked_s, time.perf_counter()))
        if self._stopping:
            return
        if isinstance(reply, hiredis.HiredisError):
            self._retries.append((time.perf_counter() + RETRY_S, asker))
        else:
            self._ask(asker)

    def _lose(self, asker: _Asker, outcome: str) -> None:
        if asker.waiting and asker.acquiring:
            self.outcomes[outcome] += 1
        self._drop(asker)

    def _drop(self, asker: _Asker) -> None:
        self._selector.unregister(asker.connection)
        asker.connection.close()
        self._askers.remove(asker)
        self._retries = [(at, other) for at, other in self._retries if other is not asker]


def outcome_of(reply: Any) -> str:
    """Return the outcome of an acquire: its status, such as `granted`, or its error code."""
    if isinstance(reply, hiredis.HiredisError):
        return str(reply).split(" ", 1)[0]
    status: bytes = reply[1]
    return status.decode()


def longest_gap(grants: list[Grant], began_s: float, ended_s: float) -> float:
    """Return the longest interval without a grant between `began_s` and `ended_s`."""
    inside = [grant.granted_s for grant in grants if began_s < grant.granted_s < ended_s]
    moments = [began_s, *inside, ended_s]
    return max(later - earlier for earlier, later in itertools.pairwise(moments))
