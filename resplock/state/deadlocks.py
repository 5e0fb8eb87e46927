"""Deadlock detection: search the wait-for graph for a cycle that a new wait would close.

Pure. The graph has edges from each blocked owner to the lock's holders, and to the owners ahead of it in the
queue. Two kinds of waits have no edges: waits for a semaphore with several permits, because any holder can
make room, and non-blocking waits, because their owners can still make progress. Within a queue, edges stop at
the nearest blocked waiter ahead, which itself waits for the rest, so a long queue forms a chain.

A multi-lock waiter has the same index in all of its queues, so such waiters never form a cycle among
themselves. False positives are possible: an owner with several connections can wait on one and release on
another, but its cycle is still rejected.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from resplock import limits
from resplock.state.ledger import Ledger
from resplock.state.records import Place
from resplock.types import LockName

Step = tuple[LockName, bytes]
"""An edge of the wait-for graph: the awaited lock, and the owner that blocks it."""


def cycle(ledger: Ledger, place: Place) -> tuple[Step, ...] | None:
    """Return the cycle that a blocked waiter closes, from its owner back to its owner, or None.

    The waiter must already be in its queues. The search gives up after limits.DEADLOCK_STEPS_MAX steps; the
    wait is then allowed, and any deadlock ends with its timeout.
    """
    origin = place.owner
    if not place.ticket or not may_be_waited_for(ledger, place):
        return None
    reached_by: dict[bytes, tuple[bytes, LockName]] = {}
    frontier = deque([origin])
    steps = 0
    while frontier:
        waiting = frontier.popleft()
        if ledger.queues.by_owner.count(waiting) > limits.DEADLOCK_STEPS_MAX:
            return None
        for name, other in waits_for(ledger, waiting):
            steps += 1
            if steps > limits.DEADLOCK_STEPS_MAX:
                return None
            if other == waiting or other in reached_by:
                continue
            reached_by[other] = (waiting, name)
            if other == origin:
                return path_of(reached_by, origin)
            frontier.append(other)
    return None


def may_be_waited_for(ledger: Ledger, place: Place) -> bool:
    """Return whether another owner may be waiting for this waiter's owner. Fast, and almost always False.

    Waiters behind a single-lock waiter can be ignored: they wait for the same holders, so their cycle would
    have existed before. Waiters behind a multi-lock waiter now also wait for its other locks.
    """
    queues = ledger.queues
    if queues.by_owner.count(place.owner) > 1:
        return True
    if len(place.names) > 1 and any(
        queues.position(name, place) + 1 < queues.count(name) for name in place.names
    ):
        return True
    if ledger.owners.count(place.owner) > limits.DEADLOCK_STEPS_MAX:
        return True
    return any(queues.count(name) for name in ledger.owners.any_of(place.owner))


def waits_for(ledger: Ledger, owner: bytes) -> Iterator[Step]:
    """Yield the owner's outgoing edges in the wait-for graph."""
    queues = ledger.queues
    for index in queues.by_owner.members_of(owner):
        place = queues.places[index]
        if not place.ticket or place.options.limit > 1:
            continue
        for name in place.names:
            lock = ledger.locks.get(name)
            if lock is not None and lock.limit <= 1:
                for hold in lock.holds:
                    yield name, hold.owner
            for ahead in queues.waiters_ahead(name, place):
                yield name, ahead.owner
                if ahead.ticket and ahead.options.limit <= 1:
                    break  # that waiter has edges to the rest of the queue


def path_of(reached_by: dict[bytes, tuple[bytes, LockName]], origin: bytes) -> tuple[Step, ...]:
    """Reconstruct the cycle from the search's predecessor map."""
    steps: list[Step] = []
    owner = origin
    while True:
        waiting, name = reached_by[owner]
        steps.append((name, owner))
        owner = waiting
        if owner == origin:
            return tuple(reversed(steps))
