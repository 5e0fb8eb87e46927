"""Deadlock detection: search the wait-for graph for a cycle that a new wait would close.

Pure. The graph has edges from each blocked owner to the lock's holders, and to the owners ahead of it in the
queue. Two kinds of waits have no edges: waits for a semaphore with several permits, because any holder can
make room, and non-blocking waits, because their owners can still make progress. Within a queue, edges stop at
the nearest blocked waiter ahead, which itself waits for the rest, so a long queue forms a chain.

A multi-lock waiter has the same index in all of its queues, so such waiters never form a cycle among
themselves. False positives are possible: an owner with several connections can wait on one and release on
another, but its cycle is still rejected.

Teams with separate keys may use the same owner names, so the graph has only the locks that the requesting
user may write. A cycle then neither stems from another team's waits, nor names its keys.

A waiter is blocked if its `ticket` is not 0. `limit` is a semaphore's number of permits, and 0 for other
locks.
"""

from collections import deque
from collections.abc import Callable, Iterator

from resplock import limits
from resplock.state.components.records import QueueEntry
from resplock.state.locks import authorization
from resplock.state.store import Store
from resplock.types import LockName

type WaitEdge = tuple[LockName, bytes]
"""An edge of the wait-for graph: the awaited lock, and the owner that blocks it."""


def find_cycle(store: Store, waiter: QueueEntry) -> tuple[WaitEdge, ...] | None:
    """Return the cycle that a blocked waiter closes, from its owner back to its owner, or None.

    The waiter must already be in its queues. The search gives up after limits.DEADLOCK_STEPS_MAX steps; the
    wait is then allowed, and any deadlock ends with its timeout.
    """
    origin = waiter.owner
    if not waiter.ticket or not may_be_waited_for(store, waiter):
        return None
    sender = b"" if store.legacy.deadlocks_span_users else waiter.sender
    may_write = authorization.write_filter(store, sender)
    predecessors: dict[bytes, tuple[bytes, LockName]] = {}
    frontier = deque([origin])
    steps = 0
    while frontier:
        waiting = frontier.popleft()
        # Even sorting this owner's waiters would exceed the step limit.
        if store.queues.by_owner.count(waiting) > limits.DEADLOCK_STEPS_MAX:
            return None
        for name, other in outgoing_edges(store, waiting, may_write):
            steps += 1
            if steps > limits.DEADLOCK_STEPS_MAX:
                return None
            if other == waiting or other in predecessors:
                continue
            predecessors[other] = (waiting, name)
            if other == origin:
                return reconstruct_cycle(predecessors, origin)
            frontier.append(other)
    return None


def may_be_waited_for(store: Store, waiter: QueueEntry) -> bool:
    """Return whether another owner may be waiting for this waiter's owner. Fast, and almost always False.

    Waiters behind a single-lock waiter can be ignored: they wait for the same holders, so their cycle would
    have existed before. Waiters behind a multi-lock waiter now also wait for its other locks.
    """
    queues = store.queues
    # Another owner may be queued behind one of this owner's other waiters.
    if queues.by_owner.count(waiter.owner) > 1:
        return True
    if len(waiter.names) > 1 and any(
        queues.position(name, waiter) + 1 < queues.count(name) for name in waiter.names
    ):
        return True
    # Too many holds to inspect. Leave the decision to the bounded search.
    if store.owners.count(waiter.owner) > limits.DEADLOCK_STEPS_MAX:
        return True
    return any(queues.count(name) for name in store.owners.unordered_members(waiter.owner))


def outgoing_edges(
    store: Store, owner: bytes, may_write: Callable[[LockName], bool]
) -> Iterator[WaitEdge]:
    """Yield the owner's outgoing edges in the wait-for graph."""
    queues = store.queues
    for index in queues.by_owner.sorted_members(owner):
        waiter = queues.entries[index]
        if not waiter.ticket or waiter.options.limit > 1:
            continue
        for name in waiter.names:
            if not may_write(name):
                yield name, owner  # this edge leads nowhere, but counts toward the step limit
                continue
            lock = store.locks.get(name)
            if lock is not None and lock.limit <= 1:
                for hold in lock.holds:
                    yield name, hold.owner
            for ahead in queues.waiters_ahead(name, waiter):
                yield name, ahead.owner
                if ahead.ticket and ahead.options.limit <= 1:
                    break  # that waiter has edges to the rest of the queue


def reconstruct_cycle(
    predecessors: dict[bytes, tuple[bytes, LockName]], origin: bytes
) -> tuple[WaitEdge, ...]:
    """Reconstruct the cycle from the search's predecessor map."""
    steps: list[WaitEdge] = []
    owner = origin
    while True:
        waiting, name = predecessors[owner]
        steps.append((name, owner))
        owner = waiting
        if owner == origin:
            return tuple(reversed(steps))
