"""Waiting in the queue of a lock.

An Acquire that has to wait is answered `Blocked`. Its wait ends exactly once, with an `events.Ended` that has
the same ticket.

Pure. The package's docstring describes how these types are stored.
"""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from resplock.operations.common import ClientId
from resplock.operations.locks import Advice
from resplock.types import LockName


class Queued(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=40):
    """The owner has a place in the queue, `position` places are ahead of it, and no connection is blocked."""

    position: int
    estimated_wait_ms: int


class Blocked(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=41):
    """The command has to wait. Its answer comes in the `Ended` with this ticket, the command's log index."""

    ticket: int


class TimedOut(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=42):
    """The wait timed out. The fields are those of `Held`."""

    owner: bytes | None
    version: int
    ttl_ms: int
    waiters: int
    advice: Advice


class TimedOutAtHolderLimit(TimedOut, frozen=True, gc=False, array_like=True, tag=112):
    """The wait timed out. The fields are those of `HeldAtHolderLimit`."""

    max_holders: int


class QueueFull(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=45):
    """The queue of the lock has limits.WAITERS_PER_LOCK places already."""

    name: LockName
    waiters: int


class Deadlock(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=46):
    """The wait was refused, because it would close a cycle of waiting owners.

    Each step of the cycle names a lock, and the owner that the one before is waiting for there. The first
    lock is the one that was asked for, and the last owner is the one who asked.
    """

    cycle: tuple[tuple[LockName, bytes], ...]


class Cancel(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=9):
    """Give up the owner's place in the queue of a lock.

    Answers: Cancelled or NotWaiting.
    """

    name: LockName
    owner: bytes


class Cancelled(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=47):
    """So many places were given up, or waits ended: 0 or 1."""

    count: int


class NotWaiting(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=44):
    """The owner has no place in the queue of this lock."""

    name: LockName


class Unblock(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=12):
    """End the wait of a blocked connection: as timed out, or with `error` as Unblocked.

    Answer: Cancelled.
    """

    client: ClientId
    error: bool = False


class Unblocked(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=43):
    """The wait was ended from outside.

    `reason` is unblocked (CLIENT UNBLOCK), cancelled (LOCK.CANCEL), replaced (the owner asked again) or
    disconnected.
    """

    reason: str = "unblocked"


QueueOperation: TypeAlias = Cancel | Unblock

QueueAnswer: TypeAlias = (
    Queued
    | Blocked
    | TimedOut
    | TimedOutAtHolderLimit
    | QueueFull
    | Deadlock
    | Cancelled
    | NotWaiting
    | Unblocked
)
