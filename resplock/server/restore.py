"""Creates a new data directory with the locks of another one, or of a snapshot.

I/O. It is for a cluster that has permanently lost its majority: the data of one node becomes a cluster of
one, which other nodes then join. It also restores backups.

Changes that the source did not contain are lost, so holds that were granted since are free again. But
their versions are not issued again, so a resource that checks versions keeps rejecting the earlier
holders. Neither are versions of another cluster that was restored earlier, perhaps from the same backup:
see `_last_version_before`.

Invariants: the source is not changed. The new directory is complete, or no server starts with it. It has
its own uuid and cluster id, so nodes of the old cluster neither accept messages from it nor vote in it.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import structlog

from resplock import levels
from resplock.errors import DamagedSnapshot, StorageError
from resplock.limits import RESTORE_CLOCK_BEHIND_MS_MAX, VERSION_MAX, VERSIONS_SKIPPED
from resplock.node.replaying import blamed_for, replay
from resplock.node.taint import find_taint
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Member,
    Skipped,
    SnapshotMeta,
)
from resplock.raft.skips import Skips
from resplock.server.bootstrap import cluster_of, write_cluster
from resplock.server.clocks import unix_ms
from resplock.server.disk import snapshot_files
from resplock.server.disk.datadir import NOT_DATA, DataDirectory, locked
from resplock.server.disk.files import make_directory, storage_errors, sync_directory
from resplock.server.disk.log import Log, snapshots_directory
from resplock.server.disk.snapshot_files import SnapshotWriter
from resplock.state.snapshots import TableSnapshot, restore
from resplock.state.table import LockTable
from resplock.state.users import Users
from resplock.types import Index, NodeId

logger = structlog.get_logger()

_READ_BYTES = 1 << 20
"""The number of bytes of the log that are in memory at a time."""
_PARTS = ("snapshots", "log", "cluster", "identity")
"""The contents of a data directory, in the order in which they are moved into it. The directory is not
created under another name and renamed, because it can be the root of a file system."""


class Restored(msgspec.Struct, frozen=True):
    """A summary of the new directory."""

    locks: int
    index: int
    """The index of the last entry that was restored."""
    last_version: int
    """New versions are higher than this one."""


def restore_into(
    target: Path,
    node_id: NodeId,
    source: Path | None,
    *,
    accept_loss: bool = False,
    accept_clock: bool = False,
    reset_users: bool = False,
) -> Restored:
    """Create the data directory `target` for a node that is a cluster of its own.

    source: a data directory that no process is using, or a snapshot file; None for a cluster without locks,
    whose versions are above those of earlier ones all the same. accept_loss: see `Log.open` and
    `_replay`.
    accept_clock: continue even if this machine's clock is behind the latest time in the source.
    reset_users: leave out all users. Raises StorageError, also if `target` is not empty.
    """
    source, target = source and source.absolute(), target.absolute()
    _check_free(target)
    owner = _owner(target, source)
    with _workplace(target) as place:
        table, meta = _new() if source is None else _read(source, place / "source", accept_loss)
        if meta.index == 0:
            raise StorageError(
                f"{source}: contains no commands, because its node has received none from a leader. Use "
                "another node's directory, or, if this node has set damaged data aside, the directory "
                "damaged-1 in it, with --accept-data-loss. If no node has any data, use --empty."
            )
        now_ms = unix_ms()
        if source is not None and not accept_clock:
            _check_clock(source, now_ms, table.now.unix_ms)
            now_ms = max(now_ms, table.now.unix_ms)
        table.last_version = _last_version_before(table.last_version, now_ms * 1000)
        table.skipped.clear()  # their SKIP entries belong to the old log
        if reset_users:
            table.users = Users()
        made = place / "made"
        _write(made, node_id, table, meta)
        with storage_errors(target, "create it"):
            _give_to(owner, target, *made.rglob("*"))
            for name in _PARTS:
                os.rename(made / name, target / name)
                sync_directory(target)
    return Restored(sum(table.locks_by_db), meta.index, table.last_version)


def _new() -> tuple[LockTable, SnapshotMeta]:
    """Return an empty table, and a position at which a log can go on."""
    table = LockTable()
    table.raise_level(levels.NEWEST)
    return table, SnapshotMeta(1, 1)


def _owner(target: Path, source: Path | None) -> tuple[int, int] | None:
    """Return the user and group to which the new directory is to belong, or None if it is this process's.

    If root restores it, a server that runs as another user must be able to use it. So it is the owner of
    `target`, if that exists, or else of the data directory that it is made from.
    """
    place = target if target.exists() else source
    if os.geteuid() != 0 or place is None or not place.is_dir():
        return None
    found = place.stat()
    return found.st_uid, found.st_gid


def _give_to(owner: tuple[int, int] | None, *paths: Path) -> None:
    if owner is not None:
        for path in paths:
            os.chown(path, *owner)


@contextlib.contextmanager
def _workplace(target: Path) -> Iterator[Path]:
    """Create a temporary directory in `target`, with which no server starts.

    It is deleted at the end, and so is a `target` that was created for it, unless the restore
    has succeeded.
    """
    with storage_errors(target, "create it"):
        is_new = not target.exists()
        make_directory(target)
        place = Path(tempfile.mkdtemp(prefix="unfinished-", dir=target))
    try:
        yield place
    finally:
        shutil.rmtree(place, ignore_errors=True)
        if is_new:
            with contextlib.suppress(OSError):  # it is not empty, because the restore has succeeded
                target.rmdir()


def _last_version_before(known: int, unix_us: int) -> int:
    """Return the version above which the new cluster issues its own.

    That is the number of microseconds since 1970, so a cluster that is restored later begins above all
    versions of an earlier one, which does not issue one in every microsecond. In case the clock is wrong,
    it is at least VERSIONS_SKIPPED more than the highest version in the source.
    """
    return min(max(known + VERSIONS_SKIPPED, unix_us), VERSION_MAX)


def _check_clock(source: Path, now_ms: int, newest_ms: int) -> None:
    """Reject a clock that is certainly wrong. Raises StorageError.

    An earlier cluster that was restored with a correct clock could have issued higher versions.
    """
    if newest_ms - now_ms > RESTORE_CLOCK_BEHIND_MS_MAX:
        newest, now = (
            datetime.fromtimestamp(ms / 1000, UTC).isoformat(" ", "seconds")
            for ms in (newest_ms, now_ms)
        )
        raise StorageError(
            f"{source}: its last command is from {newest}, but this machine's clock says {now}. New "
            "versions are based on the clock, and could be lower than earlier ones. Set the clock and "
            "try again, or add --accept-clock if this clock is right and that of the old cluster was "
            "wrong."
        )


def _check_free(target: Path) -> None:
    """Raise StorageError if the target could contain data."""
    with storage_errors(target, "create it"):
        if target.exists() and (not target.is_dir() or set(os.listdir(target)) - NOT_DATA):
            raise StorageError(
                f"{target}: exists already. Give a path that does not exist, or an empty directory."
            )


def _read(source: Path, copy: Path, accept_loss: bool) -> tuple[LockTable, SnapshotMeta]:
    """Return the table after all entries in the source, and its position in the log.

    Opening a log can change it, and cuts off a damaged part. So this works on a copy: the source can be
    used again, and a server still rejects it if it did before.
    """
    if source.is_file():
        meta, chunks = snapshot_files.read_file(source)
        return restore(chunks), meta
    with locked(source), storage_errors(copy, "copy the data"):
        for part in (source / "log", snapshots_directory(source)):
            if part.exists():
                shutil.copytree(part, copy / part.name, copy_function=_copy_file)
    try:
        log = Log.open(copy, accept_loss=accept_loss)
        try:
            return _replay(log, accept_loss)
        finally:
            with contextlib.suppress(StorageError):  # all of it was read, and the copy is deleted
                log.close()
    except StorageError as error:
        raise StorageError(str(error).replace(str(copy), str(source))) from error


def _copy_file(source: str, copy: str) -> None:
    """Copy a file for `shutil.copytree`, which would otherwise collect errors into one without a remedy."""
    with storage_errors(Path(copy), "copy the data"):
        shutil.copy2(source, copy)


def _replay(log: Log, accept_loss: bool) -> tuple[LockTable, SnapshotMeta]:
    """Apply all entries. It is unknown which of them were committed, and none that was may be missing.

    A command in which an unexpected error comes up is left out, as its cluster would have done, and logged.
    accept_loss: continue even if every usable snapshot contains a command that the cluster has skipped.
    """
    skips, failed = Skips(), Skips()
    for entry in _entries_after(log, log.first_index - 1):
        if entry.kind is EntryKind.SKIP:
            skips.put(entry)
    while True:
        table, index = _untainted_table(log, skips, accept_loss)
        try:
            return table, _apply_all(log, table, index, skips, failed)
        except _Failed as error:
            logger.error(
                "a command was left out, because it cannot be applied",
                index=error.skipped.first,
                exc_info=error.__cause__,
            )
            failed.add(Index(log.last_index), error.skipped)


class _Failed(Exception):
    """An unexpected error has come up in these commands."""

    def __init__(self, skipped: Skipped) -> None:
        super().__init__(skipped)
        self.skipped = skipped


def _untainted_table(log: Log, skips: Skips, accept_loss: bool) -> tuple[LockTable, int]:
    """Return the table of the newest snapshot that contains no skipped command, and its index.

    If there is none, return the newest one with `accept_loss`, and raise StorageError without.
    """
    taint: Skipped | None = None
    for meta in _snapshots_of(log):
        table = _table_at(log, meta)
        taint = find_taint(table, meta.index, skips, log.last_index)
        if taint is None:
            return table, meta.index
    assert taint is not None, "a log continues at least one snapshot"
    if not accept_loss:
        raise StorageError(
            f"{log.snapshot_directory}: the snapshot contains the command at log index {taint.first}, "
            "which the cluster has skipped. Restore from another node's directory, or add "
            "--accept-data-loss to keep the effect of that command; later commands may then have "
            "different results than their clients received."
        )
    logger.warning("restoring the effect of a skipped command", index=taint.first)
    return _table_at(log, log.snapshot), log.snapshot.index


def _snapshots_of(log: Log) -> Iterator[SnapshotMeta]:
    """Yield the intact snapshots that the log continues, newest first. Index 0 is the empty table."""
    yield log.snapshot
    for file in reversed(snapshot_files.listing(log.snapshot_directory)):
        if log.first_index - 1 <= file.index < log.snapshot.index:
            try:
                meta = snapshot_files.verify(file.path)
            except DamagedSnapshot:
                continue
            yield meta
    if log.first_index == 1:
        yield SnapshotMeta()


def _table_at(log: Log, meta: SnapshotMeta) -> LockTable:
    return restore(snapshot_files.read(log.snapshot_directory, meta)) if meta.index else LockTable()


def _entries_after(log: Log, index: int) -> Iterator[Entry]:
    while index < log.last_index:
        for entry in log.entries(Index(index + 1), _READ_BYTES):
            yield entry
            index = entry.last


def _apply_all(log: Log, table: LockTable, index: int, skips: Skips, failed: Skips) -> SnapshotMeta:
    """Apply all entries after `index`, but for skipped commands, and return the place of the last. Raises
    _Failed."""
    for entry in _entries_after(log, index):
        left_out = {*skips.within(entry, log.last_index), *failed.within(entry, log.last_index)}
        try:
            for _ in replay(table, entry, sorted(left_out)):
                pass
        except Exception as error:
            skipped = blamed_for(error, entry, table)
            if skipped is None:
                raise
            raise _Failed(skipped) from error
    return SnapshotMeta(log.last_index, max(log.snapshot.term, log.hard_state.term), table.clock_ms)


def _write(path: Path, node_id: NodeId, table: LockTable, meta: SnapshotMeta) -> None:
    """Create a data directory whose log begins after a snapshot of the table."""
    directory = DataDirectory.open(path, node_id)
    try:
        directory.allow_level(table.feature_level)
        me = Member(node_id, directory.uuid)
        write_cluster(path, cluster_of((me,), me))
        writer = SnapshotWriter(
            snapshots_directory(path),
            msgspec.structs.replace(
                meta, configuration=Configuration(voters=(me,), level=table.feature_level)
            ),
        )
        try:
            for chunk in _chunks(table):
                writer.write(chunk)
            writer.commit()
        finally:
            writer.abort()
        log = Log.open(path)
        try:
            log.save(HardState(meta.term), ())
        finally:
            log.close()
    finally:
        directory.close()


def _chunks(table: LockTable) -> Iterator[bytes]:
    snapshot = TableSnapshot(table)
    while (chunk := snapshot.next_chunk()) is not None:
        yield chunk
