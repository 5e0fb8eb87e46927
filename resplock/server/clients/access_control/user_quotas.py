"""Enforces per-user quotas on the locks and queue entries that a user obtains through this node.

I/O layer, but does no I/O. Each request makes a reservation. Stale reservations are pruned against the state
machine only when a quota would be exceeded. Locks obtained through other nodes, or before this node started,
do not count.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Any, Final, NamedTuple

from resplock import operations as ops
from resplock.node import Node
from resplock.state.table import LockTable
from resplock.types import LockName

_RELEASING_OPERATIONS: Final = (
    ops.Release,
    ops.Cancel,
    ops.Del,
    ops.DelMany,
    ops.DelEx,
    ops.GetDel,
)
"""Operations that never increase a user's quota usage."""


class _Reservation(NamedTuple):
    """A request for a lock or a queue entry, counted against a quota."""

    owner: bytes
    """The lock's owner if the request succeeds; empty if unknown."""
    sequence: int
    """The command's sequence number among all commands that this node has proposed or forwarded."""


class _Progress(NamedTuple):
    """The node's apply and reply progress. While it is unchanged, pruning cannot free anything.

    Skipping it then keeps each pipelined command of a user at a quota from scanning all reservations.
    """

    applied_index: int
    applying: int
    """The index of the latest applied command, which advances while an entry is applied incrementally."""
    replied: int
    """The number of this node's commands that have a result. Lower `sequence` numbers are finished."""

    @classmethod
    def of(cls, node: Node) -> _Progress:
        return cls(node.core.applied_index, node.table.applying_index, node.resolved)


class UserQuotas:
    """The locks and queue entries that one user has requested and may still have."""

    def __init__(self, locks_max: int, waiters_max: int) -> None:
        """A limit of 0 means unlimited."""
        self._locks_max = locks_max
        self._waiters_max = waiters_max
        self._locks: dict[LockName, _Reservation] = {}
        """Reservations for keys that did not exist at the time of the request."""
        self._queue_entries: dict[tuple[LockName, bytes], _Reservation] = {}
        """Reservations for queue entries, by lock and owner. An owner has at most one entry in a queue."""
        self._in_flight: OrderedDict[LockName, int] = OrderedDict()
        """The keys that requests in flight may create, with the latest `sequence` of each, oldest first."""
        self._locks_pruned_at: _Progress | None = None
        self._queue_entries_pruned_at: _Progress | None = None

    def reserve(self, node: Node, operation: ops.Operation) -> str:
        """Reserve quota for an operation. Return a description of the exceeded quota, or an empty string."""
        if isinstance(operation, _RELEASING_OPERATIONS):
            return ""
        untyped: Any = operation
        names, table = ops.keys_read_by(untyped), node.table
        reservation = _Reservation(_owner_of(operation), node.next_sequence)
        new = [name for name in names if table.locks.get(name) is None]
        if self._locks_max and new:
            if len(self._locks) + len(new) > self._locks_max:
                self._prune_locks(table, _Progress.of(node))
            if len(self._locks) + len(new) > self._locks_max:
                return f"{self._locks_max} locks per node"
            self._locks.update(dict.fromkeys(new, reservation))
        if not self._waiters_max:
            return ""
        # A request can only have to wait if one of its keys exists, or an earlier request creates one.
        may_be_held = self._is_in_flight(new, node.resolved) or len(new) < len(names)
        if may_be_held and _may_enqueue(operation):
            key = names[0], reservation.owner
            if key not in self._queue_entries and len(self._queue_entries) >= self._waiters_max:
                self._prune_queue_entries(table, _Progress.of(node))
                if len(self._queue_entries) >= self._waiters_max:
                    return f"{self._waiters_max} queue entries per node"
            self._queue_entries[key] = reservation
        for name in new:
            self._in_flight[name] = reservation.sequence
            self._in_flight.move_to_end(name)
        return ""

    def _is_in_flight(self, names: list[LockName], replied: int) -> bool:
        """Return whether an unanswered request may create one of these keys."""
        in_flight = self._in_flight
        while in_flight and next(iter(in_flight.values())) < replied:
            in_flight.popitem(last=False)
        return any(name in in_flight for name in names)

    def _prune_locks(self, table: LockTable, progress: _Progress) -> None:
        if progress == self._locks_pruned_at:
            return
        self._locks_pruned_at = progress
        for name, (owner, sequence) in list(self._locks.items()):
            lock = table.locks.get(name)
            is_gone = lock is None or (owner and lock.hold_of(owner) is None)
            # A request that is still in flight keeps its reservation, although its lock does not exist yet.
            if is_gone and sequence < progress.replied:
                del self._locks[name]

    def _prune_queue_entries(self, table: LockTable, progress: _Progress) -> None:
        if progress == self._queue_entries_pruned_at:
            return
        self._queue_entries_pruned_at = progress
        for (name, owner), (_, sequence) in list(self._queue_entries.items()):
            if table.queues.find_waiter((name,), owner) is None and sequence < progress.replied:
                del self._queue_entries[name, owner]


def _owner_of(operation: ops.Operation) -> bytes:
    """Return the lock's owner if the operation succeeds; empty if unknown."""
    if isinstance(operation, ops.SetString | ops.SetIf):
        return operation.value  # Redis lock libraries store the owner as the value
    return operation.owner if isinstance(operation, ops.Acquire | ops.AcquireAll) else b""


def _may_enqueue(operation: ops.Operation) -> bool:
    """Return whether the operation may join a queue: it has WAIT, or is the non-blocking LOCK.ENQUEUE."""
    if not isinstance(operation, ops.Acquire | ops.AcquireAll) or operation.options is None:
        return False
    return operation.options.wait_ms > 0 or not operation.options.blocking
