"""The commands that are left out, because no node could apply them.

Pure. The entry that says so stands behind the command in the log. So these entries are known as soon as they
are appended, as the configurations are, and count once they are committed.

Invariant of `Skips`: it has the SKIP entries of the log behind the snapshot, oldest first.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import final

from resplock.raft.entries import Entry, Skipped, skipped_by
from resplock.types import Index


@final
class Skips:
    """The skipped commands in the log of one server."""

    __slots__ = ("_steps",)

    def __init__(self) -> None:
        self._steps: list[tuple[int, Skipped]] = []
        """The index of each SKIP entry, and what it skips."""

    def __bool__(self) -> bool:
        return bool(self._steps)

    def put(self, entry: Entry) -> None:
        """Add an entry that was appended to the log."""
        self.add(Index(entry.first), skipped_by(entry))

    def add(self, at: Index, skipped: Skipped) -> None:
        """Add what the entry at this index skips."""
        self._steps.append((at, skipped))

    def truncate(self, first: Index) -> None:
        """Remove what stands at `first` or behind it, because the log was truncated there."""
        while self._steps and self._steps[-1][0] >= first:
            self._steps.pop()

    def compact(self, index: Index) -> None:
        """Drop what the state at `index` takes into account."""
        while self._steps and self._steps[0][0] <= index:
            del self._steps[0]

    def copy(self) -> Skips:
        """Return what is known now, which later changes do not change."""
        copied = Skips()
        copied._steps = self._steps[:]
        return copied

    def has(self, index: int, end: int) -> bool:
        """Return whether an entry up to `end` skips the command at `index`."""
        return any(at <= end and first <= index <= last for at, (first, last) in self._steps)

    def pending_at(self, index: int) -> list[Skipped]:
        """Return the skipped commands up to `index` whose SKIP entries come after it."""
        return [skipped for at, skipped in self._steps if skipped.first <= index < at]

    def find_applied(self, index: int, left_out: set[int], end: int) -> Skipped | None:
        """Return commands that a state as of `index` has applied although a later entry up to `end` skips
        them; None if there are none.

        left_out: the indexes of the commands that the state has not applied.
        """
        for at, skipped in self._steps:
            if skipped.first <= index < at <= end and skipped.first not in left_out:
                return skipped
        return None

    def within(self, entry: Entry, end: int) -> Sequence[int]:
        """Return the positions of the commands in `entry` that entries up to `end` skip."""
        return [index - entry.first for index in self.between(entry.first, entry.last, end)]

    def between(self, first: int, last: int, end: int) -> Sequence[int]:
        """Return the indexes from `first` to `last` that entries up to `end` skip."""
        skipped = {
            index
            for at, (begin, until) in self._steps
            if at <= end
            for index in range(max(begin, first), min(until, last) + 1)
        }
        return sorted(skipped)
