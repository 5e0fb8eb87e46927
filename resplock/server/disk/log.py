"""A node's durable Raft log: its entries, its hard state, and the snapshot that the entries follow.

I/O layer. The event loop calls the methods. `save`, `install` and `compact` change the log in memory, and
`sync` or `start_sync` makes those changes durable, the latter in a thread. A second thread syncs the mark (a
separate record of the last entry's position) and checks that the files still exist. A third does the slow
steps of `reclaim_space`.

Invariants, verified when the log is opened (`resplock.server.disk.log_verification`):

- A sync completes only after all changes from before its start are on disk. The term and vote reach the vote
  file first.
- RocksDB has at most one unsynced batch, the one being written. Otherwise, a power failure could keep a later
  batch but lose an earlier one, which would look like corruption of durable data.
- Entries are contiguous: each starts right after its predecessor and records the predecessor's term.
- There is no gap after the current snapshot: first_index <= snapshot.index + 1.
- The marked entry is in the log or covered by the snapshot. Before an operation that would violate this
  (replacing a conflicting suffix, installing a snapshot), the mark is durably moved back.

A log that has lost acknowledged entries is therefore detected. A failed write or sync is never retried, and
the process must exit.

RocksDB's compaction also reads data that the log no longer needs. If it finds corruption there, RocksDB
rejects all writes. The startup checks cannot see such corruption, so it is recorded for the next start.

A deleted write-ahead log (WAL) file is replaced from memory; see `replace_deleted_wal`. If the log loses
any other file that the next start needs, it continues in memory only; see `missing`.

    <data directory>/
      log/rocksdb/   entries and hard state (resplock.server.disk.records)
      log/vote       a second copy of the term and vote (resplock.server.disk.vote_and_mark)
      log/mark       the position of the last entry (resplock.server.disk.vote_and_mark)
      log/damage     the corruption error that made the log unwritable, if any
      snapshots/     (resplock.server.disk.snapshot_files)
"""

import bisect
import contextlib
import secrets
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NoReturn, final

import structlog

from resplock.errors import CorruptLog, StorageError
from resplock.limits import WATERMARK_SYNC_INTERVAL_MS
from resplock.raft.entries import Entry, HardState, SnapshotMeta
from resplock.raft.log import entry_bytes, last_of
from resplock.server.disk import records, snapshot_files
from resplock.server.disk.budget import reserve_bytes
from resplock.server.disk.files import exists, is_missing, storage_errors
from resplock.server.disk.log_verification import (
    CORRUPTION_ADVICE,
    VerifiedLog,
    log_error_context,
    read_records,
    verify_log,
)
from resplock.server.disk.log_write import LogWrite
from resplock.server.disk.records import (
    ENTRIES_END,
    ENTRIES_START,
    HARD_STATE_KEY,
    SALT_BYTES,
    Scrambler,
    entry_key,
)
from resplock.server.disk.rocks import (
    WRITE_BUFFER_BYTES,
    AbandonedRocks,
    Rocks,
    log_options,
)
from resplock.server.disk.small_files import DAMAGE
from resplock.server.disk.space import disk_space
from resplock.server.disk.sync_thread import SyncThread
from resplock.server.disk.vote_and_mark import MarkFile, VoteFile
from resplock.server.reporting import logs
from resplock.types import Index, Term

TAIL_BYTES_MAX = 8 << 20
"""The size limit of the in-memory cache of the newest entries. Unsynced entries may exceed it."""

_log = structlog.get_logger(__name__)


def exit_process(error: StorageError) -> None:
    """Exit the process after a failed background sync. This is the default `fatal` of `Log.open`."""
    logs.exit_with_error(error)


def log_replaced_file(path: Path) -> None:
    """Report that a file in the data directory was deleted, and that its data is written again."""
    _log.warning(
        "replacing a deleted file from memory: exclude the data directory from cleanup jobs",
        path=str(path),
    )


def snapshots_directory(directory: Path) -> Path:
    """Return the snapshot directory of a data directory."""
    return directory / "snapshots"


@final
class Log:
    """The durable log. Implements `resplock.raft.storage.LogReader`. Create it with `Log.open`."""

    def __init__(
        self,
        directory: Path,
        rocks: Rocks,
        mark: MarkFile,
        vote: VoteFile,
        found: VerifiedLog,
        write_buffer_bytes: int,
    ) -> None:
        self._directory = directory
        self._write_buffer_bytes = write_buffer_bytes
        self._fallback_directory: Path | None = None
        """The temporary directory for snapshots that are taken after the data directory was deleted."""
        self.rocks = rocks
        self.mark = mark
        self._vote = vote
        self._hard_state = found.hard_state
        self._snapshot = found.snapshot
        self._first_index = found.first_index
        self._last_index = found.last_index
        self._last_term = found.last_term
        self._tail = _Tail()
        self._scrambler = Scrambler(secrets.token_bytes(SALT_BYTES))
        self._next_write = LogWrite()
        """The changes for the next sync."""
        self._running_write: LogWrite | None = None
        """The changes that the sync thread has, until `finish_sync`."""
        self._written_index = found.last_index
        """The index up to which RocksDB has the log's entries, once the running write has completed."""
        self._sync_thread: SyncThread | None = None
        self.sync_ns = 0
        """The duration of the latest sync."""
        self.missing: Path | None = None
        """A log file that was deleted or moved, or None. Once it is set, nothing is durable, so nothing may
        be acknowledged. The process keeps running, because its memory may be the last copy of the data.
        """
        self.may_lack_wal = False
        """Set by the background thread if `replace_deleted_wal` should be called."""
        self._failure: StorageError | None = None
        """The error of a failed write or sync. Every later write raises it again."""
        self.is_closed = False
        self._stop = threading.Event()
        self._mark_thread: threading.Thread | None = None
        self._reclaim_thread: threading.Thread | None = None

    @classmethod
    def open(
        cls,
        directory: Path,
        *,
        accept_loss: bool = False,
        write_buffer_bytes: int = WRITE_BUFFER_BYTES,
        fatal: Callable[[StorageError], None] = exit_process,
    ) -> Log:
        """Open and fully verify the log in a data directory that `DataDirectory.open` has created.

        accept_loss: open the log even if it ends before its mark, and so lacks acknowledged entries. Use this
        only to read the remaining data, not to continue the log.
        fatal: called from the background thread if the mark cannot be synced.

        Raises CorruptLog, CorruptSnapshot, LostEntries, UnsupportedFormat or StorageError.
        """
        path = directory / "log"
        parts = [path / "rocksdb" / "CURRENT", path / "mark", path / "vote"]
        with storage_errors(path, "open the log"):
            missing = [str(part) for part in parts if not exists(part)]
        if missing:
            text = f"{path}: the log is corrupt: missing: {', '.join(missing)}."
            raise CorruptLog(f"{text} {CORRUPTION_ADVICE}")
        # RocksDB needs free space to open, and an unfinished snapshot may have filled the disk.
        snapshot_files.remove_unfinished(snapshots_directory(directory))
        with contextlib.ExitStack() as stack:
            stack.enter_context(log_error_context(path))
            mark = MarkFile(path / "mark")
            stack.callback(mark.close)
            vote = VoteFile(path / "vote")
            stack.callback(vote.close)
            options = log_options(create=False, write_buffer_bytes=write_buffer_bytes)
            rocks = Rocks(
                path / "rocksdb",
                options=options,
                accept_loss=accept_loss,
                reserve_bytes=reserve_bytes(write_buffer_bytes),
            )
            stack.callback(rocks.close)
            found = verify_log(rocks, mark, vote, snapshots_directory(directory), accept_loss)
            log = cls(directory, rocks, mark, vote, found, write_buffer_bytes)
            log._repair(found)
            log._start_threads(fatal)
            stack.pop_all()
        return log

    @property
    def snapshot_directory(self) -> Path:
        """The directory to pass to `resplock.server.disk.snapshot_files`."""
        return self._fallback_directory or snapshots_directory(self._directory)

    # --- reading, for the Raft core --------------------------------------------------------------

    @property
    def hard_state(self) -> HardState:
        """The latest saved hard state."""
        return self._hard_state

    @property
    def snapshot(self) -> SnapshotMeta:
        """The current snapshot, or `SnapshotMeta()` if there is none."""
        return self._snapshot

    @property
    def first_index(self) -> Index:
        """The first index of the oldest entry in the log, or one past the last index if the log is empty."""
        return Index(self._first_index)

    @property
    def last_index(self) -> Index:
        """The last index of the newest entry, or the snapshot's index if the log is empty."""
        return Index(self._last_index)

    def entry_at(self, index: Index) -> Entry | None:
        """Return the entry that covers `index`, or None if it was compacted away or does not exist yet."""
        if not self._first_index <= index <= self._last_index:
            return None
        entry = self._tail.covering(index)
        if entry is not None:
            return entry
        record = next(read_records(self.rocks, index), None)
        if record is None or not record.entry.first <= index <= record.entry.last:
            path = self.rocks.path.parent
            raise CorruptLog(
                f"{path}: the entry that covers index {index} is missing. {CORRUPTION_ADVICE}"
            )
        return record.entry

    def term_at(self, index: Index) -> Term | None:
        """Return the term of the entry that covers `index`, or of the snapshot that ends there."""
        if index == self._last_index:
            return Term(self._last_term)
        if index == self._snapshot.index:
            return Term(self._snapshot.term)
        entry = self.entry_at(index)
        return None if entry is None else Term(entry.term)

    def entries(self, first: Index, limit_bytes: int) -> list[Entry]:
        """Return the entries starting at index `first`, up to about `limit_bytes` but at least one.

        The list is empty if `first` is past the last index.
        """
        if first > self._last_index:
            return []
        assert first >= self._first_index, "the entry was compacted away"
        found: list[Entry] = []
        bytes_left = limit_bytes
        for entry in self._entries_from(first):
            bytes_left -= entry_bytes(entry)
            if found and bytes_left < 0:
                break
            found.append(entry)
        assert found, "the log has entries up to last_index"
        assert found[0].first == first, "not the first index of an entry"
        return found

    # --- writing ---------------------------------------------------------------------------------

    def save(
        self, hard_state: HardState | None, entries: Sequence[Entry], *, sync: bool = True
    ) -> None:
        """Store a hard state and entries. With `sync`, also make the log durable.

        The entries must be contiguous, and either extend the log or replace its suffix from
        `entries[0].first`. Raises StorageError, as `sync` does.
        """
        self._assert_usable()
        if hard_state is not None and hard_state != self._hard_state:
            self._put_hard_state(hard_state)
        if entries:
            self._put_entries(entries)
        if sync:
            self.sync()

    @property
    def is_synced(self) -> bool:
        """Whether all changes are durable."""
        return self._running_write is None and not self._next_write.changes

    def sync(self) -> None:
        """Make all changes durable. Blocks, also for a sync that `start_sync` has started.

        Raises StorageError, after which it is unknown whether the data is durable. The process must then exit
        without acknowledging anything.
        """
        self.finish_sync()
        if self._next_write.changes:
            write = self._take_write()
            try:
                write.run(self.rocks, self.mark, self._vote)
            except StorageError as error:
                self._on_write_error(error)
            self._on_written(write)

    def start_sync(self, on_done: Callable[[], None]) -> None:
        """Make the changes so far durable in a thread, which then calls `on_done`. There must be changes.

        The log stays usable meanwhile. Nothing counts as durable before `finish_sync` has returned.
        """
        assert self._running_write is None, "RocksDB may have only one unsynced batch"
        assert self._sync_thread is not None
        self._running_write = write = self._take_write()
        self._sync_thread.start(partial(write.run, self.rocks, self.mark, self._vote), on_done)

    def finish_sync(self) -> None:
        """Wait for the sync that `start_sync` has started, if any. Raises StorageError, as `sync` does."""
        write, self._running_write = self._running_write, None
        if write is not None:
            assert self._sync_thread is not None
            try:
                self._sync_thread.wait()
            except StorageError as error:
                self._on_write_error(error)
            self._on_written(write)
        # Another caller may have waited for the sync, and got its error.
        if self._failure is not None:
            raise self._failure

    def _take_write(self) -> LogWrite:
        if self._failure is not None:
            raise self._failure
        write, self._next_write = self._next_write, LogWrite()
        write.end, self._written_index = (self._last_term, self._last_index), self._last_index
        return write

    def _on_write_error(self, error: StorageError) -> None:
        # A failure is ignored if the directory was deleted: the log then continues in memory.
        if not self.abandon_lost_files():
            self._fail(error)

    def _on_written(self, write: LogWrite) -> None:
        self.sync_ns = write.sync_ns
        self.mark.write(write.end[0], write.end[1])
        self._tail.shrink(self._written_index)

    def compact(self, meta: SnapshotMeta, *, through: Index | None = None) -> None:
        """Make the durable snapshot `meta` current, and drop the entries that end at or before `through`.

        through: defaults to the snapshot's index. Passing the previous snapshot's index lets the node recover
        if the newest snapshot is corrupt, and lets slightly lagging followers catch up from the log.

        The entries are deleted with the next sync, so they can survive a crash.
        """
        self._assert_usable()
        through = Index(meta.index if through is None else min(through, meta.index))
        assert meta.index >= self._snapshot.index, "the snapshot is older than the current one"
        assert self.term_at(Index(meta.index)) == meta.term, "the snapshot does not match this log"
        self._snapshot = meta
        if through < self._first_index:
            return  # those entries are already gone
        # An entry covers a range of indexes, so the first one that is kept can start before `through`.
        kept = self.entry_at(Index(through + 1))
        self._next_write.delete_range(ENTRIES_START, entry_key(through + 1))
        self._first_index = self._last_index + 1 if kept is None else kept.first
        self._tail.drop_through(through)

    def is_short_of_space(self, *, may_rewrite: bool) -> bool:
        """Return whether the disk lacks the space that RocksDB needs to keep writing the log.

        may_rewrite: also require room for a copy of the log, which a RocksDB compaction can make.
        """
        needed_bytes = reserve_bytes(self._write_buffer_bytes)
        if may_rewrite:
            needed_bytes += self.rocks.sst_bytes()
        return not disk_space(self.snapshot_directory).has_room(needed_bytes)

    def is_compaction_stalled(self) -> bool:
        """Return whether RocksDB may have stopped freeing space by itself, until `reclaim_space`."""
        return self.rocks.is_compaction_stalled()

    def reclaim_space(self) -> Iterator[None]:
        """Free the space of compacted entries, which otherwise waits for several more memtables.

        Yields while a thread works: resume it now and then, from the thread that writes the log. Only one
        call may be in progress, and only until `close`. Raises StorageError, as `sync` does.
        """
        # A compaction that was already running can fail meanwhile, and so cancel the first attempt.
        for _ in range(2):
            if self.is_compaction_stalled():
                yield from self._in_background(self.rocks.stop_compactions)
                self._reopen_rocks()
            self.sync()
            end = entry_key(self._first_index)
            yield from self._in_background(partial(self.rocks.compact_range, ENTRIES_START, end))
            if not self.is_compaction_stalled():
                return

    def _in_background(self, work: Callable[[], None]) -> Iterator[None]:
        """Run `work` in a thread, and yield until it is done."""

        def run() -> None:
            with contextlib.suppress(StorageError):  # if it matters, the next write fails too
                work()

        assert self._reclaim_thread is None or not self._reclaim_thread.is_alive()
        self._reclaim_thread = threading.Thread(target=run, name="resplock-reclaim", daemon=True)
        self._reclaim_thread.start()
        while self._reclaim_thread.is_alive():
            yield

    def _reopen_rocks(self) -> None:
        self.sync()
        self.replace_deleted_wal()
        if self.abandon_lost_files():
            return  # the open database is the last copy of the entries
        try:
            self.rocks.reopen()
        except StorageError as error:
            self._fail(error)
        _log.info("reopened the log, to resume compaction after a lack of space")

    def install(self, meta: SnapshotMeta) -> None:
        """Replace the whole log with `meta`, a durable snapshot. The next sync deletes the entries."""
        self._assert_usable()
        assert meta.index >= self._snapshot.index, "the snapshot is older than the current one"
        self._next_write.rewind = meta.term, meta.index
        self._next_write.delete_range(ENTRIES_START, ENTRIES_END)
        self._snapshot = meta
        self._first_index = meta.index + 1
        self._last_index = self._written_index = meta.index
        self._last_term = meta.term
        self._tail = _Tail()

    def prepare_files(self) -> None:
        """Preallocate RocksDB's WAL files, so that the first writes are as fast as later ones (~50 ms)."""
        self._assert_usable()
        try:
            self.rocks.preallocate_wal(self._write_buffer_bytes)
        except StorageError as error:
            self._fail(error)
        self._check_files()  # a spare WAL file is only missed once it has been seen

    def abandon_lost_files(self) -> bool:
        """Switch to memory-only operation if the log's files are missing. Return whether they are."""
        # After a failed write, it is too late to replace the live WAL.
        self.missing = self.missing or self._find_missing() or self._find_missing_live_wal()
        if self.missing is None:
            return False
        if self._running_write is not None:
            self.finish_sync()  # it may be writing the mark
        if not isinstance(self.rocks, AbandonedRocks):
            self.rocks = AbandonedRocks(self.rocks)
            # Otherwise a directory that was only moved would seem to have lost acknowledged entries.
            self.mark.freeze()
            self._fallback_directory = _make_fallback_directory()
        return True

    def replace_deleted_wal(self) -> None:
        """Replace any WAL files that were deleted, typically by a cleanup job for `*.log`.

        Their entries are still in RocksDB's memtables. Raises StorageError, as `sync` does.
        """
        self.may_lack_wal = False
        if self.missing is not None or self._failure is not None:
            return
        self.finish_sync()  # a running write can rename a WAL file, which would then seem deleted
        deleted = self.rocks.deleted_wal_files()
        if not deleted or self._find_missing():
            return
        try:
            self.rocks.replace_wal_files(deleted)
        except StorageError as error:
            self._fail(error)
        for path in deleted:
            log_replaced_file(path)

    def sync_mark(self) -> None:
        """Make the mark durable. Called by the background thread, which blocks for one sync."""
        self.mark.sync()

    def close(self) -> None:
        """Stop the threads, sync pending data and the mark, and close the files. Idempotent."""
        if self.is_closed:
            return
        self.is_closed = True
        self._stop.set()
        if self._sync_thread is not None:
            self._sync_thread.close()
        for thread in (self._mark_thread, self._reclaim_thread):
            if thread is not None:
                thread.join()
        if self._fallback_directory is not None:
            shutil.rmtree(self._fallback_directory, ignore_errors=True)
        with contextlib.ExitStack() as stack:
            stack.callback(self.mark.close)
            stack.callback(self._vote.close)
            if self._failure is not None:
                # The failure was already reported, and RocksDB would only repeat it.
                stack.enter_context(contextlib.suppress(StorageError))
            stack.callback(self._close_rocks)
            if self._failure is None:
                self.replace_deleted_wal()
                self.sync()
                self.mark.sync()

    # --- internals -------------------------------------------------------------------------------

    def _fail(self, error: StorageError) -> NoReturn:
        """Raise the error of a failed write, and reject all further writes.

        If the error indicates corruption, record it for the next start.
        """
        path = self.rocks.path.parent
        try:
            with log_error_context(path):
                raise error
        except StorageError as complete:
            self._failure = complete
            if isinstance(complete, CorruptLog):
                # Best effort: the disk is failing, and the original error matters more.
                with contextlib.suppress(StorageError):
                    DAMAGE.write(path.parent, str(complete))
            raise

    def _find_missing(self) -> Path | None:
        """Return a log file that was deleted or moved, and so would be missing at the next start, or None."""
        if self.mark.is_missing():
            return self.mark.path
        return self._vote.path if is_missing(self._vote.path) else self.rocks.find_missing()

    def _find_missing_live_wal(self) -> Path | None:
        return next(filter(self.rocks.is_live_wal, self.rocks.deleted_wal_files()), None)

    def _close_rocks(self) -> None:
        try:
            self.rocks.close()
        except StorageError as error:
            self._fail(error)

    def _assert_usable(self) -> None:
        assert not self.is_closed, "the log is closed"
        if self._failure is not None:
            raise self._failure

    def _entries_from(self, first: int) -> Iterator[Entry]:
        if not self._tail.has(first):
            for record in read_records(self.rocks, first):
                yield record.entry
                first = record.entry.last + 1
                # RocksDB may still have the entries that an unsynced write replaces.
                if self._tail.has(first):
                    break
        yield from self._tail.entries_from(first)  # includes entries that are not written yet

    def _put_hard_state(self, hard_state: HardState) -> None:
        assert hard_state.term >= self._hard_state.term, "terms must not decrease"
        self._next_write.hard_state = self._hard_state = hard_state
        self._next_write.put(HARD_STATE_KEY, records.encode_hard_state(hard_state))

    def _put_entries(self, entries: Sequence[Entry]) -> None:
        first = entries[0].first
        if first <= self._last_index:
            try:
                self._truncate_after(Index(first - 1))
            except StorageError as error:
                self._fail(error)
        for entry in entries:
            key, value = self._encode(entry, self._last_index, self._last_term)
            self._next_write.put(key, value)
            self._last_index, self._last_term = entry.last, entry.term
            self._tail.append(entry)

    def _encode(self, entry: Entry, previous_index: int, previous_term: int) -> tuple[bytes, bytes]:
        assert entry.first == previous_index + 1, "entries are not contiguous"
        assert entry.first <= entry.last
        assert entry.term >= previous_term, "terms must not decrease"
        return records.encode_entry(entry, previous_term, self._scrambler)

    def _truncate_after(self, index: Index) -> None:
        """Truncate the log after `index`. Raises StorageError if that entry is unreadable."""
        assert index >= self._snapshot.index, "entries that the snapshot covers would be replaced"
        kept = self.entry_at(index)
        assert kept is None or kept.last == index, "an entry would be split"
        term = self._snapshot.term if kept is None else kept.term
        assert kept is not None or index == self._snapshot.index, "the preceding entry is missing"
        # Otherwise, only unwritten entries are dropped. The mark must not move up to those before them.
        if index < self._written_index:
            self._next_write.rewind, self._written_index = (term, index), index
        self._next_write.delete_range(entry_key(index + 1), ENTRIES_END)
        self._tail.truncate_after(index)
        self._last_index, self._last_term = index, term

    def _repair(self, found: VerifiedLog) -> None:
        """Complete any operation that a crash interrupted, and repair the two copies of the hard state."""
        if not found.hard_state_copies_match:
            _log.warning("term and vote repaired", path=str(self._vote.path))
            self._put_hard_state(found.hard_state)
        if found.superseded:
            self.install(found.snapshot)
        self.sync()
        self.mark.write_durably(self._last_term, self._last_index)
        for path in found.corrupt_snapshots:
            snapshot_files.quarantine(path)
        snapshot_files.remove_old(self.snapshot_directory)
        _log.info(
            "log opened",
            path=str(self.rocks.path.parent),
            first_index=self._first_index,
            last_index=self._last_index,
            snapshot_index=self._snapshot.index,
            term=self._hard_state.term,
        )

    def _check_files(self) -> None:
        """Check for deleted files. Runs in the background thread."""
        if self.missing is None:
            if missing := self._find_missing():
                self.missing = missing
            elif self.rocks.deleted_wal_files():
                self.may_lack_wal = True

    def _start_threads(self, fatal: Callable[[StorageError], None]) -> None:
        def run() -> None:
            while not self._stop.wait(WATERMARK_SYNC_INTERVAL_MS / 1000):
                try:
                    self.sync_mark()
                except StorageError as error:
                    self._failure = error
                    fatal(error)
                    return
                self._check_files()

        self._mark_thread = threading.Thread(target=run, name="resplock-mark", daemon=True)
        self._mark_thread.start()
        self._sync_thread = SyncThread()


def _make_fallback_directory() -> Path | None:
    """Create a temporary snapshot directory outside the data directory. Return None if that fails."""
    # None selects the system's default temporary directory.
    for parent in (None, "/dev/shm"):
        with contextlib.suppress(OSError):
            return Path(tempfile.mkdtemp(prefix="resplock-", dir=parent))
    return None


@final
class _Tail:
    """A size-limited cache of the newest entries. They are contiguous and end at the log's last index."""

    def __init__(self) -> None:
        self._entries: list[Entry] = []
        self._bytes = 0

    def has(self, index: int) -> bool:
        """Return whether the tail covers `index`, assuming that the log does."""
        return bool(self._entries) and self._entries[0].first <= index

    def covering(self, index: int) -> Entry | None:
        """Return the entry that covers `index`, or None if the tail does not have it."""
        if not self.has(index):
            return None
        position = bisect.bisect_left(self._entries, index, key=last_of)
        return self._entries[position] if position < len(self._entries) else None

    def entries_from(self, first: int) -> Iterator[Entry]:
        """Yield the entry that covers `first` and all later entries."""
        start = bisect.bisect_left(self._entries, first, key=last_of)
        for position in range(start, len(self._entries)):
            yield self._entries[position]

    def append(self, entry: Entry) -> None:
        self._entries.append(entry)
        self._bytes += entry_bytes(entry)

    def shrink(self, written_index: int) -> None:
        """If the tail exceeds `TAIL_BYTES_MAX`, drop its older half, but no entry after `written_index`."""
        if self._bytes > TAIL_BYTES_MAX:
            evictable = min(self._count_through(written_index), len(self._entries) - 1)
            evicted, left = 0, self._bytes
            while left > TAIL_BYTES_MAX // 2 and evicted < evictable:
                left -= entry_bytes(self._entries[evicted])
                evicted += 1
            self._remove(0, evicted)

    def truncate_after(self, index: int) -> None:
        """Remove the entries that end after `index`."""
        self._remove(self._count_through(index), len(self._entries))

    def drop_through(self, index: int) -> None:
        """Remove the entries that end at or before `index`."""
        self._remove(0, self._count_through(index))

    def _count_through(self, index: int) -> int:
        """Return the number of entries that end at or before `index`."""
        return bisect.bisect_right(self._entries, index, key=last_of)

    def _remove(self, start: int, end: int) -> None:
        self._bytes -= sum(map(entry_bytes, self._entries[start:end]))
        del self._entries[start:end]
