"""One server's Raft log: recent entries are in memory, and older ones are read through a `LogReader`.

Pure. This module never writes to disk: `take_unwritten` returns the entries that the runtime must write next.

        base             applied            commit             last
    ------|-----------------|------------------|-----------------|
          .                 .     stable       .   written
    ------------------------------|            .     .              durable
    -------------------------------------------------|              written, visible to the reader
                     [=========== tail ==========================]  in memory

Invariants:

- `base <= applied_index <= commit_index <= last_index` and
  `stable_index <= syncing_index <= written_index <= last_index`. Each of these is the last index of an entry.
- `tail` is the contiguous suffix of the log that starts at `tail_first`. It holds every unwritten entry. It
  also holds every unapplied entry, except for entries found on disk at startup or evicted while applying was
  suspended or behind. The reader's entries from `tail_first` on are duplicates or obsolete, and never read.
- Committed entries are never truncated (leader completeness, Raft paper, figure 3).

A server that keeps up therefore never reads from disk: it replicates, commits and applies from the tail,
whose size in bytes is bounded.
"""

from bisect import bisect_left
from operator import attrgetter
from typing import Final, final

from resplock.raft.entries import Entry, SnapshotMeta
from resplock.raft.storage import LogReader
from resplock.types import Index, Term, TimestampMs

last_of = attrgetter("last")
"""The key for a binary search of entries."""
_EVICT_DIVISOR = 16
"""An oversized tail is evicted down to 1/16 below its limit, which amortizes the cost without a long
pause."""
_NEWEST_ENTRIES: Final = 4
"""The number of entries at the end of the tail that are checked before a binary search."""


def entry_bytes(entry: Entry) -> int:
    """Return an entry's approximate size, as counted against byte limits."""
    # 32 bytes stand for the entry's other fields, so that entries without a payload count too.
    return len(entry.payload) + 32


@final
class RaftLog:
    """One server's Raft log. An argument named `end` must be the last index of an entry."""

    __slots__ = (
        "_apply_position",
        "_is_reader_stale",
        "_reader",
        "_tail_bytes",
        "_tail_bytes_max",
        "_unwritten_position",
        "applied_index",
        "base",
        "commit_index",
        "last_index",
        "last_term",
        "last_timestamp_ms",
        "stable_index",
        "syncing_index",
        "tail",
        "tail_first",
        "written_index",
    )

    def __init__(self, reader: LogReader, applied: Index, tail_bytes_max: int) -> None:
        self._reader = reader
        self.base = reader.snapshot
        """The metadata of the latest snapshot. The log holds every entry after it."""
        self.last_index = self.stable_index = self.written_index = reader.last_index
        self.syncing_index = self.stable_index
        """What `stable_index` becomes when the pending sync completes."""
        self.applied_index = self.commit_index = Index(max(applied, self.base.index))
        assert self.commit_index <= self.last_index, "applied entries are not in the log"
        self.tail: list[Entry] = []
        self.tail_first = Index(self.last_index + 1)
        self._tail_bytes = 0
        self._tail_bytes_max = tail_bytes_max
        self._unwritten_position = 0  # position in the tail of the first unwritten entry
        self._apply_position = 0  # position in the tail of the first entry to apply
        self._is_reader_stale = False  # whether a snapshot has made the reader's log obsolete
        self._reload_last_entry()

    # --- reading ---------------------------------------------------------------------------------

    def term_at(self, index: Index) -> Term | None:
        """Return the term of the entry that covers `index`; None if it was compacted or never existed."""
        if index == self.last_index:
            return self.last_term
        if index == self.base.index:
            return Term(self.base.term)
        # After a snapshot install, the reader shows the old log until the runtime has replaced it.
        if index >= self.tail_first or self._is_reader_stale:
            entry = self.entry_at(index)
            return Term(entry.term) if entry is not None else None
        return self._reader.term_at(index)

    def entry_at(self, index: Index) -> Entry | None:
        """Return the entry that covers `index`; None if it was compacted or never existed."""
        if index >= self.tail_first:
            return self.tail[self._position(index)] if index <= self.last_index else None
        return self._reader.entry_at(index) if not self._is_reader_stale else None

    def matches(self, end: Index, term: Term) -> bool:
        """Return whether an entry of `term` ends at `end`. Logs that share this entry match up to it."""
        return self.term_at(end) == term and self.is_entry_end(end)

    def is_entry_end(self, index: Index) -> bool:
        """Return whether `index` is the last index of the snapshot or of a retained entry."""
        if index == self.last_index or index == self.base.index:
            return True
        entry = self.entry_at(index)
        return entry is not None and entry.last == index

    @property
    def first_index(self) -> Index:
        """The first index of the oldest retained entry; `last_index + 1` if there is none."""
        return (
            self.tail_first
            if self._is_reader_stale
            else min(self._reader.first_index, self.tail_first)
        )

    def start_of(self, index: Index) -> Index:
        """Return the first index of the entry that covers `index`; `index` itself if there is none."""
        entry = self.entry_at(index)
        return Index(entry.first) if entry is not None else index

    def entries_from(self, first: Index, bytes_max: int) -> tuple[Entry, ...] | None:
        """Return about `bytes_max` bytes of entries, at least one, starting with the entry at `first`.

        Return an empty tuple past the end of the log, and None if the entries were compacted.
        """
        if first > self.last_index:
            assert first == self.last_index + 1
            return ()
        if first >= self.tail_first:
            return self._from_tail(self._position(first), self.last_index, bytes_max)
        if self._is_reader_stale or first < self._reader.first_index:
            return None
        return self._from_reader(first, self.last_index, bytes_max)

    def last_index_with_term_at_most(self, term: Term, low: Index, high: Index) -> Index:
        """Return the largest index in [low, high] whose term is at most `term`; `low` if there is none.

        Terms never decrease along the log, which allows a binary search. Compacted entries count as older.
        """
        while low < high:
            middle = Index((low + high + 1) // 2)
            found = self.term_at(middle)
            if found is None or found <= term:
                low = middle
            else:
                high = Index(middle - 1)
        return low

    # --- appending and truncating -----------------------------------------------------------------

    def append(self, entry: Entry) -> None:
        assert entry.first == self.last_index + 1, "the entry would leave a gap in the log"
        assert entry.term >= self.last_term, "terms must not decrease along the log"
        self.tail.append(entry)
        self._tail_bytes += entry_bytes(entry)
        self._set_last_entry(entry)

    def truncate(self, first: Index) -> None:
        """Drop the entry that starts at `first` and all later entries, which conflict with the leader's."""
        assert self.commit_index < first <= self.last_index, "committed entries never change"
        position = 0
        if first >= self.tail_first:
            position = self._position(first)
            assert self.tail[position].first == first, "entries are never split"
        else:
            # The conflict is in entries that are only on disk. The new, empty tail hides them from now on.
            self.tail_first = first
        self._tail_bytes -= sum(map(entry_bytes, self.tail[position:]))
        del self.tail[position:]
        self._unwritten_position = min(self._unwritten_position, position)
        self.written_index = Index(min(self.written_index, first - 1))
        # The pending sync makes the dropped entries durable, not those that replace them.
        self.syncing_index = Index(min(self.syncing_index, first - 1))
        self.stable_index = Index(min(self.stable_index, first - 1))
        self.last_index = Index(first - 1)
        self._reload_last_entry()

    def reset_to_snapshot(self, meta: SnapshotMeta) -> None:
        """Discard all entries, and restart the log after a snapshot that is beyond the commit index."""
        assert meta.index > self.commit_index
        self.tail.clear()
        self._tail_bytes = self._unwritten_position = self._apply_position = 0
        self.base = meta
        self._is_reader_stale = True
        self.last_index = self.stable_index = self.written_index = Index(meta.index)
        self.commit_index = self.applied_index = self.syncing_index = self.last_index
        self.tail_first = Index(meta.index + 1)
        self._reload_last_entry()

    def mark_reader_valid(self) -> None:
        """Record that the runtime has applied `reset_to_snapshot` to storage, so the reader is
        valid again.
        """
        self._is_reader_stale = False

    def compact(self, meta: SnapshotMeta) -> None:
        """Record a newer durable snapshot. From now on, the reader may drop the entries that it covers."""
        assert self.base.index <= meta.index <= self.applied_index
        self.base = meta

    # --- writing ----------------------------------------------------------------------------------

    @property
    def has_unwritten(self) -> bool:
        return self._unwritten_position < len(self.tail)

    def take_unwritten(self) -> tuple[Entry, ...]:
        """Return the entries to write, and count them as written. They may replace a suffix of the log."""
        entries = tuple(self.tail[self._unwritten_position :])
        self._unwritten_position, self.written_index = len(self.tail), self.last_index
        return entries

    def start_sync(self) -> None:
        """Record that a sync has started. It does not cover entries that are written later."""
        self.syncing_index = self.written_index

    def finish_sync(self) -> None:
        """Mark the entries that the pending sync covers as durable."""
        self.stable_index = self.syncing_index

    # --- commit and apply ------------------------------------------------------------------------

    def commit_to(self, end: Index) -> None:
        """Advance the commit index to `end`. The commit index never decreases."""
        assert self.commit_index <= end <= self.last_index
        self.commit_index = end

    def to_apply(self, end: Index, bytes_max: int) -> tuple[Entry, ...]:
        """Return the next committed entries up to `end`, about `bytes_max`, and at least one if any exist."""
        assert end <= self.commit_index
        if self.applied_index >= end:
            return ()
        first = Index(self.applied_index + 1)
        if first >= self.tail_first:
            return self._from_tail(self._apply_position, end, bytes_max)
        return self._from_reader(first, end, bytes_max)

    def mark_applied(self, entries: tuple[Entry, ...]) -> None:
        """Mark `entries`, as returned by `to_apply`, as applied."""
        last = Index(entries[-1].last)
        assert entries[0].first == self.applied_index + 1
        self.applied_index = last
        if last >= self.tail_first:
            self._apply_position += len(entries)
        if self._tail_bytes > self._tail_bytes_max:
            # Evict only entries that are both applied and written, and keep the last one.
            self._evict(min(self._apply_position, self._unwritten_position, len(self.tail) - 1))

    def skip_to(self, index: Index) -> None:
        """Move the applied index to `index`, after the state machine was replaced by one at that index."""
        assert self.applied_index <= index <= self.commit_index
        assert self.is_entry_end(index)
        self.applied_index = index
        first = Index(index + 1)
        self._apply_position = self._position(first) if first >= self.tail_first else 0

    def shrink(self) -> None:
        """Enforce the tail's size limit by evicting written entries, even if they are not applied yet."""
        if self._tail_bytes > self._tail_bytes_max:
            self._evict(min(self._unwritten_position, len(self.tail) - 1))

    def _evict(self, evictable: int) -> None:
        """Drop up to `evictable` of the oldest entries from the tail. Callers must keep the last entry."""
        bytes_wanted = self._tail_bytes_max - self._tail_bytes_max // _EVICT_DIVISOR
        count = 0
        while count < evictable and self._tail_bytes > bytes_wanted:
            self._tail_bytes -= entry_bytes(self.tail[count])
            count += 1
        del self.tail[:count]
        self._apply_position = max(self._apply_position - count, 0)
        self._unwritten_position -= count
        self.tail_first = Index(self.tail[0].first)

    # --- the tail, the reader, the end -----------------------------------------------------------

    def _position(self, index: Index) -> int:
        """Return the position in the tail of the entry that covers `index`."""
        tail = self.tail
        # Replication and commits ask for the newest entries, and a search of the whole tail costs a leader
        # with one client 5% of its instructions.
        for position in range(len(tail), max(len(tail) - _NEWEST_ENTRIES, 0), -1):
            if tail[position - 1].last < index:
                return position
        return bisect_left(tail, index, key=last_of)

    def _from_tail(self, position: int, up_to: Index, bytes_max: int) -> tuple[Entry, ...]:
        tail = self.tail
        end, size = position, 0
        while end < len(tail) and tail[end].last <= up_to:
            size += entry_bytes(tail[end])
            if size > bytes_max and end > position:
                break
            end += 1
        return tuple(tail[position:end])

    def _from_reader(self, first: Index, up_to: Index, bytes_max: int) -> tuple[Entry, ...]:
        """Return entries from the reader, stopping where the tail starts."""
        up_to = Index(min(up_to, self.tail_first - 1))
        read = self._reader.entries(first, bytes_max)
        return tuple(entry for entry in read if entry.last <= up_to)

    def _set_last_entry(self, entry: Entry) -> None:
        self.last_index = Index(entry.last)
        self.last_term = Term(entry.term)
        self.last_timestamp_ms = TimestampMs(entry.stamp_ms)

    def _reload_last_entry(self) -> None:
        """Reload `last_term` and `last_timestamp_ms` after `last_index` was reset or decreased."""
        if self.last_index == self.base.index:
            self.last_term = Term(self.base.term)
            self.last_timestamp_ms = TimestampMs(self.base.stamp_ms)
            return
        entry = self.tail[-1] if self.tail else self._reader.entry_at(self.last_index)
        assert entry is not None, "the last entry of the log is missing"
        assert entry.last == self.last_index
        self._set_last_entry(entry)
