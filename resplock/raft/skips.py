"""Track the commands that are skipped because no node could apply them.

Pure. A SKIP entry comes after the commands that it skips. SKIP entries are therefore tracked as soon as they
are appended, like configurations, but take effect only once they are committed.

Invariant: `SkipTracker` holds the log's SKIP entries after the snapshot, oldest first.
"""

from collections.abc import Sequence
from typing import final

from resplock.raft.entries import Entry, SkippedRange, skipped_range_of
from resplock.types import Index


@final
class SkipTracker:
    """The SKIP entries in one server's log. An `end` argument excludes SKIP entries after that index."""

    __slots__ = ("_entries",)

    def __init__(self) -> None:
        self._entries: list[tuple[int, SkippedRange]] = []
        """The index of each SKIP entry, and the range that it skips."""

    def __bool__(self) -> bool:
        return bool(self._entries)

    def add_entry(self, entry: Entry) -> None:
        """Record a SKIP entry that was appended to the log."""
        self.add(Index(entry.first), skipped_range_of(entry))

    def add(self, at: Index, skipped: SkippedRange) -> None:
        """Record that the SKIP entry at index `at` skips the range `skipped`."""
        self._entries.append((at, skipped))

    def truncate(self, first: Index) -> None:
        """Remove the SKIP entries at or after index `first`, where the log was truncated."""
        while self._entries and self._entries[-1][0] >= first:
            self._entries.pop()

    def compact(self, index: Index) -> None:
        """Drop the SKIP entries that a snapshot at `index` covers."""
        while self._entries and self._entries[0][0] <= index:
            del self._entries[0]

    def copy(self) -> SkipTracker:
        copied = SkipTracker()
        copied._entries = self._entries[:]
        return copied

    def is_skipped(self, index: int, end: int) -> bool:
        """Return whether a SKIP entry up to `end` skips the command at `index`."""
        return any(at <= end and first <= index <= last for at, (first, last) in self._entries)

    def pending_at(self, index: int) -> list[SkippedRange]:
        """Return the skipped ranges that start at or before `index`, but whose SKIP entries come after it."""
        return [skipped for at, skipped in self._entries if skipped.first <= index < at]

    def find_applied(self, index: int, omitted: set[int], end: int) -> SkippedRange | None:
        """Return a range that a state machine at `index` has applied, although a later SKIP entry up to `end`
        skips it. Return None if there is none.

        omitted: the indexes of the commands that the state machine did not apply.
        """
        for at, skipped in self._entries:
            if skipped.first <= index < at <= end and skipped.first not in omitted:
                return skipped
        return None

    def offsets_in(self, entry: Entry, end: int) -> Sequence[int]:
        """Return the offsets within `entry` of the commands that SKIP entries up to `end` skip."""
        return [index - entry.first for index in self.indexes_between(entry.first, entry.last, end)]

    def indexes_between(self, first: int, last: int, end: int) -> Sequence[int]:
        """Return the indexes in `first..last`, inclusive, that SKIP entries up to `end` skip."""
        skipped = {
            index
            for at, (start, until) in self._entries
            if at <= end
            for index in range(max(start, first), min(until, last) + 1)
        }
        return sorted(skipped)
