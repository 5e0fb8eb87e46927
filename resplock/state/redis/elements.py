"""Helpers shared by all collection types: hashes, sets, sorted sets and lists.

Pure and deterministic. A write handler gets the collection with `to_change`, checks the size limits with
`refusal_to_grow`, modifies elements with `put` and `remove`, and then calls `finish`. A rejected command must
leave the state unchanged.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from resplock import operations as ops
from resplock.limits import (
    KEYS_PER_ENTRY,
    SCRIPT_CHANGE_STEPS,
    SCRIPT_RANKED_PER_STEP,
    SCRIPT_REMOVAL_STEPS,
    VALUES_BYTES_MAX,
)
from resplock.state import releases
from resplock.state.collections import ELEMENT_BYTES, MODES, Collection, refusal_of_size
from resplock.state.ledger import Ledger
from resplock.state.records import NO_EXTRA, Element, Lock, new_hold, renamed
from resplock.state.redis.strings import ELEMENTS_PER_KEY, NO, WRONG_TYPE, YES, delete_key
from resplock.types import LockName


def to_read(
    ledger: Ledger, name: LockName, kind: ops.CollectionType
) -> Collection | ops.WrongType | None:
    """Return a key's collection for reading, or None if the key does not exist."""
    lock = ledger.locks.get(name)
    if lock is None or not lock.holds:
        return None
    return ledger.collections.get(name) if lock.mode is MODES[kind] else WRONG_TYPE


def to_change(
    ledger: Ledger, name: LockName, kind: ops.CollectionType, index: int
) -> Collection | ops.WrongType:
    """Return a key's collection for writing, or a new empty one if the key does not exist.

    A free lock that is in its lock-delay or has waiters cannot become a collection, and yields WrongType.
    """
    releases.settle(ledger, name, index)
    lock = ledger.locks.get(name)
    if lock is None:
        return Collection(MODES[kind])
    return ledger.collections.writable(name) if lock.mode is MODES[kind] else WRONG_TYPE


def first_to_change(
    ledger: Ledger, names: Sequence[LockName], kind: ops.CollectionType, index: int
) -> tuple[LockName, Collection] | ops.WrongType | None:
    """Return the first existing key and its writable collection, or None if none of the keys exists.

    Return WrongType if the first existing key has another type.
    """
    for name in names:
        found = to_change(ledger, name, kind, index)
        if isinstance(found, ops.WrongType):
            return found
        if len(found):
            return name, found
    return None


def refusal_to_grow(collection: Collection, more: int, more_bytes: int) -> ops.Refused | None:
    """Return an error if adding `more` elements and `more_bytes` bytes would exceed a limit, else None."""
    size = collection.size + more_bytes + ELEMENT_BYTES * more
    return refusal_of_size(len(collection) + more, size)


def refusal_to_return(words: Iterable[bytes]) -> ops.Refused | None:
    """Return an error if a reply with these strings would be too large, else None."""
    return _TOO_LONG if sum(map(len, words)) > VALUES_BYTES_MAX else None


_TOO_LONG: Final = ops.Refused(f"the reply would have more than {VALUES_BYTES_MAX} bytes")
LIMITS: Final[tuple[ops.Refused, ...]] = (_TOO_LONG,)
"""Errors for limits that Redis does not have."""


def may_go_through(ledger: Ledger, names: Sequence[LockName], index: int) -> bool:
    """Charge the log entry's key budget for a full scan of these keys. Return False if it is exhausted.

    Overdue expirations on the keys are processed first.
    """
    for name in names:
        releases.settle(ledger, name, index)
    if ledger.keys_left <= 0:
        return False
    ledger.keys_left -= keys_worth(ledger, names)
    return True


def keys_worth(ledger: Ledger, names: Sequence[LockName]) -> int:
    """Return the cost of a full scan of these keys, in units of the key budget (`keys_left`)."""
    found = [ledger.collections.get(name) for name in names]
    return len(names) + sum([len(each) for each in found if each is not None]) // ELEMENTS_PER_KEY


BUSY: Final = ops.Busy(
    f"commands name more than {KEYS_PER_ENTRY} keys at once, {ELEMENTS_PER_KEY} elements counting as one"
)


def put(
    ledger: Ledger,
    name: LockName,
    collection: Collection,
    element: bytes,
    value: bytes | float,
    index: int,
) -> bool:
    """Set an element's value or score. Return True if the element is new, and so gets a new version."""
    ledger.change_steps += SCRIPT_CHANGE_STEPS
    if collection.order:
        ledger.change_steps += len(collection.order) // SCRIPT_RANKED_PER_STEP
    before = collection.elements.get(element)
    if before is not None:
        collection.put(
            element,
            Element(value, before.version, before.acquired_at, ledger.by or before.by),
        )
        return False
    version = ledger.next_version(index)
    collection.put(element, Element(value, version, ledger.now.unix_ms, ledger.by))
    ledger.totals.acquisitions += 1
    ledger.add_event("acquired", name, element, version)
    return True


def remove(ledger: Ledger, name: LockName, collection: Collection, element: bytes) -> bool:
    """Remove an element. Return whether it existed."""
    gone = collection.remove(element)
    if gone is None:
        return False
    _released(ledger, name, element, gone)
    return True


def remove_ranked(
    ledger: Ledger, name: LockName, collection: Collection, begin: int, end: int, index: int
) -> list[tuple[bytes, Element]]:
    """Remove and return the sorted set members with ranks in [begin, end). Calls `finish`."""
    gone = collection.remove_ranked(begin, end)
    for member, element in gone:
        _released(ledger, name, member, element)
    if gone:
        finish(ledger, name, collection, index)
    return gone


def _released(ledger: Ledger, name: LockName, element: bytes, gone: Element) -> None:
    ledger.change_steps += SCRIPT_REMOVAL_STEPS
    ledger.totals.releases += 1
    ledger.add_event("released", name, element, gone.version)


def finish(ledger: Ledger, name: LockName, collection: Collection, index: int) -> None:
    """Update a key after its elements changed: create it if it is new, or delete it if it is empty."""
    lock = ledger.locks.get(name)
    if not len(collection):
        if lock is not None:
            delete_key(ledger, name, index)
        return
    owner, version = collection.oldest
    if lock is None:
        version = version or ledger.next_version(index)
        hold = new_hold(ledger.now, owner, version, 0, 0, by=ledger.by)
        ledger.collections.add(name, collection)
        ledger.put(name, None, Lock((hold,), 0, collection.mode, NO_EXTRA))
        ledger.item_waits.key_created(name)
    elif version and lock.holds[0].version != version:
        hold = lock.holds[0]
        ledger.put_hold(name, lock, hold, renamed(hold, owner, version))
    ledger.changed(name)


def positions(size: int, first: int, last: int) -> tuple[int, int]:
    """Convert inclusive Redis indexes (negative from the end) to a half-open range within `size`."""
    begin = max(first + size, 0) if first < 0 else min(first, size)
    end = max(last + size, -1) if last < 0 else min(last, size - 1)
    return begin, max(begin, end + 1)


# --- commands shared by several types ------------------------------------------------------------


def remove_elements(
    ledger: Ledger, operation: ops.RemoveElements, index: int
) -> ops.Number | ops.WrongType | ops.Refused:
    """Apply HDEL, SREM or ZREM."""
    collection = to_change(ledger, operation.name, operation.kind, index)
    if isinstance(collection, ops.WrongType):
        return collection
    removed = sum(
        [remove(ledger, operation.name, collection, element) for element in operation.elements]
    )
    if removed:
        finish(ledger, operation.name, collection, index)
    return ops.Number(removed)


def count_elements(ledger: Ledger, query: ops.CountElements) -> ops.Number | ops.WrongType:
    """Evaluate HLEN, SCARD, ZCARD or LLEN."""
    collection = to_read(ledger, query.name, query.kind)
    if isinstance(collection, ops.WrongType):
        return collection
    return ops.Number(len(collection) if collection is not None else 0)


def has_elements(
    ledger: Ledger, query: ops.HasElements
) -> ops.Number | ops.Numbers | ops.WrongType:
    """Evaluate HEXISTS, SISMEMBER or SMISMEMBER."""
    collection = to_read(ledger, query.name, query.kind)
    if isinstance(collection, ops.WrongType):
        return collection
    known = collection.elements if collection is not None else {}
    if query.many:
        return ops.Numbers(tuple([int(element in known) for element in query.elements]))
    return YES if query.elements[0] in known else NO
