"""Helpers for the storage tests: creating logs, crashing them, and a model of power failure."""

import contextlib
import itertools
import os
import shutil
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from resplock.errors import StorageError
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Member,
    SnapshotMeta,
    clock,
)
from resplock.server.disk import rocks
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.log import Log
from resplock.server.disk.log_write import LogWrite
from resplock.server.disk.snapshot_files import SnapshotWriter
from resplock.server.disk.vote_and_mark import MarkFile, VoteFile
from resplock.state.snapshots import TableSnapshot
from resplock.state.table import LockTable
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.framework import write_ahead_log
from tests.framework.waiting import DEADLINE_S, eventually

NODE = NodeId("n1")
EVERYTHING = 1 << 30


def run(first: int, last: int | None = None, term: int = 1, payload: bytes = b"p") -> Entry:
    """Return an entry that covers the indexes from `first` to `last`."""
    return Entry(term, first, last or first, EntryKind.BATCH, 1000 + first, payload)


def singles(first: int, last: int, term: int = 1) -> list[Entry]:
    """Return one entry per index, with the index in its payload."""
    return [run(index, index, term, b"%d/%d" % (term, index)) for index in range(first, last + 1)]


def meta_at(index: int, term: int = 1) -> SnapshotMeta:
    """Return snapshot metadata for this index."""
    members = (Member(NODE, "0" * 32, "a:1", "a:2"),)
    return SnapshotMeta(index, term, 7 * index, Configuration(voters=members))


def take_snapshot(directory: Path, meta: SnapshotMeta, chunks: Sequence[bytes] = ()) -> int:
    """Write a snapshot file."""
    writer = SnapshotWriter(directory, meta)
    for chunk in chunks or [b"chunk one", b"chunk two" * 100]:
        writer.write(chunk)
    return writer.commit()


def make(path: Path) -> Path:
    """Create a data directory, and leave it unlocked."""
    DataDirectory.open(path, NODE).close()
    return path


@contextlib.contextmanager
def opened(path: Path, **options: Any) -> Iterator[Log]:
    """Open a data directory's log for the duration of the block."""
    log = Log.open(path, **options)
    try:
        yield log
    finally:
        log.close()


def all_entries(log: Log) -> list[Entry]:
    """Return all entries in the log."""
    return log.entries(log.first_index, EVERYTHING)


def crashed(path: Path, to: Path) -> Path:
    """Copy a data directory as it would be if the process were killed now."""
    if to.exists():
        shutil.rmtree(to)
    return Path(shutil.copytree(path, to))


def wal(path: Path) -> Path:
    """Return the active write-ahead log file."""
    return write_ahead_log.newest_file(path / "log/rocksdb")


def flip(file: Path, offset: int, bit: int = 0) -> None:
    """Flip one bit in a file."""
    data = bytearray(file.read_bytes())
    data[offset] ^= 1 << bit
    file.write_bytes(data)


def tick(log: Log) -> None:
    """Append an entry that any node can apply."""
    log.save(None, [clock(Term(1), Index(log.last_index + 1), TimestampMs(1_000_000))])


def corrupt_compacted_entry(path: Path) -> None:
    """Create a data directory, compact its log after a snapshot, and corrupt a compacted entry.

    The entry is still in an SST file, which RocksDB reads during its own compactions but not at startup.
    """
    with opened(path) as log:
        for _ in range(200):
            tick(log)
    table = max((path / "log/rocksdb").glob("*.sst"), key=lambda file: file.stat().st_size)
    with opened(path) as log:
        meta = meta_at(log.last_index)
        empty = TableSnapshot(LockTable()).next_chunk()
        assert empty is not None
        take_snapshot(log.snapshot_directory, meta, [empty])
        log.compact(meta)
        tick(log)
    flip(table, table.stat().st_size // 2)


def _content(directory: Path) -> dict[str, bytes | None]:
    return {
        str(path.relative_to(directory)): path.read_bytes() if path.is_file() else None
        for path in directory.rglob("*")
    }


class Crashes:
    """Collects the directory states that a crash could leave, at every storage step.

    A kill leaves all files as they are. A power failure leaves each file's last synced contents, under the
    names in the directory's last synced listing. RocksDB's files count as durable whenever it reports a sync.
    This class is not thread-safe, so open the log with a MARK_SYNC_EVERY_MS that never elapses.
    """

    def __init__(self, path: Path, patch: pytest.MonkeyPatch) -> None:
        self.path = path
        self.killed: list[tuple[str, Path]] = []
        self.cut: list[tuple[str, Path]] = []
        self._durable_bytes: dict[int, bytes] = {}
        """The synced contents of each file, by inode."""
        self._durable_names: dict[int, dict[str, int]] = {}
        """The synced listing of each directory, by inode. A listing maps names to inodes."""
        self._serials = itertools.count()
        self._store = path.with_name(path.name + ".crashes")
        if path.exists():
            self._everything_is_durable(path)
        self._wrap(patch, os, "fsync", self._synced)
        self._wrap(patch, os, "fdatasync", self._synced)
        self._wrap(patch, os, "rename")
        self._wrap(patch, os, "unlink")
        self._wrap(patch, MarkFile, "write")
        self._wrap(patch, VoteFile, "write")
        self._wrap(patch, rocks.Rocks, "write", self._rocks_synced)
        self._wrap(patch, rocks.Rocks, "put", self._rocks_synced)
        self._wrap(patch, rocks.Rocks, "close", self._rocks_synced)

    def _wrap(
        self,
        patch: pytest.MonkeyPatch,
        owner: Any,
        name: str,
        after: Callable[..., None] | None = None,
    ) -> None:
        real = getattr(owner, name)

        def wrapped(*args: Any, **options: Any) -> Any:
            if owner is os:  # also capture the preceding plain write
                self._kill(f"before {name}")
            result = real(*args, **options)
            if after is not None:
                after(*args, **options)
                self._cut_power(f"after {name}")
            self._kill(f"after {name}")
            return result

        patch.setattr(owner, name, wrapped)

    def _synced(self, fd: int) -> None:
        self._is_durable(Path(os.readlink(f"/proc/self/fd/{fd}")))

    def _rocks_synced(self, database: rocks.Rocks, *_: Any) -> None:
        self._everything_is_durable(database.path)

    def _everything_is_durable(self, under: Path) -> None:
        for path, _, files in os.walk(under):
            for each in (Path(path), *(Path(path) / name for name in files)):
                self._is_durable(each)

    def _is_durable(self, path: Path) -> None:
        inode = path.stat().st_ino
        if path.is_dir():
            self._durable_names[inode] = {each.name: each.stat().st_ino for each in path.iterdir()}
        else:
            self._durable_bytes[inode] = path.read_bytes()

    def take(self, label: str) -> None:
        """Record the states that a crash would leave now."""
        self._kill(label)
        self._cut_power(label)

    def _kill(self, label: str) -> None:
        if self.path.exists():
            to = self._store / f"{next(self._serials)}-killed"
            self._add(self.killed, label, crashed(self.path, to))

    def _cut_power(self, label: str) -> None:
        if self.path.exists():
            to = self._store / f"{next(self._serials)}-cut"
            self._build(self.path.stat().st_ino, to)
            self._add(self.cut, label, to)

    def _add(self, found: list[tuple[str, Path]], label: str, path: Path) -> None:
        """Add a state, unless it equals the previous one."""
        if found and _content(found[-1][1]) == _content(path):
            path = found.pop()[1]
        found.append((label, path))

    def _build(self, inode: int, to: Path) -> None:
        to.mkdir(parents=True)
        for name, each in self._durable_names.get(inode, {}).items():
            if each in self._directories():
                self._build(each, to / name)
            else:
                (to / name).write_bytes(self._durable_bytes.get(each, b""))

    def _directories(self) -> set[int]:
        return {os.stat(path).st_ino for path, _, _ in os.walk(self.path)}

    def forget(self) -> None:
        """Discard the collected states."""
        self.killed.clear()
        self.cut.clear()
        shutil.rmtree(self._store, ignore_errors=True)


def state_of(log: Log) -> tuple[HardState, list[Entry], SnapshotMeta]:
    """Return everything that a log must keep durable."""
    return log.hard_state, all_entries(log), log.snapshot


def index(value: int) -> Index:
    """Convert an integer to an `Index`."""
    return Index(value)


def reclaim_space(log: Log) -> None:
    """Run `Log.reclaim_space` to its end."""
    steps = log.reclaim_space()
    eventually(lambda: next(steps, True), "the space is reclaimed")


@contextlib.contextmanager
def pending_sync(log: Log, error: StorageError | None = None) -> Iterator[threading.Event]:
    """Start a sync that writes nothing until the block ends, or until the yielded event is set.

    error: makes the sync fail. The caller must still call `Log.finish_sync`.
    """
    may_run, is_done, real = threading.Event(), threading.Event(), LogWrite.run

    def run_later(*arguments: Any) -> None:
        assert may_run.wait(DEADLINE_S)
        if error is not None:
            raise error
        real(*arguments)

    with mock.patch.object(LogWrite, "run", run_later):
        log.start_sync(is_done.set)
    try:
        yield may_run
    finally:
        may_run.set()
        assert is_done.wait(DEADLINE_S)
