"""The state machine as the state and node tests use it: at the newest feature level by default.

A bare `LockTable` starts at the first level, with the rules of 0.1.0. A test of an old rule names its level.
"""

from __future__ import annotations

from resplock import levels
from resplock.operations import (
    Acquire,
    AcquireOptions,
    Answer,
    ClientId,
    GetLock,
    LockInfo,
    Operation,
    WaitEnded,
)
from resplock.state import queries
from resplock.state.table import LockTable
from resplock.types import LockName, NodeId, lock_name

A, B, C = lock_name(0, b"a"), lock_name(0, b"b"), lock_name(0, b"c")


def new_table(level: int = levels.NEWEST) -> LockTable:
    """Return an empty state machine at this feature level."""
    table = LockTable()
    table.raise_level(level)
    return table


class State:
    """A lock table that advances its own log index and clock."""

    def __init__(self, level: int = levels.NEWEST) -> None:
        self.table = new_table(level)
        self.index, self.now = 1, 1
        self.ended: list[WaitEnded] = []

    def run(self, *operations: Operation, after: int = 0) -> list[Answer]:
        self.now += after
        outcomes = self.table.apply(self.index, self.now, list(operations))
        self.index += len(operations) or 1
        self.ended += self.table.take_ended_waits()
        self.table.check()
        return outcomes

    def ends(self) -> list[tuple[int, Answer]]:
        """Return the waits that ended since the last call, as (ticket, outcome)."""
        ended, self.ended = self.ended, []
        return [(end.ticket, end.outcome) for end in ended]

    def owner(self, name: LockName = A) -> bytes | None:
        info = queries.evaluate(self.table, GetLock(name), self.now)
        assert info is None or isinstance(info, LockInfo)
        return info and info.owner


def client(serial: int, node: str = "n1", life: int = 1) -> ClientId:
    return ClientId(NodeId(node), life, serial)


def wait(
    owner: bytes, name: LockName = A, wait_ms: int = 60_000, request: bytes = b"", **more: object
) -> Acquire:
    options = AcquireOptions(wait_ms=wait_ms, **{"client": client(owner[-1]), **more})  # type: ignore[arg-type]
    return Acquire(name, owner, 5_000, request, (), options)


def enqueue(owner: bytes, name: LockName = A, lifetime_ms: int = 0) -> Acquire:
    return Acquire(name, owner, 5_000, options=AcquireOptions(wait_ms=lifetime_ms, blocking=False))
