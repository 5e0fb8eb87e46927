"""Keeps the last part of the memory limit free of bulk data, so that locks still fit.

Pure and deterministic. A write of data that adds more than limits.SMALL_WRITE_BYTES_MAX is rolled back if it
leaves more than limits.LARGE_WRITES_PERCENT of the limit in use. `oom` enforces the limit itself.

An acquire can add that much too, with its metadata, many keys or a long value, and a release can store a
result. So size alone does not make a write data. Every lock operation depends on the state that it finds: it
is a LOCK command, has a condition such as NX, or is a script or transaction that reads, watches or removes
something. A write is therefore data if it is *blind*, which means that it does none of that. It is also data
if it has a large value (see `operations.large_values`), which no earlier release accepted.

Invariant: this rule rejects no acquire, renewal or release that 0.11.0 would accept.
"""

from typing import Any, Final

from resplock import limits
from resplock import operations as ops
from resplock.state.components.memory import HOLD_OVERHEAD, KEY_OVERHEAD
from resplock.state.store import Store

REJECTED: Final = ops.Rejected(
    f"command not allowed when used memory > {limits.LARGE_WRITES_PERCENT}% of 'maxmemory': "
    f"the rest is reserved for locks, and for writes of up to {limits.SMALL_WRITE_BYTES_MAX} bytes",
    "OOM",
)

_UNCONDITIONAL: Final[frozenset[type[Any]]] = frozenset(
    {
        *(ops.Append, ops.SetRange, ops.Copy, ops.Restore, ops.RestoreCollection, ops.Sort),
        *(ops.SAdd, ops.SCombineStore, ops.ZCombineStore, ops.ZRangeStore),
        *(ops.ListPush, ops.LSet, ops.LInsert),
    }
)
_WRITES: Final = _UNCONDITIONAL | {ops.SetString, ops.SetIf, ops.MSet, ops.HSet, ops.ZAdd}
"""The single commands that can be large writes of data."""
_SMALL_STRING_BYTES: Final = limits.SMALL_WRITE_BYTES_MAX - KEY_OVERHEAD - HOLD_OVERHEAD
"""The most bytes that the name and the value of a string can have in a small write."""


def is_blind(command: Any) -> bool:
    """Return whether a command, or each step of a transaction, writes without checking for a holder."""
    kind = type(command)
    if kind is ops.SetString:
        return not (command.condition or command.returns_old_value)
    if kind is ops.MSet or kind is ops.HSet:
        return not command.if_absent
    if kind is ops.ZAdd:
        return not (command.condition or command.comparison)
    if kind is ops.Exec:
        return not command.watched and all(map(is_blind, command.steps))
    return kind in _UNCONDITIONAL or kind is ops.Expire or kind is ops.Publish


def needs_savepoint(store: Store, operation: Any) -> bool:
    """Return whether a single command may have to be rolled back. Scripts and transactions have their own."""
    if type(operation) not in _WRITES or not _is_enforced(store):
        return False
    if type(operation) is ops.SetString:  # the most frequent write is usually too short
        if len(operation.name) + len(operation.value) <= _SMALL_STRING_BYTES:
            return False
    return is_blind(operation) or ops.has_large_value(operation)


def exceeds_share(store: Store, before_bytes: int) -> bool:
    """Return whether the write that started at `before_bytes` has added too much for a write of data."""
    used_bytes = store.memory.used_bytes
    is_large = used_bytes - before_bytes > limits.SMALL_WRITE_BYTES_MAX
    return is_large and used_bytes > store.memory.large_write_bytes and _is_enforced(store)


def _is_enforced(store: Store) -> bool:
    return not store.legacy.large_writes_fill_memory
