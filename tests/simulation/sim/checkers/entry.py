"""The record of one applied log entry, for the checkers."""

from collections.abc import Sequence
from dataclasses import dataclass

from resplock.operations import Answer, LockEvent, Operation, WaitEnded


@dataclass
class AppliedEntry:
    """A log entry's operations, with the results and events of applying them."""

    first: int
    stamp_ms: int
    operations: Sequence[Operation]
    outcomes: Sequence[Answer]
    ended: Sequence[WaitEnded]
    events: Sequence[LockEvent]
    now: int = 0
    """The virtual time at which the entry was applied."""
