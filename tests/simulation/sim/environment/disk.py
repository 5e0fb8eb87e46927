"""A simulated disk, which models what survives a crash and how it can be corrupted.

It mirrors `resplock.server.disk.log`. A process collects its writes in memory. A sync takes those collected
so far, and makes them durable in three steps: it moves the end-of-log mark back if entries are replaced,
stores the term and vote in their own file, and writes one atomic batch. The mark moves forward after each
sync, but is synced only periodically. A snapshot file is durable once it has its final name.

A crash loses the writes for which no sync has started. A power failure ends a pending sync after any step.
"""

import copy
import random
from bisect import bisect_left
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


@dataclass
class _Write:
    """The changes that one sync makes durable."""

    hard_state: HardState | None = None
    rewind: tuple[Term, Index] | None = None
    entries: Sequence[Entry] = ()
    """The whole log after this write."""
    end: tuple[Term, Index] = _NO_MARK


class Disk(MemoryLog):
    """One server's disk. `kept` and `snapshot` include the unsynced writes, and `hard_state` does not."""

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
        self._next: _Write | None = None
        self._running: _Write | None = None
        self._durable: Sequence[Entry] | None = None
        """The entries that would survive a crash; None if they are `kept`."""
        self._written_index = 0
        """The index up to which the disk has `kept`, once the running sync has completed."""

    # --- writes by a running process --------------------------------------------------------------

    @property
    def is_synced(self) -> bool:
        """Whether all writes are durable."""
        return self._next is None and self._running is None

    def _change(self) -> _Write:
        """Return the next sync's changes. Call this before changing `kept`."""
        if self._durable is None:
            self._durable, self._written_index = list(self.kept), self.last_index
        self._next = self._next or _Write()
        return self._next

    def write(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Write a batch, which is not durable until a later sync has completed. Raises DiskFull."""
        if hard_state is not None:
            pending = [each.hard_state for each in (self._next, self._running) if each]
            before = next(filter(None, pending), self.hard_state)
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
        write = self._change()
        write.hard_state = hard_state or write.hard_state
        if entries:
            self.cut(Index(entries[0].first))
            assert entries[0].first == self.last_index + 1, "the log has a gap"
            if self.last_index < self._written_index:
                write.rewind, self._written_index = self.end, self.last_index
            self.kept.extend(entries)

    def start_sync(self) -> int:
        """Start to make the writes so far durable. Return the number of syncs that a real server needs."""
        assert self._running is None, "a sync is already pending"
        write = self._change()
        write.entries, write.end, self._written_index = list(self.kept), self.end, self.last_index
        self._running, self._next = write, None
        return 1 + (write.hard_state is not None) + (write.rewind is not None)

    def finish_sync(self) -> None:
        """Complete the pending sync."""
        assert self._running is not None
        end = self._running.end
        self._run_steps(3)
        self._move_mark(end)
        if self._next is None:
            self._durable = None

    def sync(self) -> None:
        """Make all writes durable."""
        self.start_sync()
        self.finish_sync()

    def _run_steps(self, count: int) -> None:
        """End the pending sync, if any, after `count` of its three steps."""
        write, self._running = self._running, None
        if write is None:
            return
        if count >= 1 and write.rewind is not None:
            self._move_mark(write.rewind)
            self.sync_mark()
        if count >= 2:
            self.hard_state = write.hard_state or self.hard_state
        if count >= 3:
            self._durable = write.entries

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
        self._change()
        self.kept, self.snapshot = [entry for entry in self.kept if entry.last > through], meta

    def install(self, meta: SnapshotMeta) -> None:
        """Replace the log with a durable snapshot from the leader. This is not durable until `sync`."""
        write = self._change()
        self.kept, self.snapshot = [], meta
        write.rewind, self._written_index = self.end, meta.index

    def record_resync(self, meta: SnapshotMeta) -> None:
        """Record a resync from the durable snapshot `meta`: compact the log, and delete older snapshots."""
        self.compact_through(meta, through=self.snapshot.index)
        self.files = [file for file in self.files if file.meta.index >= meta.index]

    def file_at(self, index: int) -> SnapshotFile | None:
        """Return the snapshot file at `index`, if it still exists."""
        return next((file for file in self.files if file.meta.index == index), None)

    def _set_mark(self) -> None:
        """Durably move the mark to the current end of the log."""
        self._move_mark(self.end)
        self._synced_mark = self.end_mark

    def _move_mark(self, end: tuple[Term, Index]) -> None:
        """Move the mark. After entries were lost, it stays until the log has caught up with it."""
        if not self.has_lost or end >= self.end_mark:
            self.end_mark, self.has_lost = end, False

    def image(self) -> Disk:
        """Return a copy of the disk, like an image of a running virtual machine."""
        made = copy.copy(self)
        made.kept, made.files = list(self.kept), [copy.copy(file) for file in self.files]
        made.kill_process()
        return made

    @property
    def end(self) -> tuple[Term, Index]:
        """The term and the index of the log's last entry."""
        term = self.term_at(self.last_index)
        assert term is not None
        return term, self.last_index

    # --- crashes ----------------------------------------------------------------------------------

    def kill_process(self) -> None:
        """Simulate a kill: lose the entries that are not durable, and undo any unsynced compaction."""
        self._run_steps(2)
        if self._durable is not None:
            self.kept = list(self._durable)
        self._next = self._durable = None

    def power_fail(self, rng: random.Random) -> None:
        """Simulate a power failure: end the pending sync after a random step, and perhaps lose the mark."""
        self._run_steps(rng.randrange(4))
        self.kill_process()
        if rng.random() < 0.5:
            self.end_mark = self._synced_mark

    def lose_tail(self, count: int) -> bool:
        """Lose the last `count` entries, which recovery treats as a torn write. Return whether any
        existed."""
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
        durable = self.kept if self._durable is None else self._durable
        return max(
            durable[-1].last if durable else 0, self.files[-1].meta.index if self.files else 0
        )

    def covers(self, index: int, term: int) -> bool:
        """Return whether the entry is durable, in the log or in a snapshot."""
        if self.files and index <= self.files[-1].meta.index:
            return True
        durable = self.kept if self._durable is None else self._durable
        at = bisect_left(durable, index, key=lambda entry: entry.last)
        return at < len(durable) and (durable[at].last, durable[at].term) == (index, term)
