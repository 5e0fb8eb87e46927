"""A simulated disk, which models what survives a crash and how it can be corrupted.

It mirrors `resplock.server.disk.log`. The term and vote become durable first, in their own file. A log batch
is then written, and synced either immediately or later with other batches. The end-of-log mark is written
after each sync, but synced only periodically. A snapshot file is durable once it has its final name.

Killing the process loses the batches whose sync was deferred, because the process buffers them. A power
failure may lose any unsynced part, independently of the others. Batches are atomic, because recovery drops a
torn record at the end of the log.
"""

from __future__ import annotations

import copy
import random
from collections.abc import Sequence
from dataclasses import dataclass
from zlib import crc32

from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    SnapshotMeta,
    configuration_of,
)
from resplock.raft.log_reports import AckWatermark, LogReport
from resplock.types import Index, Term
from tests.unit.raft.memory import MemoryLog

SNAPSHOTS_KEPT = 2
_NO_MARK = (Term(0), Index(0))


def configuration_level(meta: SnapshotMeta) -> int:
    """Return the feature level of a snapshot's state."""
    return meta.configuration.level


class CorruptDisk(Exception):
    """Recovery failed, because the log or a required snapshot is corrupt."""


class DiskFull(Exception):
    """A write failed, so the process must exit."""


@dataclass
class SnapshotFile:
    """A durable snapshot."""

    meta: SnapshotMeta
    chunks: list[bytes]
    is_corrupt: bool = False

    @property
    def crc(self) -> int:
        """The CRC-32 of all chunks."""
        crc = 0
        for chunk in self.chunks:
            crc = crc32(chunk, crc)
        return crc


class Disk(MemoryLog):
    """One server's disk. As a `LogReader`, it includes entries that are written but not synced."""

    def __init__(self, bootstrap: Configuration) -> None:
        super().__init__(bootstrap)
        self._bootstrap = self.snapshot
        self.files: list[SnapshotFile] = []
        """The snapshot files, oldest first."""
        self.end_mark = self._synced_mark = _NO_MARK
        self.level = configuration_level(self._bootstrap)
        """The feature level that a release must support to start from this disk."""
        self.is_full = False
        self.is_corrupt = False
        """Whether the middle of the log is corrupt."""
        self.has_lost = False
        """Whether acknowledged entries were lost, so that the log ends before `end_mark`."""
        self.has_unverified_state = False
        """Whether the state was copied from a peer and has not passed a consistency check since."""
        self.unapplied_from = 0
        """The first index of an entry that this server has never applied."""
        self.ack_watermarks: tuple[AckWatermark, ...] = ()
        """The log positions that this server remembers its peers acknowledging."""
        self.first_report: tuple[str, LogReport] | None = None
        """After a restore, the UUID and report of the peer that connects first; see `disk_images`."""
        self.is_stale = False
        """The server's own record that its log is stale: the file `stale`."""
        self.users_marker: bytes | None = None
        """The file `users`."""
        self.applied_users_index = 0
        """The checker's own record of the latest user change that the server has enforced."""
        self.awaits_catch_up = False
        """The checker's own record that the log is stale. The server never reads it."""
        self._written: tuple[HardState | None, Sequence[Entry]] | None = None
        self._unsynced: list[Entry] = []
        """The suffix of `kept` that a crash can lose."""
        self._dropped: list[Entry] = []

    # --- writes by a running process --------------------------------------------------------------

    def write(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Start writing a batch, which is not durable until `sync`. Raises DiskFull."""
        assert self._written is None
        if hard_state is not None:
            before = self.hard_state
            assert hard_state.term >= before.term, "the term decreased"
            if hard_state.term == before.term:
                assert before.vote in ("", hard_state.vote), "the vote changed within a term"
        for entry in entries:
            if entry.kind is EntryKind.CONFIG:
                assert configuration_of(entry).level <= self.level, (
                    "the data needs a newer feature level than the disk records"
                )
        if self.is_full:
            raise DiskFull
        self._written = (hard_state, entries)

    def written(self) -> None:
        """Complete the pending write. Its entries become readable, but are not durable yet."""
        assert self._written is not None
        (hard_state, entries), self._written = self._written, None
        if hard_state is not None:
            self.hard_state = hard_state
        if entries:
            self._append(entries)
            self._unsynced.extend(entries)

    def sync(self) -> None:
        """Make all writes durable."""
        if self._written is not None:
            self.written()
        self._dropped.clear()
        if self._unsynced:
            last = self._unsynced[-1]
            self._unsynced.clear()
            self._move_mark((Term(last.term), Index(last.last)))

    def _append(self, entries: Sequence[Entry]) -> None:
        first = Index(entries[0].first)
        if first <= self.last_index:
            self.cut(first)
            self._unsynced.clear()
            self._set_mark()
        assert first == self.last_index + 1, "the log has a gap"
        self.kept.extend(entries)

    def sync_mark(self) -> None:
        """Make the end-of-log mark durable. This is called periodically."""
        self._synced_mark = self.end_mark

    def store(self, file: SnapshotFile) -> None:
        """Store a snapshot file durably, and keep only the newest ones. Raises DiskFull."""
        assert configuration_level(file.meta) <= self.level, (
            "the data needs a newer feature level than the disk records"
        )
        if self.is_full:
            raise DiskFull
        self.files = [each for each in self.files if each.meta.index != file.meta.index]
        self.files.append(file)
        self.files.sort(key=lambda each: each.meta.index)
        del self.files[:-SNAPSHOTS_KEPT]

    def compact_through(self, meta: SnapshotMeta, through: int) -> None:
        """Compact the log up to `through`, after the snapshot `meta`. This is not durable until `sync`."""
        kept = [entry for entry in self.kept if entry.last > through]
        self._dropped = self.kept[: len(self.kept) - len(kept)]
        self.kept, self.snapshot = kept, meta

    def install(self, meta: SnapshotMeta) -> None:
        """Replace the log with a durable snapshot from the leader."""
        self.snapshot = meta
        self.kept.clear()
        self._dropped.clear()
        self._unsynced.clear()
        self._set_mark()

    def record_resync(self, meta: SnapshotMeta) -> None:
        """Record a resync from the durable snapshot `meta`: compact the log, and delete older snapshots."""
        self.compact_through(meta, through=self.snapshot.index)
        self.files = [file for file in self.files if file.meta.index >= meta.index]

    def file_at(self, index: int) -> SnapshotFile | None:
        """Return the snapshot file at `index`, if it still exists."""
        return next((file for file in self.files if file.meta.index == index), None)

    def _set_mark(self) -> None:
        """Durably move the mark to the current end of the log."""
        last = self.last_index
        term = self.term_at(last)
        assert term is not None
        self._move_mark((term, last))
        self._synced_mark = self.end_mark

    def _move_mark(self, end: tuple[Term, Index]) -> None:
        """Move the mark. After entries were lost, it stays until the log has caught up with it."""
        if not self.has_lost or end >= self.end_mark:
            self.end_mark, self.has_lost = end, False

    def image(self) -> Disk:
        """Return a copy of the disk, like an image of a running virtual machine."""
        made = copy.copy(self)
        made.kept, made.files = list(self.kept), [copy.copy(file) for file in self.files]
        made._written, made._unsynced = None, list(self._unsynced)
        made._dropped = list(self._dropped)
        made.kill_process()
        return made

    @property
    def end(self) -> tuple[int, int]:
        """The term and the index of the log's last entry."""
        term = self.term_at(self.last_index)
        assert term is not None
        return term, self.last_index

    # --- crashes ----------------------------------------------------------------------------------

    def kill_process(self) -> None:
        """Simulate a kill: lose the unsynced entries, and undo any unsynced compaction."""
        if self._written is not None:
            self.written()
        del self.kept[len(self.kept) - len(self._unsynced) :]
        self._unsynced.clear()
        self.kept[:0] = self._dropped
        self._dropped.clear()

    def power_fail(self, rng: random.Random) -> None:
        """Simulate a power failure: lose a random part of the unsynced writes."""
        written, self._written = self._written, None
        if written is not None:
            hard_state, entries = written
            fate = rng.randrange(3)
            if fate:  # the term and vote become durable before the batch
                self._written = (hard_state, entries if fate == 2 else ())
                self.written()
        if self._unsynced:
            lost = rng.randrange(len(self._unsynced) + 1)
            del self.kept[len(self.kept) - lost :]
            self._unsynced.clear()
        if self._dropped and rng.random() < 0.5:
            self.kept[:0] = self._dropped
        self._dropped.clear()
        if rng.random() < 0.5:
            self.end_mark = self._synced_mark

    def lose_tail(self, count: int) -> bool:
        """Lose the last `count` entries, which recovery treats as a torn write. Return whether any
        existed."""
        self._unsynced.clear()
        gone = self.kept[max(len(self.kept) - count, 0) :]
        del self.kept[len(self.kept) - len(gone) :]
        return bool(gone)

    # --- recovery ---------------------------------------------------------------------------------

    def recover(self) -> tuple[Term, Index]:
        """Validate the disk at startup, like `resplock.server.disk.log_verification`. Raises Damaged.

        Return the voting mark: the term and index of the last acknowledged entry if it was lost, else (0, 0).
        """
        if self.is_corrupt:
            raise CorruptDisk("the log")
        whole = [file.meta for file in self.files if not file.is_corrupt]
        meta = whole[-1] if whole else self._bootstrap
        if self.kept and self.kept[0].first > meta.index + 1:
            raise CorruptDisk("the newest snapshot")
        self.files = [file for file in self.files if not file.is_corrupt]
        self.snapshot = meta
        if self.kept and not self._continues(meta):
            self.kept.clear()
        self._unsynced.clear()  # opening the log makes the recovered entries durable
        if not self.has_lost:
            self.has_lost = self.end_mark[1] > meta.index and not self.has_entry_ending_at(
                self.end_mark[1], self.end_mark[0]
            )
        self._set_mark()
        return self.end_mark if self.has_lost else _NO_MARK

    def _continues(self, meta: SnapshotMeta) -> bool:
        return self.kept[0].first == meta.index + 1 or self.has_entry_ending_at(
            meta.index, meta.term
        )

    def has_entry_ending_at(self, index: int, term: int) -> bool:
        """Return whether the log has an entry of `term` that ends at `index`."""
        entry = self._find(Index(index))
        return entry is not None and (entry.last, entry.term) == (index, term)

    @property
    def durable_index(self) -> int:
        """The highest index that would survive a crash."""
        synced = self._unsynced[0].first - 1 if self._unsynced else self.last_index
        return max(synced, self.files[-1].meta.index if self.files else 0)

    def covers(self, index: int, term: int) -> bool:
        """Return whether the entry is durable, in the log or in a snapshot."""
        if self.files and index <= self.files[-1].meta.index:
            return True
        return index <= self.durable_index and self.has_entry_ending_at(index, term)
