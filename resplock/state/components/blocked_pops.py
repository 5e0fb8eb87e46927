"""Clients that are blocked on lists and sorted sets (BLPOP and similar commands), and pending deliveries.

Pure. Snapshots store the waits and the deliveries. Everything else is derived, and rebuilt on restore.
`resplock.state.redis.blocking_pops` implements the commands.

Invariants (`check` verifies the indexes):

- a blocked client is in the queue of each of its keys, in log order;
- an item that was popped for a client stays in `deliveries` until the client's node reports the outcome.
"""

from collections import OrderedDict

from resplock.operations import (
    ClientId,
    CollectionType,
)
from resplock.state.components.memory import (
    MemoryMeter,
)
from resplock.state.components.pop_records import BlockedPop, Delivery
from resplock.state.containers.multimap import ClientMultiMap
from resplock.state.containers.timers import Timers
from resplock.types import LockName


class BlockedPops:
    """All blocked pops and pending deliveries."""

    __slots__ = (
        "_memory",
        "_queues",
        "by_client",
        "deliveries",
        "queued_count",
        "ready_keys",
        "timers",
        "waits",
    )

    def __init__(self, memory: MemoryMeter) -> None:
        self._memory = memory
        self.waits: dict[int, BlockedPop] = {}
        """The blocked pops by ticket, in log order."""
        self._queues: dict[tuple[CollectionType, LockName], OrderedDict[int, None]] = {}
        """The tickets that wait on each (type, key), in log order."""
        self.queued_count = 0
        """The total length of all queues. A wait counts once for each of its keys."""
        self.by_client: ClientMultiMap[int] = ClientMultiMap()
        """The tickets of each client's waits and deliveries."""
        self.timers: Timers[int] = Timers(self.deadline_of)
        self.deliveries: dict[int, Delivery] = {}
        """The pending deliveries by ticket."""
        self.ready_keys: list[LockName] = []
        """Keys that the current operation has created and that clients are blocked on."""

    def __len__(self) -> int:
        """Return the number of records in a snapshot."""
        return len(self.waits) + len(self.deliveries)

    # --- waits -----------------------------------------------------------------------------------

    def add(self, wait: BlockedPop) -> None:
        """Add a wait, which must be newer than all others."""
        self.waits[wait.ticket] = wait
        self._memory.used_bytes += wait.memory_bytes
        for name in wait.operation.sources:
            queue = self._queues.setdefault((wait.operation.kind, name), OrderedDict())
            queue[wait.ticket] = None
        self.queued_count += len(wait.operation.sources)
        self.by_client.add(wait.client, wait.ticket)
        if wait.deadline_ms:
            self.timers.add(wait.ticket, wait.deadline_ms)

    def remove(self, wait: BlockedPop) -> None:
        """Remove a wait from the queues of all its keys."""
        del self.waits[wait.ticket]
        self._memory.used_bytes -= wait.memory_bytes
        # A command may name a key twice. The order does not affect the result.
        for name in set(wait.operation.sources):
            queue = self._queues[wait.operation.kind, name]
            del queue[wait.ticket]
            if not queue:
                del self._queues[wait.operation.kind, name]
        self.queued_count -= len(wait.operation.sources)
        self.by_client.remove(wait.client, wait.ticket)
        if wait.deadline_ms:
            self.timers.remove(wait.ticket, wait.deadline_ms)

    def count(self, kind: CollectionType, name: LockName) -> int:
        """Return the number of clients that are blocked on this key and type."""
        queue = self._queues.get((kind, name))
        return len(queue) if queue is not None else 0

    def front(self, kind: CollectionType, name: LockName) -> BlockedPop | None:
        """Return the oldest wait on this key and type, or None."""
        queue = self._queues.get((kind, name))
        return self.waits[next(iter(queue))] if queue is not None else None

    def key_created(self, name: LockName) -> None:
        """Add a newly created collection key to `ready_keys` if clients are blocked on it."""
        if self.waits and not self._queues.keys().isdisjoint((("list", name), ("zset", name))):
            self.ready_keys.append(name)

    def deadline_of(self, ticket: int) -> int:
        """Return a wait's deadline, or 0. `timers` uses it to recognize stale entries."""
        wait = self.waits.get(ticket)
        return wait.deadline_ms if wait is not None else 0

    # --- deliveries ------------------------------------------------------------------------------

    def put_delivery(self, delivery: Delivery) -> None:
        """Add a delivery, or replace the delivery with the same ticket."""
        if (replaced := self.deliveries.get(delivery.ticket)) is not None:
            self._memory.used_bytes -= replaced.memory_bytes
        self._memory.used_bytes += delivery.memory_bytes
        self.deliveries[delivery.ticket] = delivery
        self.by_client.add(delivery.client, delivery.ticket)

    def pop_delivery(self, ticket: int) -> Delivery | None:
        """Remove and return a delivery, or return None if it no longer exists."""
        delivery = self.deliveries.pop(ticket, None)
        if delivery is not None:
            self.by_client.remove(delivery.client, ticket)
            self._memory.used_bytes -= delivery.memory_bytes
        return delivery

    def check(self) -> None:
        """Assert the invariants by recomputing all derived state. Slow; for tests only."""
        assert not self.ready_keys, "ready key was not served before the next operation"
        queues: dict[tuple[CollectionType, LockName], list[int]] = {}
        by_client: dict[ClientId, list[int]] = {}
        for ticket, wait in self.waits.items():
            assert ticket == wait.ticket not in self.deliveries, (
                "blocked client also has a pending delivery"
            )
            for name in dict.fromkeys(wait.operation.sources):
                queues.setdefault((wait.operation.kind, name), []).append(ticket)
        clients = [(each.client, each.ticket) for each in self.waits.values()]
        clients += [(each.client, each.ticket) for each in self.deliveries.values()]
        for client, ticket in clients:
            by_client.setdefault(client, []).append(ticket)
        assert queues == {key: list(queue) for key, queue in self._queues.items()}, (
            "queues do not match the blocked clients"
        )
        queued_count = sum(len(wait.operation.sources) for wait in self.waits.values())
        assert queued_count == self.queued_count, "queue entry count is incorrect"
        assert by_client.keys() == self.by_client.keys, (
            "ticket index has unknown or missing clients"
        )
        for client, tickets in by_client.items():
            assert self.by_client.sorted_members(client) == sorted(tickets), (
                "ticket index of a client is incorrect"
            )
