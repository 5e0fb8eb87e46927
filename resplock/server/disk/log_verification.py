"""Read and verify a node's whole log at startup.

I/O layer, read-only. `verify_log` either returns the state from which the node can continue, or raises an
error for the operator. It applies these rules in order:

 1. Every record matches its checksum, follows its predecessor, and records the predecessor's term.
 2. The hard state is the newer of the copies in the log and in the vote file.
 3. The log continues the newest intact snapshot, or is superseded by it. The latter happens if the process
    exits after receiving a snapshot from the leader, but before replacing the log. If the newest snapshot is
    corrupt, an older one is used, provided that the log contains all entries after it.
 4. The marked entry (see `vote_and_mark`) is in the log or covered by the snapshot.
"""

import contextlib
import enum
from collections.abc import Iterator
from pathlib import Path

import msgspec
import structlog

from resplock import levels
from resplock.errors import CorruptLog, CorruptSnapshot, LostEntries, UnsupportedFormat
from resplock.raft.entries import Entry, EntryKind, HardState, SnapshotMeta, configuration_of
from resplock.server.disk import records, snapshot_files
from resplock.server.disk.records import ENTRIES_END, HARD_STATE_KEY, Record, entry_key
from resplock.server.disk.rocks import Rocks
from resplock.server.disk.vote_and_mark import CorruptCell, LogEndMark, MarkFile, VoteFile, newer

_log = structlog.get_logger(__name__)

REJOIN_ADVICE = (
    "If other nodes have the data, move this directory away and start this node with an empty one and "
    "--join: it then resyncs from the leader. If this is the only node, `resplock restore` creates a "
    "new directory from a backup, or, with --accept-data-loss, from what is left in this one."
)
CORRUPTION_ADVICE = (
    "The disk may be failing, or a file was deleted: check the kernel log and any cleanup jobs, and copy the "
    "directory before anything else. "
    f"{REJOIN_ADVICE}"
)
_NEWER_RELEASE_ADVICE = "Start the release that wrote it, or a later one."


@contextlib.contextmanager
def log_error_context(path: Path) -> Iterator[None]:
    """Add the log's path and operator advice to CorruptLog and UnsupportedFormat errors, if missing."""
    try:
        yield
    except CorruptLog as error:
        if CORRUPTION_ADVICE in str(error):
            raise
        raise CorruptLog(f"{path}: the log is corrupt: {error}. {CORRUPTION_ADVICE}") from error
    except UnsupportedFormat as error:
        if "Start " in str(error):  # already includes advice
            raise
        raise UnsupportedFormat(f"{path}: {error}. {_NEWER_RELEASE_ADVICE}") from error


def read_records(rocks: Rocks, index: int) -> Iterator[Record]:
    """Yield the record that covers `index` and all later records, verifying each."""
    with log_error_context(rocks.path.parent):
        for key, value in rocks.items(entry_key(index), ENTRIES_END):
            yield records.decode_entry(key, value)


class VerifiedLog(msgspec.Struct, frozen=True):
    """The state from which a node continues after a restart."""

    hard_state: HardState
    hard_state_copies_match: bool
    """Whether the log and the vote file both contain the hard state. If not, it must be rewritten before use,
    so that corruption of one copy never loses a vote.
    """
    snapshot: SnapshotMeta
    superseded: bool
    """Whether the snapshot supersedes the log, whose entries have not been deleted yet."""
    first_index: int
    last_index: int
    last_term: int
    corrupt_snapshots: list[Path]
    """Corrupt snapshots that are newer than `snapshot`, and must be moved aside."""


class _LogSummary(msgspec.Struct):
    """A summary of the log's verified records. The log is empty if first_index > last_index."""

    first_index: int = 1
    last_index: int = 0
    last_term: int = 0
    previous_term: int = 0
    """The term of the first entry's predecessor, as stored in the first record."""
    levels: dict[int, int] = {}
    """The feature level of each configuration entry, by log index."""


class _SnapshotRelation(enum.Enum):
    """The relation of a log to a snapshot."""

    CONTINUES = enum.auto()
    """The log contains the snapshot's last entry, begins directly after it, or is empty."""
    SUPERSEDED = enum.auto()
    """The log ends before the snapshot, or conflicts with it."""
    GAP = enum.auto()
    """The log begins after the snapshot, and entries between them are missing."""


class _SnapshotScan(msgspec.Struct):
    """The newest intact snapshot, and any newer snapshots that are corrupt."""

    meta: SnapshotMeta
    errors: list[CorruptSnapshot]
    paths: list[Path]


def verify_log(
    rocks: Rocks, mark_file: MarkFile, vote_file: VoteFile, directory: Path, accept_loss: bool
) -> VerifiedLog:
    """Verify the log and the snapshots in `directory`.

    accept_loss: only warn if acknowledged entries are missing at the end of the log.

    Raises CorruptLog, CorruptSnapshot, LostEntries or UnsupportedFormat.
    """
    log_path = rocks.path.parent
    with log_error_context(log_path):
        entries = _check_entries(rocks)
        in_log, in_file = _read_hard_states(rocks, vote_file)
        found = _newest_intact_snapshot(directory)
        for index, level in entries.levels.items():
            if index > found.meta.index and (reason := levels.unsupported_reason(level)):
                raise UnsupportedFormat(f"from index {index} on, the log has {reason}")
        relation = _snapshot_relation(rocks, entries, found.meta)
        if relation is _SnapshotRelation.GAP:
            raise _snapshot_gap_error(directory, entries, found)
        mark = _read_mark(mark_file, entries, accept_loss)
        if not _reaches_mark(rocks, entries, found.meta, mark):
            # A corrupt snapshot probably covered the marked entry, so report that as the cause.
            if found.errors and not accept_loss:
                raise _snapshot_gap_error(directory, entries, found)
            text = _describe_loss(log_path, max(entries.last_index, found.meta.index), mark)
            if not accept_loss:
                raise LostEntries(
                    f"{text} The disk has lost or corrupted them, or a file was deleted. {REJOIN_ADVICE} "
                    "Locks that were granted could then be granted again."
                )
            _log.warning("continuing without the lost entries", reason=text)
        hard_state = newer(in_log, in_file)
    use_snapshot = (
        relation is _SnapshotRelation.SUPERSEDED or entries.first_index > entries.last_index
    )
    meta = found.meta
    return VerifiedLog(
        hard_state=hard_state,
        hard_state_copies_match=in_log == in_file and not vote_file.corrupt_cells,
        snapshot=meta,
        superseded=relation is _SnapshotRelation.SUPERSEDED,
        first_index=meta.index + 1 if use_snapshot else entries.first_index,
        last_index=meta.index if use_snapshot else entries.last_index,
        last_term=meta.term if use_snapshot else entries.last_term,
        corrupt_snapshots=found.paths,
    )


def _check_entries(rocks: Rocks) -> _LogSummary:
    """Verify every record in one pass, and return a summary."""
    found = _LogSummary()
    previous: Entry | None = None
    for record in read_records(rocks, 0):
        entry = record.entry
        if previous is None:
            found.first_index = entry.first
            found.previous_term = record.previous_term
        elif entry.first != previous.last + 1:
            raise CorruptLog(
                f"the entry that ends at index {previous.last} is followed by one that begins at "
                f"{entry.first}: the entries between them are missing"
            )
        elif record.previous_term != previous.term or entry.term < previous.term:
            raise CorruptLog(
                f"the entry that ends at index {previous.last} has term {previous.term}, but the next "
                f"one, of term {entry.term}, was written after one of term {record.previous_term}: the "
                "entries between them are missing"
            )
        if entry.kind is EntryKind.CONFIG:
            found.levels[entry.first] = configuration_of(entry).level
        previous = entry
    if previous is not None:
        found.last_index, found.last_term = previous.last, previous.term
    return found


def _read_hard_states(rocks: Rocks, vote_file: VoteFile) -> tuple[HardState, HardState]:
    """Return the hard state in the log and the hard state in the vote file."""
    value = rocks.get(HARD_STATE_KEY)
    if value is None:
        raise CorruptLog("it has no term and vote record, which even a new log has")
    try:
        return records.decode_hard_state(value), vote_file.read()
    except CorruptCell as error:
        raise CorruptLog(f"the vote file {vote_file.path} is corrupt: {error}") from error


def _newest_intact_snapshot(directory: Path) -> _SnapshotScan:
    found = _SnapshotScan(SnapshotMeta(), [], [])
    for file in reversed(snapshot_files.list_snapshots(directory)):
        try:
            found.meta = snapshot_files.verify(file.path)
            break
        except CorruptSnapshot as error:
            _log.warning("corrupt snapshot", path=str(file.path), reason=str(error))
            found.errors.append(error)
            found.paths.append(file.path)
    return found


def _snapshot_relation(rocks: Rocks, entries: _LogSummary, meta: SnapshotMeta) -> _SnapshotRelation:
    if entries.first_index > entries.last_index:
        return _SnapshotRelation.CONTINUES
    if entries.first_index > meta.index + 1:
        return _SnapshotRelation.GAP
    if entries.first_index == meta.index + 1:
        if entries.previous_term != meta.term:
            raise CorruptLog(
                f"its first entry was written after one of term {entries.previous_term}, but the "
                f"snapshot at index {meta.index} has term {meta.term}"
            )
        return _SnapshotRelation.CONTINUES
    has_entry = _has_entry_ending_at(rocks, entries, meta.index, meta.term)
    return _SnapshotRelation.CONTINUES if has_entry else _SnapshotRelation.SUPERSEDED


def _has_entry_ending_at(rocks: Rocks, entries: _LogSummary, index: int, term: int) -> bool:
    """Return whether an entry of this term ends at this index."""
    if index > entries.last_index:
        return False
    record = next(read_records(rocks, index), None)
    return record is not None and (record.entry.last, record.entry.term) == (index, term)


def _read_mark(mark_file: MarkFile, entries: _LogSummary, accept_loss: bool) -> LogEndMark:
    """Return the mark. With `accept_loss`, a corrupt one counts as the mark of an empty log."""
    try:
        return mark_file.read()
    except CorruptCell as error:
        if accept_loss:
            _log.warning("replaced a corrupt mark", path=str(mark_file.path), reason=str(error))
            return LogEndMark()
        raise CorruptLog(
            f"its mark {mark_file.path} is corrupt: {error}. It is therefore unknown whether the log, "
            f"which ends at index {entries.last_index}, still contains everything that was acknowledged"
        ) from error


def _reaches_mark(rocks: Rocks, entries: _LogSummary, meta: SnapshotMeta, mark: LogEndMark) -> bool:
    """Return whether the snapshot or the log has the marked entry, so that nothing was lost at the end."""
    return mark.index <= meta.index or _has_entry_ending_at(rocks, entries, mark.index, mark.term)


def _describe_loss(path: Path, last: int, mark: LogEndMark) -> str:
    """Describe the missing entries."""
    if mark.index > last:
        missing = f"{mark.index - last} acknowledged commands are missing"
    else:
        missing = f"the acknowledged entry of term {mark.term} at that index is missing"
    return f"{path}: the log ends at index {last}, but was written up to index {mark.index}: {missing}."


def _snapshot_gap_error(
    directory: Path, entries: _LogSummary, found: _SnapshotScan
) -> CorruptSnapshot:
    what = " ".join(str(error) for error in found.errors) or f"{directory}: a snapshot is missing."
    index = found.meta.index
    fallback = (
        f"the newest intact snapshot ends at index {index}"
        if index
        else "there is no other snapshot"
    )
    return CorruptSnapshot(
        f"{what} The log contains the indexes {entries.first_index} to {entries.last_index}, and "
        f"{fallback}: the entries between them are missing. {CORRUPTION_ADVICE}"
    )
