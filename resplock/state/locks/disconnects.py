"""Cleanup after disconnected clients: their waiters, ONCLOSE RELEASE holds and undelivered grants.

Pure. A waiter without a REQUEST ID is removed immediately. A waiter with an ID stays queued, without a
client, for a grace period of limits.WAITER_GRACE_MS. If the owner retries within that time, it keeps its
position or claims the grant that was made in the meantime. Otherwise, the waiter is removed or the grant is
released. A hold or waiter that is tied to several connections only loses the closed one; see `ties`.

`promote` grants a lock to its next waiters. Its last argument is an exclusive bound, so `clock_ms + 1` first
times out every waiter whose deadline is now or earlier.
"""

from collections.abc import Generator, Iterable

from msgspec.structs import replace

from resplock import limits
from resplock.operations import ClientId, Granted, NodeGone, RevokeUndelivered, Unblocked
from resplock.state.components.queues import log_index_of, sort_key
from resplock.state.components.records import Hold, Lock, QueueEntry
from resplock.state.locks import releases, ties
from resplock.state.locks.handoffs import promote, unqueue_and_promote
from resplock.state.store import Store
from resplock.types import LockName


def mark_clients(store: Store, clients: Iterable[ClientId]) -> None:
    """Mark these clients for `clean_up_disconnected`."""
    waiting, tied = store.queues.by_client, store.on_close_holds
    store.mark_disconnected([each for each in clients if waiting.count(each) or tied.count(each)])


def mark_gone_node(store: Store, operation: NodeGone) -> None:
    """Mark all clients of a node, except those of its current incarnation."""
    attached = {*store.queues.by_client.keys, *store.on_close_holds.keys}
    mark_clients(store, clients_of_gone_node(attached, operation))


def clients_of_gone_node(clients: Iterable[ClientId], operation: NodeGone) -> list[ClientId]:
    """Return the subset of `clients` that a `NodeGone` disconnects, sorted."""
    return sorted(
        client
        for client in clients
        if client.node == operation.node
        # Incarnation 0 means that no process of the node is left.
        and (not operation.incarnation or client.incarnation != operation.incarnation)
    )


def clean_up_disconnected(store: Store, index: int) -> Generator[None]:
    """End the waits and tied holds of disconnected clients, in pieces. Work beyond the `store.expiries_left`
    budget continues in later entries.

    A lock that one disconnected client frees must not be granted to another. All of their waits therefore end
    first, starting from the tail of the queues, and their holds end afterward.
    """
    keys = store.disconnected_waiters
    # Stale keys differ between replicas, so they must not affect whether the budget suffices.
    stale = 0
    while stale < len(keys) and disconnected_waiter(store, keys[stale]) is None:
        stale += 1
    del keys[:stale]
    while keys:
        if store.expiries_left <= 0:
            return
        if (waiter := disconnected_waiter(store, keys.pop())) is not None:
            store.expiries_left -= limits.WAITER_REMOVAL_COST
            detach_waiter(store, waiter, index)
            if store.should_yield():
                yield
    for client in list(store.disconnected):
        for name, owner in store.on_close_holds.sorted_members(client):
            if store.expiries_left <= 0:
                return
            releases.expire_overdue(store, name, index)
            # The hold may have just expired.
            if store.on_close_holds.has(client, (name, owner)):
                store.expiries_left -= limits.WAITER_REMOVAL_COST
                _untie_hold(store, name, owner, client, index)
            if store.should_yield():
                yield
        del store.disconnected[client]


def _untie_hold(store: Store, name: LockName, owner: bytes, client: ClientId, index: int) -> None:
    """Remove a closed connection from a hold, and release the hold if that was its last one."""
    lock = store.locks.get(name)
    hold = lock.hold_of(owner) if lock is not None else None
    if lock is not None and hold is not None and hold.terms is not None:
        terms = ties.without_client(hold.terms, client)
        if terms.clients:
            store.put_hold(name, lock, hold, replace(hold, terms=terms))
            return
    releases.release_on_close(store, name, owner, index)


def disconnected_waiter(store: Store, key: int) -> QueueEntry | None:
    """Return the waiter for a key in `store.disconnected_waiters`, or None if the key is stale."""
    waiter = store.queues.entries.get(log_index_of(key))
    if waiter is None or not store.has_disconnected_client(waiter):
        return None
    return waiter if sort_key(waiter.options.priority, waiter.index) == key else None


def detach_waiter(store: Store, waiter: QueueEntry, index: int) -> None:
    """Remove a disconnected client's waiter, or start its grace period if it has a REQUEST ID."""
    remaining = [client for client in waiter.clients if client not in store.disconnected]
    if remaining:  # the waiter stays tied to its other connections
        options = replace(waiter.options, client=remaining[0])
        store.replace_waiter(
            waiter, replace(waiter, options=options, copy_clients=tuple(remaining[1:]))
        )
        return
    if not waiter.request:
        unqueue_and_promote(store, waiter, "disconnected", index)
        return
    store.unblock_with(waiter, Unblocked("disconnected"))
    detached = replace(
        waiter,
        ticket=0,  # no command is blocked on the waiter until the owner retries
        copy_clients=(),
        options=replace(waiter.options, client=None),
        grace_deadline_ms=store.clock_ms + limits.WAITER_GRACE_MS,
    )
    store.replace_waiter(waiter, detached)


def revoke_undelivered(store: Store, operation: RevokeUndelivered, index: int) -> None:
    """Revoke a grant to a waiter whose client disconnected before it received the reply."""
    for name in operation.names:
        lock = releases.expire_overdue(store, name, index)
        hold = lock.hold_of(operation.owner) if lock is not None else None
        if lock is not None and hold is not None and is_unconfirmed(hold, operation.version):
            revoke_grant(store, name, lock, hold, operation, index)


def is_unconfirmed(hold: Hold, version: int) -> bool:
    """Return whether the hold has this fencing token, and its owner has sent no command since the grant."""
    return hold.version == version and hold.terms is not None and hold.terms.is_unconfirmed


def revoke_grant(
    store: Store, name: LockName, lock: Lock, hold: Hold, operation: RevokeUndelivered, index: int
) -> None:
    """Release an undelivered grant, or give it a claim deadline if a REQUEST retry can still claim it."""
    cached = (
        store.reply_cache.get(operation.owner, operation.request, (name,))
        if operation.request
        else None
    )
    if cached is not None and isinstance(cached.outcome, Granted):
        assert hold.terms is not None, "unconfirmed hold is missing its terms"
        claim_deadline_ms = store.clock_ms + limits.WAITER_GRACE_MS
        # The blocked command is gone (`ticket=0`). Clearing `is_unconfirmed` makes a repeated revocation do
        # nothing, so that it cannot extend the claim deadline.
        terms = replace(
            hold.terms, is_unconfirmed=False, claim_deadline_ms=claim_deadline_ms, ticket=0
        )
        store.put_hold(name, lock, hold, replace(hold, terms=terms))
        return
    releases.end_as_released(store, name, lock, hold, b"unclaimed")
    promote(store, (name,), index, store.clock_ms + 1)
