"""Cleanup after disconnected clients: their waiters, ONCLOSE RELEASE holds and undelivered grants.

Pure. A waiter without a REQUEST ID is removed immediately. A waiter with an ID stays queued, without a
client, for a grace period of limits.WAITER_GRACE_MS. If the owner retries within that time, it keeps its
position or claims the grant that was made in the meantime. Otherwise, the waiter is removed or the grant is
released.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from resplock import limits
from resplock.operations import ClientId, Granted, NodeGone, Unblocked, Undelivered
from resplock.state import releases
from resplock.state.handover import leave, promote
from resplock.state.ledger import Ledger
from resplock.state.queues import index_in, sort_key
from resplock.state.records import Hold, Lock, Place
from resplock.types import LockName


def disconnect(ledger: Ledger, clients: Iterable[ClientId], index: int) -> None:
    """End these clients' waits and tied holds. Work beyond the entry's budget continues in later entries."""
    waiting, tied = ledger.queues.by_client, ledger.tied
    ledger.add_departing([each for each in clients if waiting.count(each) or tied.count(each)])
    end_departing(ledger, index)


def node_gone(ledger: Ledger, operation: NodeGone, index: int) -> None:
    """Disconnect all clients of a node, except those of its current incarnation."""
    attached = {*ledger.queues.by_client.keyed, *ledger.tied.keyed}
    disconnect(ledger, gone_of(attached, operation), index)


def gone_of(clients: Iterable[ClientId], operation: NodeGone) -> list[ClientId]:
    """Return the subset of `clients` that a `NodeGone` disconnects, sorted."""
    return sorted(
        client
        for client in clients
        if client.node == operation.node
        and (not operation.incarnation or client.incarnation != operation.incarnation)
    )


def end_departing(ledger: Ledger, index: int) -> None:
    """End the waits and tied holds of disconnected clients, within the `ledger.ends_left` budget.

    A lock that one disconnected client frees must not be granted to another. All of their waits therefore end
    first, starting from the tail of the queues, and their holds end afterward.
    """
    keys = ledger.departing_places
    # Stale keys differ between replicas, so they must not affect whether the budget suffices.
    stale = 0
    while stale < len(keys) and departing_place(ledger, keys[stale]) is None:
        stale += 1
    del keys[:stale]
    while keys:
        if ledger.ends_left <= 0:
            return
        if (place := departing_place(ledger, keys.pop())) is not None:
            ledger.ends_left -= limits.PLACE_END_COST
            lose_client(ledger, place, index)
    for client in list(ledger.departing):
        for name, owner in ledger.tied.members_of(client):
            if ledger.ends_left <= 0:
                return
            releases.settle(ledger, name, index)
            if ledger.tied.has(client, (name, owner)):
                ledger.ends_left -= limits.PLACE_END_COST
                releases.end_tied(ledger, name, owner, index)
        del ledger.departing[client]


def departing_place(ledger: Ledger, key: int) -> Place | None:
    """Return the waiter for a key in `ledger.departing_places`, or None if the key is stale."""
    place = ledger.queues.places.get(index_in(key))
    if place is None or place.client not in ledger.departing:
        return None
    return place if sort_key(place.options.priority, place.index) == key else None


def lose_client(ledger: Ledger, place: Place, index: int) -> None:
    """Remove a disconnected client's waiter, or start its grace period if it has a REQUEST ID."""
    if not place.request:
        leave(ledger, place, "disconnected", index)
        return
    ledger.end_ticket(place, Unblocked("disconnected"))
    alone = replace(
        place,
        ticket=0,
        options=replace(place.options, client=None),
        grace_ms=ledger.clock_ms + limits.WAITER_GRACE_MS,
    )
    ledger.replace_place(place, alone)


def undelivered(ledger: Ledger, operation: Undelivered, index: int) -> None:
    """Revoke a grant to a waiter whose client disconnected before it received the reply."""
    for name in operation.names:
        releases.settle(ledger, name, index)
        lock = ledger.locks.get(name)
        hold = lock.hold_of(operation.owner) if lock is not None else None
        if lock is not None and hold is not None and is_unconfirmed(hold, operation.version):
            take_back(ledger, name, lock, hold, operation, index)


def is_unconfirmed(hold: Hold, version: int) -> bool:
    """Return whether the hold has this fencing token, and its owner has sent no command since the grant."""
    return hold.version == version and hold.terms is not None and hold.terms.is_unconfirmed


def take_back(
    ledger: Ledger, name: LockName, lock: Lock, hold: Hold, operation: Undelivered, index: int
) -> None:
    """Release an undelivered grant, or give it a claim deadline if a REQUEST retry can still claim it."""
    answer = ledger.requests.get(operation.owner, operation.request) if operation.request else None
    if answer is not None and isinstance(answer.outcome, Granted):
        assert hold.terms is not None, "unconfirmed hold is missing its terms"
        claim_ms = ledger.clock_ms + limits.WAITER_GRACE_MS
        terms = replace(hold.terms, is_unconfirmed=False, claim_ms=claim_ms, ticket=0)
        ledger.put_hold(name, lock, hold, replace(hold, terms=terms))
        return
    releases.give_up(ledger, name, lock, hold, b"unclaimed")
    promote(ledger, (name,), index, ledger.clock_ms + 1)
