"""What a script or transaction has removed, according to its undo log.

Pure and deterministic. `oom` and `quota` use this to recognize an unlock, which may exceed their limits.
"""

from resplock.state.components.collections import Collection, CollectionUndoLog
from resplock.state.components.records import Element, Lock, Mode
from resplock.state.store import Store
from resplock.types import LockName


def modes_that_lost_holds(store: Store, locks: dict[LockName, Lock | None]) -> list[Mode]:
    """Return the mode of each key that has lost a hold, other than by expiry."""
    modes: list[Mode] = []
    for name, before in locks.items():
        if before is not None and not 0 < before.next_deadline_ms <= store.clock_ms:
            after = store.locks.get(name)
            if (0 if after is None else len(after.holds)) < len(before.holds):
                modes.append(before.mode)
    return modes


def elements_before(changes: CollectionUndoLog) -> dict[tuple[Collection, bytes], Element | None]:
    """Return each changed element as it was before its first change; None if it did not exist."""
    return {(collection, name): before for collection, name, before in reversed(changes.elements)}


def reduced_collections(
    elements: dict[tuple[Collection, bytes], Element | None],
) -> set[Collection]:
    """Return the collections in which an element was removed, or a counter has decreased."""
    reduced: set[Collection] = set()
    for (collection, name), before in elements.items():
        if before is not None:
            after = collection.elements.get(name)
            if after is None or _is_decrement(before.value, after.value):
                reduced.add(collection)
    return reduced


def reduces_expiring_key(store: Store, names: list[LockName], reduced: set[Collection]) -> bool:
    """Return whether one of these keys was reduced and has a TTL, as a lock has and a queue lacks."""
    for name in names:
        lock = store.locks.get(name)
        if lock is not None and lock.next_deadline_ms and store.collections.get(name) in reduced:
            return True
    return False


def _is_decrement(before: bytes | float, after: bytes | float) -> bool:
    """Return whether a hash field is a counter, such as a reentrancy count, that has decreased."""
    if not isinstance(before, bytes) or not isinstance(after, bytes):
        return False
    # Comparing lengths first orders the numbers without parsing a value of arbitrary size.
    return before.isdigit() and after.isdigit() and (len(after), after) < (len(before), before)
