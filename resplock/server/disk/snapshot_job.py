"""Take a snapshot in the background, while the node continues to serve commands.

I/O layer. The event loop encodes the state machine in slices of `limits.SNAPSHOT_SLICE_MS`, and a thread
writes and syncs the chunks. Once the file is durable, the log is compacted.

The log cannot be compacted until then. If clients write so fast that it would outgrow its share of the disk
(see `budget`), the slices get longer, which slows the clients down.

If the disk is almost full, the fallback snapshot and the log entries that go with it are given up. If that is
not enough, the snapshot is canceled and retried, so that the node stays up and an operator can delete data.

Invariant: a started snapshot completes, is retried, or exits the process. A silently incomplete snapshot
would let the log grow forever. The only exception is a deleted data directory; see `Log.missing`.
"""

import asyncio
import contextlib
import errno
import queue
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import structlog

from resplock import limits
from resplock.errors import StorageError
from resplock.node import Node
from resplock.raft.entries import SnapshotMeta
from resplock.server.clocks import unix_ms
from resplock.server.disk.log import Log
from resplock.server.disk.snapshot_files import SnapshotWriter, remove_before
from resplock.server.disk.space import disk_space
from resplock.state.snapshots import TableSnapshot

logger = structlog.get_logger()

_QUEUED_CHUNKS = 64
_REPLAY_TO_SNAPSHOT_RATIO = 5
"""The minimum ratio of apply time to the last snapshot's duration before `is_due` triggers another snapshot.
Such snapshots then take at most a sixth of the total time.
"""
_WRITER_BACKOFF_S = 0.002
_ENTRY_POLL_S = 0.01
"""How often to check whether an entry that is applied over several turns has finished."""
_URGENT_SLICE_FACTOR = 4
"""While the log grows too fast, a slice is this many times as long as the other work since the last one."""
_URGENT_SLICE_TICKS_MAX = 2
"""The limit on such a slice, in heartbeat intervals, which keeps it well below the election timeout."""
_SPACE_CHECK_BYTES = 1 << 20
"""How often the writer checks the free space. A smaller snapshot is always written, because it frees more."""
_RETRY_DELAY_S = 5
_RECLAIM_POLL_S = 0.05


class _NoSpace(StorageError):
    """A snapshot was canceled because the disk is almost full."""

    def __init__(self, directory: Path) -> None:
        problem, remedy = "the disk is almost full", "Free some space, or delete keys"
        if disk_space(directory).lacks_only_inodes:
            problem, remedy = (
                "the file system has run out of inodes",
                "Delete some files (see `df -i`)",
            )
        super().__init__(f"{directory}: {problem}, so the log cannot be compacted. {remedy}.")


class SnapshotTaken(msgspec.Struct, frozen=True):
    """The result of RAFT.SNAPSHOT."""

    index: int
    term: int
    bytes: int
    duration_ms: int


class SnapshotJob:
    """Takes snapshots, at most one at a time."""

    def __init__(self, node: Node, log: Log, fatal: Callable[[Exception], None]) -> None:
        self.running = False
        self.is_writing = False
        """Whether the running snapshot has frozen the state. It may first wait for an entry to finish."""
        self.last: SnapshotTaken | None = None
        self.last_unix_ms = 0
        """The time at which `last` was taken."""
        self.applied_ns = 0
        """The time spent applying entries since the last snapshot."""
        self.lacks_space = False
        """Whether the last snapshot was canceled because the disk is almost full."""
        self._retry_at = 0.0
        """After a lack of space, the monotonic time before which only a client's request starts a snapshot.
        """
        self._is_reclaiming = self._reclaims_again = False
        """Whether the space of compacted entries is being freed, and whether another pass must follow."""
        self._slice_ended_at = 0.0
        self._node = node
        self._log = log
        self._fatal = fatal
        self._loop = asyncio.get_running_loop()
        self._waiting: list[Callable[[SnapshotTaken | StorageError], None]] = []

    @property
    def is_due(self) -> bool:
        """Whether a snapshot was canceled, or replaying the log would make a restart too slow."""
        if self.lacks_space:
            return True
        last_ms = self.last.duration_ms if self.last is not None else 0
        long_ms = max(limits.REPLAY_MS_MAX, _REPLAY_TO_SNAPSHOT_RATIO * last_ms)
        return self.applied_ns > long_ms * 1_000_000 and not self._node.is_loading

    def start(self, on_done: Callable[[SnapshotTaken | StorageError], None] | None = None) -> None:
        """Take a snapshot of the current state, or join the running snapshot.

        `on_done` is called once the snapshot is durable. A failure exits the process, unless the data
        directory was deleted or the disk is almost full, in which case `on_done` is called with the error.
        """
        if on_done is not None:
            self._waiting.append(on_done)
        if self.running or (on_done is None and time.monotonic() < self._retry_at):
            return
        self.running = True
        self._started = time.monotonic()
        self._start_writing()

    def _start_writing(self) -> None:
        # Wait while an entry is partly applied, or the state contains a command that was since skipped.
        if not self._node.snapshots.can_start:
            self._loop.call_later(_ENTRY_POLL_S, self._start_writing)
            return
        self.is_writing = True
        meta, snapshot = self._node.snapshots.start()
        self.applied_ns = 0
        self._chunks: queue.Queue[bytes | None] = queue.Queue(_QUEUED_CHUNKS)
        arguments = (meta, self._node.snapshots.newest, self._chunks)
        threading.Thread(target=self._write, args=arguments, name="snapshot", daemon=True).start()
        self._slice_ended_at = time.monotonic()
        self._slice(snapshot)

    def _slice(self, snapshot: TableSnapshot) -> None:
        """Encode chunks for one time slice, then yield to the event loop."""
        snapshots = self._node.snapshots
        # The log cannot be compacted until this snapshot is done, so hurry if it grows fast meanwhile.
        is_urgent = snapshots.logged_bytes > snapshots.interval_bytes // 4
        until = time.monotonic() + self._slice_s(is_urgent=is_urgent)
        while time.monotonic() < until:
            if self._chunks.full():
                if is_urgent:
                    time.sleep(_WRITER_BACKOFF_S / 10)  # leaves the GIL and the disk to the writer
                    continue
                self._slice_ended_at = time.monotonic()
                self._loop.call_later(_WRITER_BACKOFF_S, self._slice, snapshot)
                return
            with self._fatal_errors():
                chunk = snapshot.next_chunk()
            self._chunks.put_nowait(chunk)
            if chunk is None:
                return  # None also tells the writer that the snapshot is complete
        self._slice_ended_at = time.monotonic()
        self._loop.call_soon(self._slice, snapshot)

    def _slice_s(self, *, is_urgent: bool) -> float:
        """Return the duration of the slice that starts now."""
        normal_s = limits.SNAPSHOT_SLICE_MS / 1000
        if not is_urgent:
            return normal_s
        longest_s = _URGENT_SLICE_TICKS_MAX * self._node.settings.tick_ms / 1000
        other_work_s = time.monotonic() - self._slice_ended_at
        return max(min(_URGENT_SLICE_FACTOR * other_work_s, longest_s), normal_s)

    def _write(
        self, meta: SnapshotMeta, current: SnapshotMeta, chunks: queue.Queue[bytes | None]
    ) -> None:
        """Write the chunks. Runs in the writer thread. current: the snapshot that a restart would load."""
        pending = iter(chunks.get, None)
        try:
            written = self._write_file(meta, current, pending)
        except Exception as error:  # noqa: BLE001 - the event loop handles it
            for _ in pending:  # let the encoder finish, or its chunks would enter the next snapshot
                pass
            self._call_on_loop(self._fail, error)
        else:
            self._call_on_loop(self._finish, meta, written)

    def _write_file(
        self, meta: SnapshotMeta, current: SnapshotMeta, chunks: Iterator[bytes]
    ) -> int:
        """Write a snapshot file, and return its size. Raises _NoSpace or another StorageError."""
        writer = None
        unchecked_bytes = 0
        try:
            writer = SnapshotWriter(self._log.snapshot_directory, meta)
            for chunk in chunks:
                unchecked_bytes += len(chunk)
                if unchecked_bytes >= _SPACE_CHECK_BYTES:
                    unchecked_bytes = 0
                    self._make_room(current)
                writer.write(chunk)
            return writer.commit()
        except StorageError as error:
            if writer is not None:
                writer.abort()
            # Another writer can take the last space between two checks. The retry writes a new file, so it
            # does not depend on the state of this one.
            if getattr(error.__cause__, "errno", None) in (errno.ENOSPC, errno.EDQUOT):
                raise _NoSpace(self._log.snapshot_directory) from error
            raise

    def _make_room(self, current: SnapshotMeta) -> None:
        """If space is short, delete the fallback snapshot. Raises _NoSpace if that is not enough."""
        if self._log.is_short_of_space(may_rewrite=True):
            remove_before(self._log.snapshot_directory, current)
            if self._log.is_short_of_space(may_rewrite=False):
                raise _NoSpace(self._log.snapshot_directory)

    @contextlib.contextmanager
    def _fatal_errors(self) -> Iterator[None]:
        """Treat any exception in the block as fatal."""
        try:
            yield
        except Exception as error:
            self._fatal(error)
            raise

    def _call_on_loop(self, callback: Callable[..., None], *arguments: object) -> None:
        """Schedule a callback on the event loop, unless the loop has been closed."""
        try:
            self._loop.call_soon_threadsafe(callback, *arguments)
        except RuntimeError:
            assert self._loop.is_closed()

    def _fail(self, error: Exception) -> None:
        """Handle a failed write. Only a lack of space or a deleted data directory is not fatal."""
        if isinstance(error, _NoSpace):
            self.lacks_space = True
            # A large state must not spend most of its time on attempts.
            elapsed_s = time.monotonic() - self._started
            self._retry_at = time.monotonic() + max(
                _RETRY_DELAY_S, _REPLAY_TO_SNAPSHOT_RATIO * elapsed_s
            )
            logger.error("failed to take a snapshot", reason=str(error))
            self._complete(error)
        elif isinstance(error, StorageError) and self._log.abandon_lost_files():
            logger.error("failed to take a snapshot", reason=str(error))
            self._complete(error)
        else:
            self._fatal(error)

    def _finish(self, meta: SnapshotMeta, written: int) -> None:
        with self._fatal_errors():
            is_short = self._log.is_short_of_space(may_rewrite=True)
        # The leader may have sent a newer snapshot in the meantime.
        if meta.index > self._node.snapshots.newest.index:
            with self._fatal_errors():
                self._compact_log(meta, written, is_short=is_short)
        self._reclaim_if_needed(is_short=is_short)
        duration_ms = round((time.monotonic() - self._started) * 1000)
        taken = SnapshotTaken(meta.index, meta.term, written, duration_ms)
        self.last = taken
        self.lacks_space, self._retry_at = False, 0.0
        self.last_unix_ms = unix_ms()
        logger.info("snapshot taken", **msgspec.structs.asdict(taken))
        self._complete(taken)

    def _complete(self, outcome: SnapshotTaken | StorageError) -> None:
        self.running = self.is_writing = False
        waiting, self._waiting = self._waiting, []
        for on_done in waiting:
            on_done(outcome)

    def _compact_log(self, meta: SnapshotMeta, written: int, *, is_short: bool) -> None:
        """Drop old entries. Unless space `is_short`, keep those that the fallback snapshot needs."""
        if is_short:
            logger.warning(
                "disk space is low: keeping only the newest snapshot and the log after it"
            )
            self._log.compact(meta)
            remove_before(self._log.snapshot_directory, meta)
        else:
            self._log.compact(meta, through=self._node.snapshots.compactable_index)
        self._node.snapshots.on_taken(meta, written)

    def _reclaim_if_needed(self, *, is_short: bool) -> None:
        """Free the space of the compacted entries now, unless RocksDB can be left to do it."""
        if self._is_reclaiming:
            self._reclaims_again |= is_short  # the running pass does not cover the newest snapshot
            return
        with self._fatal_errors():
            needed = is_short or self._log.is_compaction_stalled()
        if needed:
            self._is_reclaiming, self._reclaims_again = True, False
            self._reclaim(self._log.reclaim_space())

    def _reclaim(self, steps: Iterator[None]) -> None:
        """Advance `Log.reclaim_space` by one step, and schedule the next one until it has finished."""
        if self._log.is_closed:
            return  # the node is shutting down
        with self._fatal_errors():
            for _ in steps:
                self._loop.call_later(_RECLAIM_POLL_S, self._reclaim, steps)
                return
        self._is_reclaiming = False
        if self._reclaims_again:
            self._reclaim_if_needed(is_short=True)
