"""Clients that queue for one lock with LOCK.ACQUIRE ... WAIT and release it as soon as it is granted.

The first client holds the lock and the others wait. Each release grants the lock to the next
waiter, so handovers happen one at a time. All clients share one thread and one selector, so the
times of a release, its reply and the next grant come from the same clock.
"""

import selectors
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

import hiredis

from bench.clients.client import Client, checked, encode
from bench.systems.cluster import Node
from bench.systems.servers import BenchError

TTL_MS = 3_600_000
WAIT_MS = 600_000
DEADLINE_S = 60.0
"""The timeout for every wait in this module."""
ENQUEUE_BATCH = 500
"""The number of waiters that join the queue per batch, which limits the requests in flight."""
POLL_S = 0.002


class Handover(NamedTuple):
    """The timestamps of one handover, from time.perf_counter."""

    sent_s: float
    """When the holder sent its release."""
    acknowledged_s: float
    """When the holder read the reply to its release."""
    granted_s: float
    """When the next owner read its grant."""


class Waiter:
    """One client connection that waits for the lock and then releases it."""

    __slots__ = ("acknowledged_s", "connection", "node", "owner", "reader", "release", "sent_s")

    def __init__(self, node: Node, number: int, name: str) -> None:
        self.node = node
        self.owner = f"waiter-{number}"
        self.connection = node.connect()
        self.reader = hiredis.Reader()
        self.release = encode("LOCK.RELEASE", name, self.owner)
        self.sent_s = 0.0
        """When this client sent its release; 0 until then."""
        self.acknowledged_s = 0.0

    def send_acquire(self, name: str) -> None:
        """Send a blocking LOCK.ACQUIRE without reading the reply."""
        self.sent_s = self.acknowledged_s = 0.0
        times = ("TTL", str(TTL_MS), "WAIT", str(WAIT_MS))
        self.connection.sendall(encode("LOCK.ACQUIRE", name, self.owner, *times))

    def replies(self) -> Iterator[dict[str, Any]]:
        """Read from the socket once, and yield each complete reply as a dict. Raises ErrorReply."""
        data = self.connection.recv(1 << 16)
        if not data:
            raise BenchError(f"{self.node.id} closed the connection of {self.owner}")
        self.reader.feed(data)
        while (reply := self.reader.gets()) is not False:
            found = checked(reply, f"to {self.owner} {self.node.id}")
            yield dict(zip((field.decode() for field in found[::2]), found[1::2], strict=True))


class Waiters:
    """A context manager that connects one holder and `count` waiters, round-robin across `nodes`."""

    def __init__(self, nodes: list[Node], count: int, name: str) -> None:
        """`name` is the lock to wait for. No other client may use it."""
        self.count = count
        self._nodes = nodes
        self._name = name
        self._all: list[Waiter] = []
        self._selector = selectors.DefaultSelector()
        self._holder: Waiter | None = None
        self._releasing: Waiter | None = None
        """The client that sent the most recent release."""
        self._handed_over: list[tuple[Waiter, float]] = []
        """For each handover, the releasing client and the time at which the next owner read its grant."""
        self._promoted: set[bytes] = set()
        """The owners that release replies have reported as `promoted`."""
        self._is_drained = False
        """Whether a release has promoted no waiter, which means that the queue is empty."""
        self._granted: set[bytes] = set()

    def __enter__(self) -> Waiters:
        for number in range(self.count + 1):
            node = self._nodes[number % len(self._nodes)]
            waiter = Waiter(node, number, self._name)
            self._all.append(waiter)
            self._selector.register(waiter.connection, selectors.EVENT_READ, waiter)
            waiter.connection.sendall(b"PING\r\n")
            if waiter.connection.recv(64) != b"+PONG\r\n":
                raise BenchError(f"{node.id} does not serve {waiter.owner}")
        return self

    def __exit__(self, *_: object) -> None:
        for waiter in self._all:
            waiter.connection.close()
        self._selector.close()

    def enqueue_all(self) -> None:
        """Let the first client acquire the lock, queue the others, and wait until every node sees them."""
        first, *others = self._all
        first.send_acquire(self._name)
        (granted,) = first.replies()
        if granted["status"] != b"granted":
            raise BenchError(f"the lock is not free: {granted}")
        self._holder = first
        self._releasing, self._is_drained = None, False
        self._handed_over, self._promoted, self._granted = [], set(), set()
        for begin in range(0, len(others), ENQUEUE_BATCH):
            part = others[begin : begin + ENQUEUE_BATCH]
            for waiter in part:
                waiter.send_acquire(self._name)
            self._wait_for_queue_length(begin + len(part))

    def hand_over_once(self, listen_s: float) -> int:
        """Release the lock once, and count the grants that arrive up to `listen_s` after the first one."""
        self._release()
        told = 0
        until_s = time.perf_counter() + DEADLINE_S
        while (left_s := until_s - time.perf_counter()) > 0:
            for key, _ in self._selector.select(left_s):
                if (more := self._receive(key.data)) and not told:
                    until_s = time.perf_counter() + listen_s
                told += more
        if not told:
            raise BenchError(f"no waiter was granted the lock within {DEADLINE_S:.0f} s")
        return told

    def hand_over_all(self) -> list[Handover]:
        """Pass the lock through the rest of the queue, and return those handovers."""
        done = len(self._handed_over)
        self._release()
        deadline_s = time.perf_counter() + DEADLINE_S
        while not self._is_drained:
            for key, _ in self._selector.select(1.0):
                if self._receive(key.data) and self._holder is not None:
                    self._release()
            if time.perf_counter() > deadline_s:
                raise BenchError(
                    f"only {len(self._granted)} of {self.count} waiters got a grant within {DEADLINE_S:.0f} s"
                )
        if self._promoted != self._granted or len(self._granted) != self.count:
            raise BenchError(
                f"{len(self._promoted)} waiters were promoted, but {len(self._granted)} got a grant"
            )
        return [
            Handover(waiter.sent_s, waiter.acknowledged_s, told_s)
            for waiter, told_s in self._handed_over[done:]
        ]

    def _release(self) -> None:
        waiter, self._holder = self._holder, None
        assert waiter is not None, "the lock has no holder"
        self._releasing = waiter
        waiter.sent_s = time.perf_counter()
        waiter.connection.sendall(waiter.release)

    def _receive(self, waiter: Waiter) -> int:
        """Process one client's pending replies, and return how many of them were grants."""
        told = 0
        for reply in waiter.replies():
            if waiter.sent_s:
                self._on_release_reply(waiter, reply)
            else:
                self._on_grant(waiter, reply)
                told += 1
        return told

    def _on_release_reply(self, waiter: Waiter, reply: dict[str, Any]) -> None:
        waiter.acknowledged_s = time.perf_counter()
        if reply.get("released") != 1:
            raise BenchError(f"unexpected reply to the release by {waiter.owner}: {reply}")
        if reply["promoted"] is None:
            self._is_drained = True
        else:
            self._promoted.add(reply["promoted"])

    def _on_grant(self, waiter: Waiter, reply: dict[str, Any]) -> None:
        now_s = time.perf_counter()
        owner = waiter.owner.encode()
        if reply["status"] != b"granted" or owner in self._granted or self._holder is not None:
            raise BenchError(f"{waiter.owner} was granted the lock out of order: {reply}")
        assert self._releasing is not None
        self._handed_over.append((self._releasing, now_s))
        self._granted.add(owner)
        self._holder = waiter

    def _wait_for_queue_length(self, count: int) -> None:
        deadline_s = time.monotonic() + DEADLINE_S
        for node in self._nodes:
            with Client(node.connect()) as client:
                while (found := client.call_map("RAFT.HEALTH")["waiters"]) != count:
                    if time.monotonic() > deadline_s:
                        raise BenchError(f"{node.id} reports only {found} of {count} waiters")
                    time.sleep(POLL_S)
