"""Enforcement of the memory limit: which commands get -OOM.

Pure and deterministic. The limit comes from the log (`SetMemoryLimits`), and the usage is an estimate that is
equal on all replicas (`memory`), so all replicas reject the same commands. No node's setting or resident
memory is involved, and an entry that was in flight cannot overshoot the limit by more than one command.

Only `apply` knows whether a command adds data, especially a script. So at the limit, each command in
`MAY_GROW` runs under a savepoint, and is rolled back if the estimate grew. All other commands run as usual.

Some commands must add a little data to keep or free a lock: Redisson's unlock stores its result, and
python-redis-lock's pushes a wake-up signal. They may use the reserve between the limit and the ceiling.

Invariants:

- a command that gets -OOM has no effect, except that a new script stays cached;
- at the limit, a command in `MAY_GROW` grows the data only up to the ceiling.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from resplock import operations as ops
from resplock.script import script_sha1
from resplock.script.shebang import ALLOW_OOM
from resplock.state import undo
from resplock.state.grants import names_of
from resplock.state.memory import OUT_OF_MEMORY
from resplock.state.records import Lock, Mode, lock_bytes
from resplock.state.store import Store
from resplock.types import LockName

_ACQUIRES: Final = (ops.Acquire, ops.AcquireExtended, ops.AcquireAll)
_MOVES: Final = (ops.Rename, ops.SMove, ops.LMove, ops.BlockingPop)
MAY_GROW: Final[frozenset[type[Any]]] = frozenset(
    {
        *_ACQUIRES,
        *_MOVES,
        *(ops.Eval, ops.FCall, ops.Exec),
        *(ops.SetString, ops.SetIf, ops.MSet, ops.IncrBy, ops.IncrByFloat, ops.Append),
        *(ops.SetRange, ops.Copy, ops.Restore, ops.RestoreCollection, ops.Sort),
        *(ops.HSet, ops.HIncrBy, ops.HIncrByFloat, ops.SAdd, ops.SCombineStore),
        *(ops.ZAdd, ops.ZCombineStore, ops.ZRangeStore, ops.ListPush, ops.LSet, ops.LInsert),
    }
)
"""The operations that can add data."""

_ONCE_INFIX: Final = b":once:"
"""Separates the lock's name from the job ID in the success marker of `resplock run --once`."""
_COUNTER_BYTES_MAX: Final = 20
"""The length of the longest 64-bit integer: how much a counter's value can grow."""


def apply_at_limit(
    store: Store, handler: Callable[[Any, int], ops.Answer], operation: Any, index: int
) -> ops.Answer:
    """Apply an operation in `MAY_GROW` while the data is at the limit, or reject it with -OOM."""
    if type(operation) is ops.BlockingPop and not operation.moves:
        return handler(operation, index)  # deliveries cannot be rolled back, and add no data
    memory = store.memory
    before_bytes, ceiling_bytes = memory.used_bytes, memory.settle_ceiling()
    may_use_reserve = _may_use_reserve(store, operation)
    savepoint = undo.create_savepoint(store)
    changes = store.undo
    assert changes is not None, "changes are not being recorded"
    outcome = handler(operation, index)
    after_bytes = memory.used_bytes + changes.reply_cache.buffered_bytes
    if after_bytes > before_bytes:
        if after_bytes > ceiling_bytes or not (
            may_use_reserve or _script_may_use_reserve(store, operation, changes)
        ):
            undo.roll_back(store, savepoint)
            outcome = OUT_OF_MEMORY
    undo.release_savepoint(store, savepoint)
    return outcome


def _may_use_reserve(store: Store, operation: Any) -> bool:
    """Return whether a command that is about to run continues earlier work instead of starting new work."""
    if isinstance(operation, _ACQUIRES):
        names, owner = names_of(operation), operation.owner
        return store.owners.has(owner, names[0]) or (
            store.queues.find_waiter(names, owner) is not None
        )
    if type(operation) is ops.SetString:
        return operation.ttl_ms > 0 and _is_once_marker(store, operation.name)
    if type(operation) is ops.Copy:
        return operation.moves
    return isinstance(operation, _MOVES)


def _is_once_marker(store: Store, name: LockName) -> bool:
    """Return whether a key is `<lock>:once:<ID>` for a held lock. Without its marker, a job runs again."""
    end = name.find(_ONCE_INFIX, 1)
    while end >= 0:
        lock = store.locks.get(LockName(name[:end]))
        if lock is not None and lock.holds:
            return True
        end = name.find(_ONCE_INFIX, end + 1)
    return False


def _script_may_use_reserve(store: Store, operation: Any, changes: undo.UndoLog) -> bool:
    """Return whether a script or transaction that has just run may keep the data that it added."""
    kind = type(operation)
    if kind is not ops.Eval and kind is not ops.FCall and kind is not ops.Exec:
        return False
    return _keeps_or_frees(store, changes) or _allows_oom(store, operation)


def _keeps_or_frees(store: Store, changes: undo.UndoLog) -> bool:
    """Return whether the changes removed or updated an existing hold or element.

    Every release and renewal does. Acquiring a new lock does not, even if it sets the TTL of a collection.
    """
    if changes.collections.touches_existing:
        return True
    # Iterate in reverse, so that each key's oldest saved record wins.
    for name, before in dict(reversed(changes.locks.before)).items():
        if before is not None and before.holds and _is_kept_or_freed(store, name, before):
            return True
    return False


def _is_kept_or_freed(store: Store, name: LockName, before: Lock) -> bool:
    after = store.locks.get(name)
    if after is None:
        return True
    if before.mode >= Mode.HASH or after.holds is before.holds:
        return False
    return lock_bytes(name, after) <= lock_bytes(name, before) + _COUNTER_BYTES_MAX


def _allows_oom(store: Store, operation: Any) -> bool:
    """Return whether a script or function has Redis's `allow-oom` flag."""
    if type(operation) is ops.FCall:
        found = store.libraries.find_function(operation.function)
        return found is not None and ALLOW_OOM in found[0].functions[found[1]].flags
    if type(operation) is ops.Eval:
        sha = operation.script.lower() if operation.by_sha else script_sha1(operation.script)
        program = store.scripts.peek(sha)
        return program is not None and ALLOW_OOM in (program.flags or ())
    return False
