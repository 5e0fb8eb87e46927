"""Take a snapshot in the background, while the node continues to serve commands.

I/O layer. The event loop encodes the state machine in slices of `limits.SNAPSHOT_SLICE_MS`, and a thread
writes and syncs the chunks. Once the file is durable, the log is compacted.

Invariant: a started snapshot either completes or exits the process. A silently incomplete snapshot would let
the log grow forever. The only exception is a deleted data directory; see `Log.missing`.
"""

from __future__ import annotations

import asyncio
import contextlib
import queue
import threading
import time
from collections.abc import Callable, Iterator

import msgspec
import structlog

from resplock import limits
from resplock.errors import StorageError
from resplock.node import Node
from resplock.raft.entries import SnapshotMeta
from resplock.server.clocks import unix_ms
from resplock.server.disk.log import Log
from resplock.server.disk.snapshot_files import SnapshotWriter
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
        self._node = node
        self._log = log
        self._fatal = fatal
        self._loop = asyncio.get_running_loop()
        self._waiting: list[Callable[[SnapshotTaken | StorageError], None]] = []

    @property
    def is_due(self) -> bool:
        """Whether replaying the log since the last snapshot would make a restart too slow."""
        last_ms = self.last.duration_ms if self.last is not None else 0
        long_ms = max(limits.REPLAY_MS_MAX, _REPLAY_TO_SNAPSHOT_RATIO * last_ms)
        return self.applied_ns > long_ms * 1_000_000 and not self._node.is_loading

    def start(self, on_done: Callable[[SnapshotTaken | StorageError], None] | None = None) -> None:
        """Take a snapshot of the current state, or join the running snapshot.

        `on_done` is called once the snapshot is durable. A failure exits the process, unless the data
        directory was deleted, in which case `on_done` is called with the error.
        """
        if on_done is not None:
            self._waiting.append(on_done)
        if self.running:
            return
        self.running = True
        self._started = time.monotonic()
        self._start_writing()

    def _start_writing(self) -> None:
        if not self._node.snapshots.can_start:
            self._loop.call_later(_ENTRY_POLL_S, self._start_writing)
            return
        self.is_writing = True
        meta, snapshot = self._node.snapshots.start()
        self.applied_ns = 0
        self._chunks: queue.Queue[bytes | None] = queue.Queue(_QUEUED_CHUNKS)
        threading.Thread(
            target=self._write, args=(meta, self._chunks), name="snapshot", daemon=True
        ).start()
        self._slice(snapshot)

    def _slice(self, snapshot: TableSnapshot) -> None:
        """Encode chunks for one time slice, then yield to the event loop."""
        until = time.monotonic() + limits.SNAPSHOT_SLICE_MS / 1000
        while time.monotonic() < until:
            if self._chunks.full():
                self._loop.call_later(_WRITER_BACKOFF_S, self._slice, snapshot)
                return
            with self._fatal_errors():
                chunk = snapshot.next_chunk()
            self._chunks.put_nowait(chunk)
            if chunk is None:
                return
        self._loop.call_soon(self._slice, snapshot)

    def _write(self, meta: SnapshotMeta, chunks: queue.Queue[bytes | None]) -> None:
        """Write the chunks. Runs in the writer thread."""
        pending = iter(chunks.get, None)
        try:
            writer = SnapshotWriter(self._log.snapshot_directory, meta)
            for chunk in pending:
                writer.write(chunk)
            written = writer.commit()
        except Exception as error:  # noqa: BLE001 - the event loop handles it
            for _ in pending:  # let the encoder finish, or its chunks would enter the next snapshot
                pass
            self._call_on_loop(self._fail, error)
        else:
            self._call_on_loop(self._finish, meta, written)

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
        if isinstance(error, StorageError) and self._log.abandon_lost_files():
            logger.error("failed to take a snapshot", reason=str(error))
            self._complete(error)
        else:
            self._fatal(error)

    def _finish(self, meta: SnapshotMeta, written: int) -> None:
        # The leader may have sent a newer snapshot in the meantime.
        if meta.index > self._node.snapshots.newest.index:
            with self._fatal_errors():
                self._compact_log(meta, written)
        duration_ms = round((time.monotonic() - self._started) * 1000)
        taken = SnapshotTaken(meta.index, meta.term, written, duration_ms)
        self.last = taken
        self.last_unix_ms = unix_ms()
        logger.info("snapshot taken", **msgspec.structs.asdict(taken))
        self._complete(taken)

    def _complete(self, outcome: SnapshotTaken | StorageError) -> None:
        self.running = self.is_writing = False
        waiting, self._waiting = self._waiting, []
        for on_done in waiting:
            on_done(outcome)

    def _compact_log(self, meta: SnapshotMeta, written: int) -> None:
        self._log.compact(meta, through=self._node.snapshots.compactable_index)
        self._node.snapshots.on_taken(meta, written)
