"""Create a data directory from another data directory or from a snapshot (`resplock restore`).

I/O layer. This restores a backup, or recovers a cluster that has permanently lost its quorum: one node's data
becomes a single-node cluster, which other nodes then join.

Changes that are missing from the source are lost, so locks that were granted later become free again. Their
fencing tokens are not reused, so a resource that checks tokens still rejects the earlier holders. Nor are the
tokens of a cluster that was restored earlier, perhaps from the same backup; see `_fencing_token_floor`.
Locks that were released later are held again, and get a new token at their owner's next acquire.

Invariants:

- The source is not modified.
- No server starts from the new directory unless it is complete.
- The new directory has its own UUID and cluster ID, so nodes of the old cluster neither accept messages from
  the new cluster nor vote in it.
- The new cluster is at the newest feature level, whatever the level of the source.
"""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import msgspec
import structlog

from resplock import levels
from resplock.errors import CorruptSnapshot, StorageError
from resplock.limits import (
    RESTORE_CLOCK_SKEW_MS_MAX,
    RESTORE_VERSION_GAP,
    UNIX_OFFSET_DRIFT_MS,
    VERSION_MAX,
)
from resplock.node.initial_token import clock_token, in_unit
from resplock.node.recovery import find_taint
from resplock.node.replay import failing_commands, replay
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Member,
    SkippedRange,
    SnapshotMeta,
)
from resplock.raft.skips import SkipTracker
from resplock.server.clients.access_control.users_marker import UsersMarker
from resplock.server.clocks import unix_ms
from resplock.server.disk import snapshot_files
from resplock.server.disk.datadir import IGNORED_NAMES, DataDirectory, locked
from resplock.server.disk.file_contents import Origin, Provenance
from resplock.server.disk.files import (
    exists,
    find_files,
    is_missing,
    make_directory,
    storage_errors,
    sync_directory,
)
from resplock.server.disk.log import Log, snapshots_directory
from resplock.server.disk.small_files import CLUSTER, IDENTITY, PROVENANCE, USERS
from resplock.server.disk.snapshot_files import SnapshotWriter
from resplock.server.disk.vote_and_mark import MarkFile, VoteFile
from resplock.server.membership.bootstrap import write_cluster
from resplock.server.membership.formation import new_cluster
from resplock.server.membership.rivals import RESTORED
from resplock.state.snapshots import TableSnapshot, restore
from resplock.state.table import LockTable
from resplock.state.users import Users
from resplock.state.views.plain_data import describe_keys
from resplock.types import Index, InitialToken, NodeId

logger = structlog.get_logger()

_READ_BYTES = 1 << 20
"""How many bytes of the log are read into memory at a time."""
_PARTS = ("snapshots", "log", CLUSTER.name, PROVENANCE.name, USERS.name, IDENTITY.name)
"""The parts of a data directory, in the order in which they are moved into the target. The target cannot be
built under another name and renamed, because it may be a mount point.
"""


class RestoreSummary(msgspec.Struct, frozen=True):
    """A summary of the new directory."""

    contents: str
    """The numbers of locks and other keys, as text."""
    index: int
    """The index of the last entry that was restored."""
    last_version: int
    """A lower bound on fencing tokens: the new cluster issues only higher ones."""


def restore_into(
    target: Path,
    node_id: NodeId,
    source: Path | None,
    *,
    accept_loss: bool = False,
    accept_clock: bool = False,
    reset_users: bool = False,
    allows_compact: bool = True,
) -> RestoreSummary:
    """Create the data directory `target` for a new single-node cluster.

    source: a data directory that is not in use, or a snapshot file. None creates an empty cluster, whose
    fencing tokens still exceed those of earlier clusters.
    accept_loss: continue even if the source lacks acknowledged entries, or contains a skipped command.
    accept_clock: continue even if this machine's clock is behind the latest time in the source.
    reset_users: drop all ACL users.
    allows_compact: use compact fencing tokens, not microseconds, if the source has them or is None.

    Raises StorageError, including when `target` is not empty.
    """
    source, target = source and source.absolute(), target.absolute()
    _check_target_empty(target)
    owner = _owner(target, source)
    with _staging_directory(target) as staging:
        table, meta = (
            _empty_state() if source is None else _read(source, staging / "source", accept_loss)
        )
        if meta.index == 0:
            raise StorageError(
                f"{source}: contains no commands, because its node has received none from a leader. Use "
                "another node's directory, or, if this node has moved corrupt data aside, the directory "
                "damaged-1 in it, with --accept-data-loss. If no node has any data, use --empty."
            )
        now_ms = unix_ms()
        is_clock_behind = now_ms < table.now.unix_ms - UNIX_OFFSET_DRIFT_MS
        if source is not None and not accept_clock:
            _check_clock(source, now_ms, table.now.unix_ms)
            # The clock is at most slightly behind. Use the later time, which gives the higher tokens.
            now_ms = max(now_ms, table.now.unix_ms)
        table.has_compact_tokens = allows_compact and (source is None or table.has_compact_tokens)
        table.mark_restored(_fencing_token_floor(table, now_ms, is_clock_behind=is_clock_behind))
        # The new cluster has no upgrade to roll back.
        table.raise_level(levels.NEWEST)
        table.skipped.clear()  # their SKIP entries belong to the old log
        if reset_users:
            table.users = Users()
        staged = staging / "made"
        _write(staged, node_id, table, meta)
        with storage_errors(target, "create it"):
            _chown(owner, target, *_descendants(staged))
            for name in _PARTS:
                if not exists(staged / name):
                    continue  # a backup without users has no marker
                os.rename(staged / name, target / name)
                sync_directory(target)
    return RestoreSummary(describe_keys(table), meta.index, table.last_version)


def _empty_state() -> tuple[LockTable, SnapshotMeta]:
    """Return an empty state machine, and a log position to continue from."""
    # Index 1 and term 1, because index 0 means that there is no snapshot.
    return LockTable(), SnapshotMeta(1, 1)


def _owner(target: Path, source: Path | None) -> tuple[int, int] | None:
    """Return the UID and GID for the new directory, or None to keep this process's own.

    A directory that root restores must be usable by a server that runs as another user. It therefore gets the
    owner of `target` if that exists, and otherwise the owner of the source directory.
    """
    with storage_errors(target, "create it"):
        reference = target if exists(target) else source
    if os.geteuid() != 0 or reference is None or not os.path.isdir(reference):
        return None
    found = reference.stat()
    return found.st_uid, found.st_gid


def _descendants(directory: Path) -> Iterator[Path]:
    """Yield everything below a directory. Raises OSError."""
    for path in find_files(directory, "*"):
        yield path
        yield from _descendants(path)


def _chown(owner: tuple[int, int] | None, *paths: Path) -> None:
    if owner is not None:
        for path in paths:
            os.chown(path, *owner)


@contextlib.contextmanager
def _staging_directory(target: Path) -> Iterator[Path]:
    """Provide a temporary directory inside `target`. No server starts from `target` while it exists.

    The directory is deleted on exit. If the restore fails, a newly created `target` is deleted too.
    """
    with storage_errors(target, "create it"):
        is_new = not exists(target)
        make_directory(target)
        staging = Path(tempfile.mkdtemp(prefix="unfinished-", dir=target))
    try:
        yield staging
    finally:
        shutil.rmtree(staging, ignore_errors=True)
        if is_new:
            with contextlib.suppress(OSError):  # not empty if the restore succeeded
                target.rmdir()


def _fencing_token_floor(table: LockTable, now_ms: int, *, is_clock_behind: bool = False) -> int:
    """Return the lower bound for the new cluster's fencing tokens.

    The bound is the clock, in the state's unit. A cluster issues tokens more slowly than that rises, so a
    later restore or reinstall starts above all of them. That holds only while tokens stay behind the clock,
    so `RESTORE_VERSION_GAP` is added only if the source shows that this clock is wrong.
    """
    known, now = (
        table.last_version,
        in_unit(clock_token(now_ms), is_compact=table.has_compact_tokens),
    )
    is_plausible = now > max(known, RESTORE_VERSION_GAP) and not is_clock_behind
    return min(now if is_plausible else max(known + RESTORE_VERSION_GAP, now), VERSION_MAX)


def _check_clock(source: Path, now_ms: int, newest_ms: int) -> None:
    """Raise StorageError if the local clock is far behind the latest time in the source.

    A cluster that was restored earlier, with a correct clock, could have issued higher fencing tokens.
    """
    if newest_ms - now_ms > RESTORE_CLOCK_SKEW_MS_MAX:
        newest, now = (
            datetime.fromtimestamp(ms / 1000, UTC).isoformat(" ", "seconds")
            for ms in (newest_ms, now_ms)
        )
        raise StorageError(
            f"{source}: its last command is from {newest}, but this machine's clock says {now}. New "
            "fencing tokens are based on the clock, and could be lower than earlier ones. Set the clock "
            "and try again, or add --accept-clock if this clock is correct and the old cluster's clock "
            "was wrong."
        )


def _check_target_empty(target: Path) -> None:
    """Raise StorageError if the target could contain data."""
    with storage_errors(target, "create it"):
        if exists(target) and (
            not os.path.isdir(target) or set(os.listdir(target)) - IGNORED_NAMES
        ):
            raise StorageError(
                f"{target}: already exists. Specify a path that does not exist, or an empty directory."
            )


def _read(source: Path, copy: Path, accept_loss: bool) -> tuple[LockTable, SnapshotMeta]:
    """Return the state machine after applying all entries in the source, and its log position.

    Opening a log can modify it and truncates a corrupt part, so this function works on a copy. The source
    remains reusable, and a server that rejected it before still rejects it.
    """
    if os.path.isfile(source):
        meta, chunks = snapshot_files.read_file(source)
        return restore(chunks), meta
    with locked(source), storage_errors(copy, "copy the data"):
        for part in (source / "log", snapshots_directory(source)):
            if exists(part):
                shutil.copytree(part, copy / part.name, copy_function=_copy_file)
    if accept_loss:
        # These only reveal a loss, so a log that lacks them still has all of its entries.
        for name, create in (("mark", MarkFile.create), ("vote", VoteFile.create)):
            if is_missing(copy / "log" / name):
                create(copy / "log" / name)
    try:
        log = Log.open(copy, accept_loss=accept_loss)
        try:
            return _replay(log, accept_loss)
        finally:
            with contextlib.suppress(StorageError):  # harmless: the copy is discarded
                log.close()
    except StorageError as error:
        # Name the operator's directory, not the temporary copy.
        raise StorageError(str(error).replace(str(copy), str(source))) from error


def _copy_file(source: str, copy: str) -> None:
    """Copy a file for `shutil.copytree`, whose own combined error would lack advice for the operator."""
    with storage_errors(Path(copy), "copy the data"):
        shutil.copy2(source, copy)


def _replay(log: Log, accept_loss: bool) -> tuple[LockTable, SnapshotMeta]:
    """Apply all entries, because it is unknown which were committed, and none of those may be lost.

    A command that raises an internal error is logged and skipped, as the cluster would have done.

    accept_loss: continue even if every usable snapshot contains a command that the cluster has skipped.
    """
    # The commands that the cluster has skipped, and those that fail during this replay.
    skips, failed = SkipTracker(), SkipTracker()
    for entry in _entries_after(log, log.first_index - 1):
        if entry.kind is EntryKind.SKIP:
            skips.add_entry(entry)
    # An error leaves the state partly updated, so each attempt starts from the snapshot again.
    while True:
        table, index = _untainted_table(log, skips, accept_loss)
        try:
            return table, _apply_all(log, table, index, skips, failed)
        except _ApplyError as error:
            logger.error(
                "skipped a command that cannot be applied",
                index=error.skipped.first,
                exc_info=error.__cause__,
            )
            failed.add(Index(log.last_index), error.skipped)


class _ApplyError(Exception):
    """Applying the commands in `skipped` raised an internal error."""

    def __init__(self, skipped: SkippedRange) -> None:
        super().__init__(skipped)
        self.skipped = skipped


def _untainted_table(log: Log, skips: SkipTracker, accept_loss: bool) -> tuple[LockTable, int]:
    """Return the state and index of the newest snapshot that contains no skipped command.

    If there is none, raise StorageError, or fall back to the newest snapshot if `accept_loss` is set.
    """
    taint: SkippedRange | None = None
    for meta in _snapshots_of(log):
        table = _table_at(log, meta)
        taint = find_taint(table, meta.index, skips, log.last_index)
        if taint is None:
            return table, meta.index
    assert taint is not None, "a log must continue at least one snapshot"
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
    """Yield the intact snapshots that the log continues, newest first. Index 0 is the empty state."""
    yield log.snapshot
    for file in reversed(snapshot_files.list_snapshots(log.snapshot_directory)):
        if log.first_index - 1 <= file.index < log.snapshot.index:
            try:
                meta = snapshot_files.verify(file.path)
            except CorruptSnapshot:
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


def _apply_all(
    log: Log, table: LockTable, index: int, skips: SkipTracker, failed: SkipTracker
) -> SnapshotMeta:
    """Apply all entries after `index`, except skipped commands, and return the final log position.

    Raises `_ApplyError`.
    """
    for entry in _entries_after(log, index):
        omitted = {
            *skips.offsets_in(entry, log.last_index),
            *failed.offsets_in(entry, log.last_index),
        }
        try:
            for _ in replay(table, entry, sorted(omitted)):
                pass
        except Exception as error:
            skipped = failing_commands(error, entry, table)
            if skipped is None:
                raise
            raise _ApplyError(skipped) from error
    return SnapshotMeta(log.last_index, max(log.snapshot.term, log.hard_state.term), table.clock_ms)


def _write(path: Path, node_id: NodeId, table: LockTable, meta: SnapshotMeta) -> None:
    """Create a data directory with a snapshot of `table` and an empty log after it."""
    directory = DataDirectory.open(path, node_id)
    try:
        directory.allow_level(table.feature_level)
        me = Member(node_id, directory.uuid)
        unit: InitialToken = "compact" if table.has_compact_tokens else "clock"
        write_cluster(path, new_cluster((me,), me, initial_token=unit))
        PROVENANCE.write(path, Provenance(directory.uuid, Origin.RESTORED, rivalry=RESTORED))
        if len(table.users):
            UsersMarker(None, partial(USERS.write, path)).record(
                has_default=table.users.get(b"default") is not None, is_restored=True
            )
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
            writer.abort()  # does nothing after `commit`
        log = Log.open(path)
        try:
            # The node's term must not be behind the snapshot's.
            log.save(HardState(meta.term), ())
        finally:
            log.close()
    finally:
        directory.close()


def _chunks(table: LockTable) -> Iterator[bytes]:
    snapshot = TableSnapshot(table)
    while (chunk := snapshot.next_chunk()) is not None:
        yield chunk
