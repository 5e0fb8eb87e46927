"""Enforcement of `max-locks` for scripts and transactions.

Pure and deterministic. Each node counts the keys of its own clients, but it cannot know which missing keys a
script will create: Redisson's unlock declares a channel as a key. If they might exceed the quota, the node
logs the remaining room as `new_keys_max`. The command then runs, and is rolled back if it needed more.

Invariants:

- a command that gets `EXCEEDED` has no effect, except that a new script stays cached;
- a command that creates no key never gets it;
- an unlock may create one key more than it has room for, such as its result or a wake-up signal.
"""

from typing import Final

from resplock import operations as ops
from resplock.state import removals
from resplock.state.components.records import Lock, Mode
from resplock.state.store import Store
from resplock.state.undo import UndoLog
from resplock.types import LockName

EXCEEDED: Final = ops.Rejected(
    "the user has reached its max-locks limit on this node; the command had no effect", "BUSY"
)


def is_exceeded(store: Store, operation: ops.Eval | ops.FCall | ops.Exec) -> bool:
    """Return whether a command, which has just run under a savepoint, has created too many of its keys."""
    room = operation.new_keys_max
    if room is None:
        return False
    changes = store.undo
    assert changes is not None, "changes are not being recorded"
    # Iterate in reverse, so that each key's oldest saved record wins.
    before = dict(reversed(changes.locks.before))
    created: list[Lock] = []
    names = ops.keys_named_by(operation)
    for name in names:
        after = store.locks.get(name)
        if after is not None and name in before and before[name] is None:
            created.append(after)
    if len(created) == room + 1:
        return not _is_unlock(store, changes, names, before, created)
    return len(created) > room


def _is_unlock(
    store: Store,
    changes: UndoLog,
    names: list[LockName],
    before: dict[LockName, Lock | None],
    created: list[Lock],
) -> bool:
    """Return whether a command has freed a lock. A worker that takes a job from a queue has not."""
    if any(mode is not Mode.LIST for mode in removals.modes_that_lost_holds(store, before)):
        return True
    reduced = removals.reduced_collections(removals.elements_before(changes.collections))
    # Ruby's redis-semaphore moves a permit from a hash without a TTL to a list.
    if reduced and any(lock.mode is Mode.LIST for lock in created):
        return True
    return removals.reduces_expiring_key(store, names, reduced)
