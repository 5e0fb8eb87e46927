"""BLPOP and its relatives: clients that wait for elements of lists or sorted sets, called items here.

Pure and deterministic. After an operation that has created such a key, which may be a whole transaction or
script, the clients that wait for it are served in the order in which they came. Each tries its keys in the
order that it has named, as in Redis 7.2. A key of another type wakes nobody.

An item must reach one client, or stay in its key. Between the two it is a `Delivery`, which may have several:

- For a client that has waited it is only offered at first. The client's node claims it, and hands it over
  when the claim is applied. If the client has gone, or its node, the item returns to its key.
- From then on the item may have reached the client. So nobody but this node returns it, and it is forgotten
  when the process of the node ends.
- An item that a client finds at once counts as claimed.

An item returns to the end that it was taken from, and a member with its score. It is dropped if the key has
another type now, would have expired, or is full, or if the member has a new score.

BLMOVE needs no delivery: the item is in its second list from the beginning.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from heapq import heappop, heappush
from typing import Any, Final

from msgspec.structs import replace

from resplock import limits
from resplock.operations import (
    Answer,
    Blocked,
    Busy,
    Cancelled,
    ClientId,
    CollectionType,
    Done,
    Ended,
    Expire,
    MoveItem,
    Offered,
    PoppedItems,
    PoppedMember,
    QueueFull,
    ReportItems,
    TakeItem,
    Taken,
    Unblock,
    Unblocked,
    WrongType,
)
from resplock.state.collections import Collection
from resplock.state.item_waits import Delivery, ItemWait
from resplock.state.ledger import Ledger, deadline_at
from resplock.state.records import Mode
from resplock.state.redis import elements, lists, pops, strings
from resplock.state.redis.strings import DONE, NO_ITEM, NOTHING
from resplock.types import LockName

_DISCONNECTED: Final = Unblocked("disconnected")


def take(ledger: Ledger, operation: TakeItem, index: int) -> Answer:
    """Take an item, or wait for one if the operation names a client."""
    client, found = operation.client, _found(ledger, operation, index)
    if isinstance(found, WrongType):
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
    ledger: Ledger, wanted: TakeItem, index: int
) -> tuple[LockName, Collection] | WrongType | None:
    """Return the first key that has items, or None. One of another type before it is an error."""
    return elements.first_to_change(ledger, wanted.sources, wanted.kind, index)


def _pop(
    ledger: Ledger, name: LockName, found: Collection, wanted: TakeItem, index: int
) -> tuple[Taken, int]:
    """Take what is wanted from a key that has items. Return it, and when the key would have expired."""
    lock = ledger.locks.get(name)
    assert lock is not None, "items without their key"
    count = 1 if wanted.count is None else wanted.count
    popped = pops.popped(ledger, name, found, count, wanted.from_front, index)
    if wanted.count is not None:
        taken = Taken(name, popped=popped)
    elif isinstance(popped, PoppedItems):
        taken = Taken(name, popped.items[0])
    else:
        taken = Taken(name, popped=PoppedMember(name, *popped.pairs[0]))
    return taken, lock.next_deadline_ms


def _delivery(
    ticket: int,
    client: ClientId,
    taken: Taken,
    wanted: TakeItem,
    expires_ms: int,
    *,
    is_claimed: bool,
) -> Delivery:
    name, item, popped = taken.name, taken.item, taken.popped
    from_front = wanted.from_front
    return Delivery(ticket, client, name, item, from_front, expires_ms, is_claimed, popped)


def _move(ledger: Ledger, wanted: TakeItem, index: int) -> Answer:
    source, target = wanted.names
    move = MoveItem((source, target), wanted.from_front, wanted.to_front)
    return lists.HANDLERS[MoveItem](ledger, move, index)


# --- waiting -------------------------------------------------------------------------------------


def _wait(ledger: Ledger, wanted: TakeItem, client: ClientId, index: int) -> Answer:
    waits = ledger.item_waits
    if waits.places >= limits.WAITERS_MAX:
        return Busy(f"{limits.WAITERS_MAX} places are taken in the queues of all keys together")
    for name in wanted.sources:
        if (waiters := waits.count(wanted.kind, name)) >= limits.WAITERS_PER_LOCK:
            return QueueFull(name, waiters)
    deadline_ms = deadline_at(ledger.clock_ms + wanted.wait_ms) if wanted.wait_ms else 0
    waits.add(ItemWait(index, client, wanted, deadline_ms))
    return Blocked(index)


def _end(ledger: Ledger, wait: ItemWait, outcome: Answer) -> None:
    """End a wait with this answer."""
    ledger.item_waits.remove(wait)
    ledger.ended.append(Ended(wait.ticket, wait.client, outcome, wait.wanted.names, b"", b""))


def end_due(ledger: Ledger) -> None:
    """End the waits whose time is up, as far as `ledger.ends_left` allows."""
    waits = ledger.item_waits
    while ledger.ends_left > 0 and (due := waits.timers.due(ledger.clock_ms)) is not None:
        ledger.ends_left -= limits.PLACE_END_COST
        _end(ledger, waits.waits[due[1]], NO_ITEM)


def serve(ledger: Ledger, index: int) -> None:
    """Give the items of the keys that an operation has created to the clients that wait for them."""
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
        if wait.ticket != ticket:  # another client is in front of this key now
            heappush(fronts, (wait.ticket, name))
        elif _serve_one(ledger, wait, index):
            heappush(fronts, (ticket, name))


def _kind_to_wake(ledger: Ledger, name: LockName) -> CollectionType | None:
    """Return which clients a new key wakes, by the type that they wait for. It may have changed since its
    creation."""
    lock = ledger.locks.get(name)
    return _KINDS.get(lock.mode) if lock is not None else None


_KINDS: Final[dict[Mode, CollectionType]] = {Mode.LIST: "list", Mode.SORTED_SET: "zset"}


def _serve_one(ledger: Ledger, wait: ItemWait, index: int) -> bool:
    """End a wait if that is possible now. Return whether it was."""
    wanted = wait.wanted
    if 0 < wait.deadline_ms <= ledger.clock_ms:
        _end(ledger, wait, NO_ITEM)
        return True
    found = _found(ledger, wanted, index)
    if found is None:
        return False
    if isinstance(found, WrongType):
        _end(ledger, wait, found)
    elif wanted.moves:
        _end(ledger, wait, _move(ledger, wanted, index))
    else:
        taken, expires_ms = _pop(ledger, *found, wanted, index)
        ledger.item_waits.remove(wait)
        ledger.item_waits.put_delivery(
            _delivery(wait.ticket, wait.client, taken, wanted, expires_ms, is_claimed=False)
        )
        ledger.ended.append(Offered(wait.ticket, wait.client))
    return True


def unblock(ledger: Ledger, operation: Unblock) -> Cancelled:
    """CLIENT UNBLOCK: end the wait of a connection, the last one if it was told InDoubt about others."""
    waits = ledger.item_waits
    for ticket in reversed(waits.by_client.members_of(operation.client)):
        wait = waits.waits.get(ticket)
        if wait is not None:
            _end(ledger, wait, Unblocked() if operation.error else NO_ITEM)
            return Cancelled(1)
    return Cancelled(0)


# --- items on their way --------------------------------------------------------------------------


def end_of(delivery: Delivery) -> Ended:
    """Return what tells the client's node to hand over the item."""
    return Ended(delivery.ticket, delivery.client, delivery.taken, (delivery.name,), b"", b"")


def under_way(ledger: Ledger) -> list[Ended | Offered]:
    """Return again what the nodes of the clients were told of the items that are on their way."""
    return [
        end_of(each) if each.is_claimed else Offered(each.ticket, each.client)
        for each in ledger.item_waits.deliveries.values()
    ]


def report(ledger: Ledger, operation: ReportItems, index: int) -> Done:
    """Take note of what a node says about items. What is said of others again changes nothing."""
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


def disconnect(ledger: Ledger, clients: Iterable[ClientId], index: int) -> None:
    """End the waits of clients that have disconnected, and return the items that were offered to them."""
    waits = ledger.item_waits
    tickets = [ticket for client in clients for ticket in waits.by_client.members_of(client)]
    for ticket in tickets:
        wait = waits.waits.get(ticket)
        if wait is not None:
            _end(ledger, wait, _DISCONNECTED)
    for ticket in sorted(tickets, reverse=True):  # the item that was taken last returns first
        delivery = waits.deliveries.get(ticket)
        if delivery is not None and not delivery.is_claimed:
            names = (delivery.name,)
            ledger.ended.append(Ended(ticket, delivery.client, _DISCONNECTED, names, b"", b""))
            _give_back(ledger, ticket, index)


def forget_claimed(ledger: Ledger, clients: Iterable[ClientId]) -> None:
    """Forget the items that these clients of an ended process may have got."""
    waits = ledger.item_waits
    for client in clients:
        for ticket in waits.by_client.members_of(client):
            if ticket in waits.deliveries and waits.deliveries[ticket].is_claimed:
                waits.take_delivery(ticket)


def _give_back(ledger: Ledger, ticket: int, index: int) -> None:
    """Put an item back to the end of the key that it was taken from."""
    delivery = ledger.item_waits.take_delivery(ticket)
    if delivery is None or 0 < delivery.expires_ms <= ledger.clock_ms:
        return
    name, popped = delivery.name, delivery.popped or PoppedItems(delivery.name, (delivery.item,))
    is_list = isinstance(popped, PoppedItems)
    found = elements.to_change(ledger, name, "list" if is_list else "zset", index)
    if isinstance(found, WrongType):
        return
    size = len(found)
    if isinstance(popped, PoppedItems):
        _return_items(found, popped.items, to_front=delivery.from_front)
    else:
        _return_members(ledger, name, found, popped.pairs, index)
    if len(found) == size:
        return
    elements.finish(ledger, name, found, index)
    if not size and delivery.expires_ms:
        strings.expire(ledger, Expire(name, delivery.expires_ms - ledger.clock_ms), index)


def _return_items(found: Collection, items: Sequence[bytes], *, to_front: bool) -> None:
    """Put items back into a list, the last that was taken first, as long as there is room."""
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
    """Put members back into a sorted set, unless they have a new score, as long as there is room."""
    for member, score in pairs:
        if member in found.elements:
            continue
        if elements.refusal_to_grow(found, 1, len(member) + 8):
            return
        elements.put(ledger, name, found, member, score, index)


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], Answer]]] = {
    TakeItem: take,
    ReportItems: report,
}
"""What each operation does: (ledger, operation, log index) -> answer."""
