"""The locks and places in queues that a user has through this node, for the limits of users.

I/O layer, but without any I/O. Nothing is counted while a user stays below its limits: what it has asked for
is looked up in the lock table only when the list grows too long. What it got before the node was started, or
through other nodes, does not count.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from resplock.node import Node
from resplock.operations import (
    Acquire,
    AcquireAll,
    Cancel,
    Delete,
    DeleteAll,
    DeleteIf,
    GetDelete,
    Operation,
    Release,
    SetIf,
    SetString,
    names_in,
)
from resplock.state.table import LockTable
from resplock.types import LockName

_GIVING_UP: Final = (Release, Cancel, Delete, DeleteAll, DeleteIf, GetDelete)
"""Operations that never add to what a user has."""


class _Claim(NamedTuple):
    """Something that a user has asked for."""

    owner: bytes
    """Who holds the lock then; empty if that is not known."""
    number: int
    """The place of the command among all that this node has proposed or forwarded."""


class _Progress(NamedTuple):
    """How far the node is. While this stays the same, no claim can end, so one check of them is enough.

    Otherwise each command in the pipeline of a user at its limit would check all claims again.
    """

    applied_index: int
    applying: int
    """The index of the last command of an entry that is applied in pieces."""
    answered: int

    @classmethod
    def of(cls, node: Node) -> _Progress:
        return cls(node.core.applied_index, node.table.applying, node.answered)


class Claims:
    """What one user has asked for, as far as it may still exist."""

    def __init__(self, locks_max: int, waiters_max: int) -> None:
        """A limit of 0 is none."""
        self._locks_max = locks_max
        self._waiters_max = waiters_max
        self._locks: dict[LockName, _Claim] = {}
        """The keys that did not exist when the user named them."""
        self._places: dict[LockName, _Claim] = {}
        """The locks that the user wanted to wait for."""
        self._locks_checked_at: _Progress | None = None
        self._places_checked_at: _Progress | None = None

    def add(self, node: Node, operation: Operation) -> str:
        """Count what an operation may create. Return the limit that it would exceed, or an empty string."""
        if isinstance(operation, _GIVING_UP):
            return ""
        what: Any = operation
        names, table = names_in(what), node.table
        claim = _Claim(
            _owner_of(operation), node.proposals.added + len(node.backlog.batch.operations)
        )
        new = [name for name in names if table.locks.get(name) is None]
        if self._locks_max and new:
            if len(self._locks) + len(new) > self._locks_max:
                self._forget_locks(table, _Progress.of(node))
            if len(self._locks) + len(new) > self._locks_max:
                return f"{self._locks_max} locks through each node"
            self._locks.update(dict.fromkeys(new, claim))
        if self._waiters_max and len(new) < len(names) and _waits(operation):
            if len(self._places) >= self._waiters_max:
                self._forget_places(table, _Progress.of(node))
            if len(self._places) >= self._waiters_max:
                return f"{self._waiters_max} places in queues through each node"
            self._places[names[0]] = claim
        return ""

    def _forget_locks(self, table: LockTable, progress: _Progress) -> None:
        if progress == self._locks_checked_at:
            return
        self._locks_checked_at = progress
        for name, (owner, number) in list(self._locks.items()):
            lock = table.locks.get(name)
            is_gone = lock is None or (owner and lock.hold_of(owner) is None)
            if is_gone and number < progress.answered:
                del self._locks[name]

    def _forget_places(self, table: LockTable, progress: _Progress) -> None:
        if progress == self._places_checked_at:
            return
        self._places_checked_at = progress
        for name, (owner, number) in list(self._places.items()):
            if table.queues.place_of((name,), owner) is None and number < progress.answered:
                del self._places[name]


def _owner_of(operation: Operation) -> bytes:
    """Return who holds the lock if the operation gets it; empty if that is not known."""
    if isinstance(operation, SetString | SetIf):
        return operation.value
    return operation.owner if isinstance(operation, Acquire | AcquireAll) else b""


def _waits(operation: Operation) -> bool:
    if not isinstance(operation, Acquire | AcquireAll) or operation.options is None:
        return False
    return operation.options.wait_ms > 0 or not operation.options.blocking
