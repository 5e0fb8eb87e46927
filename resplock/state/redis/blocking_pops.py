"""Blocking pops from lists and sorted sets, such as BLPOP. "Item" means an element of either type.

Pure and deterministic. After an operation (possibly a whole transaction or script) creates a key, the clients
blocked on that key are served in FIFO order. Each client tries its keys in argument order, as in Redis 7.2. A
key of a different type wakes no client.

An item must either reach exactly one client or stay in its key. While in flight, the items popped for one
command are tracked as a `Delivery`:

- For a blocked client, the delivery starts as an offer. The client's node claims it through the log, and
  replies once the claim is applied. If the client or its node is gone before then, the item returns to its
  key.
- A claimed item may have reached the client, so only the claiming node can return it. If that node's process
  exits, the delivery is discarded.
- If the client did not have to block, the delivery is claimed from the start.

A list item returns to the end that it was popped from, and a member returns with its score. The item is
dropped if the key has changed type, would have expired or is full, or if the member was added again.

BLMOVE needs no delivery, because it moves the item to the destination list atomically.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from heapq import heappop, heappush
from typing import Any, Final

from msgspec.structs import replace

from resplock import limits
from resplock import operations as ops
from resplock.state.collections import Collection
from resplock.state.item_waits import Delivery, ItemWait
from resplock.state.ledger import Ledger, deadline_at
from resplock.state.records import Mode
from resplock.state.redis import elements, lists, pops, strings
from resplock.state.redis.strings import DONE, NO_ITEM, NOTHING
from resplock.types import LockName

_DISCONNECTED: Final = ops.Unblocked("disconnected")


def take(ledger: Ledger, operation: ops.TakeItem, index: int) -> ops.Answer:
    """Apply BLPOP, BRPOP, BLMPOP, BZPOPMIN, BZPOPMAX, BZMPOP, BLMOVE or BRPOPLPUSH.

    If no key has an item, block only if `operation.client` is set.
    """
    client, found = operation.client, _found(ledger, operation, index)
    if isinstance(found, ops.WrongType):
        return found
    if found is None:
        if client is not None:
            return _wait(ledger, operation, client, index)
        return NOTHING if operation.moves else NO_ITEM
    if operation.moves:
        return _move(ledger, operation, index)
    taken, expires_ms = _pop(ledger, *found, operation, index)
    if client is None:
        return taken
    delivery = _delivery(index, client, taken, operation, expires_ms, is_claimed=True)
    ledger.item_waits.put_delivery(delivery)
    ledger.ended.append(end_of(delivery))
    return delivery.taken


def _found(
    ledger: Ledger, wanted: ops.TakeItem, index: int
) -> tuple[LockName, Collection] | ops.WrongType | None:
    """Return the first nonempty source key, or None. Return WrongType if an earlier key has another type."""
    return elements.first_to_change(ledger, wanted.sources, wanted.kind, index)


def _pop(
    ledger: Ledger, name: LockName, found: Collection, wanted: ops.TakeItem, index: int
) -> tuple[ops.Taken, int]:
    """Pop from a nonempty key. Return the popped items and the key's expiry time (0 for none)."""
    lock = ledger.locks.get(name)
    assert lock is not None, "collection is missing its key"
    count = 1 if wanted.count is None else wanted.count
    popped = pops.popped(ledger, name, found, count, wanted.from_front, index)
    if wanted.count is not None:
        taken = ops.Taken(name, popped=popped)
    elif isinstance(popped, ops.PoppedItems):
        taken = ops.Taken(name, popped.items[0])
    else:
        taken = ops.Taken(name, popped=ops.PoppedMember(name, *popped.pairs[0]))
    return taken, lock.next_deadline_ms


def _delivery(
    ticket: int,
    client: ops.ClientId,
    taken: ops.Taken,
    wanted: ops.TakeItem,
    expires_ms: int,
    *,
    is_claimed: bool,
) -> Delivery:
    name, item, popped = taken.name, taken.item, taken.popped
    from_front = wanted.from_front
    return Delivery(ticket, client, name, item, from_front, expires_ms, is_claimed, popped)


def _move(ledger: Ledger, wanted: ops.TakeItem, index: int) -> ops.Answer:
    source, target = wanted.names
    move = ops.MoveItem((source, target), wanted.from_front, wanted.to_front)
    return lists.HANDLERS[ops.MoveItem](ledger, move, index)


# --- waiting -------------------------------------------------------------------------------------


def _wait(ledger: Ledger, wanted: ops.TakeItem, client: ops.ClientId, index: int) -> ops.Answer:
    waits = ledger.item_waits
    if waits.places >= limits.WAITERS_MAX:
        return ops.Busy(f"{limits.WAITERS_MAX} places are taken in the queues of all keys together")
    for name in wanted.sources:
        if (waiters := waits.count(wanted.kind, name)) >= limits.WAITERS_PER_LOCK:
            return ops.QueueFull(name, waiters)
    deadline_ms = deadline_at(ledger.clock_ms + wanted.wait_ms) if wanted.wait_ms else 0
    waits.add(ItemWait(index, client, wanted, deadline_ms))
    return ops.Blocked(index)


def _end(ledger: Ledger, wait: ItemWait, outcome: ops.Answer) -> None:
    """Unblock a waiter with the answer `outcome`."""
    ledger.item_waits.remove(wait)
    ledger.ended.append(ops.Ended(wait.ticket, wait.client, outcome, wait.wanted.names, b"", b""))


def end_due(ledger: Ledger) -> None:
    """Time out the waiters whose deadline has passed, within the `ledger.ends_left` budget."""
    waits = ledger.item_waits
    while ledger.ends_left > 0 and (due := waits.timers.due(ledger.clock_ms)) is not None:
        ledger.ends_left -= limits.PLACE_END_COST
        _end(ledger, waits.waits[due[1]], NO_ITEM)


def serve(ledger: Ledger, index: int) -> None:
    """Serve the clients that are blocked on keys that the last operation created."""
    waits = ledger.item_waits
    fronts: list[tuple[int, LockName]] = []
    while True:
        for name in waits.ready:
            heappush(fronts, (0, name))
        waits.ready.clear()
        if not fronts:
            return
        ticket, name = heappop(fronts)
        kind = _kind_to_wake(ledger, name)
        wait = waits.front(kind, name) if kind is not None else None
        if wait is None:
            continue
        if wait.ticket != ticket:  # the key has a different first waiter now
            heappush(fronts, (wait.ticket, name))
        elif _serve_one(ledger, wait, index):
            heappush(fronts, (ticket, name))


def _kind_to_wake(ledger: Ledger, name: LockName) -> ops.CollectionType | None:
    """Return the key's current type if clients can block on it. The type may have changed since creation."""
    lock = ledger.locks.get(name)
    return _KINDS.get(lock.mode) if lock is not None else None


_KINDS: Final[dict[Mode, ops.CollectionType]] = {Mode.LIST: "list", Mode.SORTED_SET: "zset"}


def _serve_one(ledger: Ledger, wait: ItemWait, index: int) -> bool:
    """Try to serve or time out a waiter. Return whether it was unblocked."""
    wanted = wait.wanted
    if 0 < wait.deadline_ms <= ledger.clock_ms:
        _end(ledger, wait, NO_ITEM)
        return True
    found = _found(ledger, wanted, index)
    if found is None:
        return False
    if isinstance(found, ops.WrongType):
        _end(ledger, wait, found)
    elif wanted.moves:
        _end(ledger, wait, _move(ledger, wanted, index))
    else:
        taken, expires_ms = _pop(ledger, *found, wanted, index)
        ledger.item_waits.remove(wait)
        ledger.item_waits.put_delivery(
            _delivery(wait.ticket, wait.client, taken, wanted, expires_ms, is_claimed=False)
        )
        ledger.ended.append(ops.Offered(wait.ticket, wait.client))
    return True


def unblock(ledger: Ledger, operation: ops.Unblock) -> ops.Cancelled:
    """Apply CLIENT UNBLOCK. If INDOUBT errors left the connection with several waits, end the newest."""
    waits = ledger.item_waits
    for ticket in reversed(waits.by_client.members_of(operation.client)):
        wait = waits.waits.get(ticket)
        if wait is not None:
            _end(ledger, wait, ops.Unblocked() if operation.error else NO_ITEM)
            return ops.Cancelled(1)
    return ops.Cancelled(0)


# --- deliveries ----------------------------------------------------------------------------------


def end_of(delivery: Delivery) -> ops.Ended:
    """Return the notification that tells the client's node to send the item."""
    return ops.Ended(delivery.ticket, delivery.client, delivery.taken, (delivery.name,), b"", b"")


def under_way(ledger: Ledger) -> list[ops.Ended | ops.Offered]:
    """Rebuild the notifications for all in-flight deliveries, for a node that has loaded a snapshot."""
    return [
        end_of(each) if each.is_claimed else ops.Offered(each.ticket, each.client)
        for each in ledger.item_waits.deliveries.values()
    ]


def report(ledger: Ledger, operation: ops.ReportItems, index: int) -> ops.Done:
    """Apply a node's report of delivered, returned and claimed items. Idempotent."""
    waits = ledger.item_waits
    for ticket in operation.delivered:
        waits.take_delivery(ticket)
    for ticket in sorted(operation.returned, reverse=True):
        _give_back(ledger, ticket, index)
    for ticket in operation.claimed:
        delivery = waits.deliveries.get(ticket)
        if delivery is not None and not delivery.is_claimed:
            waits.deliveries[ticket] = replace(delivery, is_claimed=True)
            ledger.ended.append(end_of(delivery))
    return DONE


def disconnect(ledger: Ledger, clients: Iterable[ops.ClientId], index: int) -> None:
    """Remove the waiters of disconnected clients, and return their unclaimed items to their keys."""
    waits = ledger.item_waits
    tickets = [ticket for client in clients for ticket in waits.by_client.members_of(client)]
    for ticket in tickets:
        wait = waits.waits.get(ticket)
        if wait is not None:
            _end(ledger, wait, _DISCONNECTED)
    for ticket in sorted(tickets, reverse=True):  # restore items in reverse pop order
        delivery = waits.deliveries.get(ticket)
        if delivery is not None and not delivery.is_claimed:
            names = (delivery.name,)
            ledger.ended.append(ops.Ended(ticket, delivery.client, _DISCONNECTED, names, b"", b""))
            _give_back(ledger, ticket, index)


def forget_claimed(ledger: Ledger, clients: Iterable[ops.ClientId]) -> None:
    """Discard the claimed deliveries of an exited process's clients, which may have received the items."""
    waits = ledger.item_waits
    for client in clients:
        for ticket in waits.by_client.members_of(client):
            if ticket in waits.deliveries and waits.deliveries[ticket].is_claimed:
                waits.take_delivery(ticket)


def _give_back(ledger: Ledger, ticket: int, index: int) -> None:
    """Cancel a delivery, and put its items back where they were popped from."""
    delivery = ledger.item_waits.take_delivery(ticket)
    if delivery is None or 0 < delivery.expires_ms <= ledger.clock_ms:
        return
    name, popped = (
        delivery.name,
        delivery.popped or ops.PoppedItems(delivery.name, (delivery.item,)),
    )
    is_list = isinstance(popped, ops.PoppedItems)
    found = elements.to_change(ledger, name, "list" if is_list else "zset", index)
    if isinstance(found, ops.WrongType):
        return
    size = len(found)
    if isinstance(popped, ops.PoppedItems):
        _return_items(found, popped.items, to_front=delivery.from_front)
    else:
        _return_members(ledger, name, found, popped.pairs, index)
    if len(found) == size:
        return
    elements.finish(ledger, name, found, index)
    if not size and delivery.expires_ms:
        strings.expire(ledger, ops.Expire(name, delivery.expires_ms - ledger.clock_ms), index)


def _return_items(found: Collection, items: Sequence[bytes], *, to_front: bool) -> None:
    """Push items back onto a list in reverse pop order, until the list is full."""
    returned: list[bytes] = []
    size = 0
    for item in reversed(items):
        size += len(item)
        if elements.refusal_to_grow(found, len(returned) + 1, size):
            break
        returned.append(item)
    found.push(returned, to_front=to_front)


def _return_members(
    ledger: Ledger,
    name: LockName,
    found: Collection,
    pairs: Sequence[tuple[bytes, float]],
    index: int,
) -> None:
    """Add members back to a sorted set until it is full. Skip members that were added again meanwhile."""
    for member, score in pairs:
        if member in found.elements:
            continue
        if elements.refusal_to_grow(found, 1, len(member) + 8):
            return
        elements.put(ledger, name, found, member, score, index)


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], ops.Answer]]] = {
    ops.TakeItem: take,
    ops.ReportItems: report,
}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""
