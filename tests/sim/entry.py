"""The record of one applied log entry, for the checkers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from resplock.operations import Answer, Ended, Event, Operation


@dataclass
class Entry:
    """A log entry's operations, with the results and events of applying them."""

    first: int
    stamp_ms: int
    operations: Sequence[Operation]
    outcomes: Sequence[Answer]
    ended: Sequence[Ended]
    events: Sequence[Event]
    now: int = 0
    """The virtual time at which the entry was applied."""
