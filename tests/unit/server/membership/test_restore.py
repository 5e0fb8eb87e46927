"""Restoring a backup: fencing tokens start above all earlier ones, as far as the clock can tell."""

import errno
import shutil
import tempfile
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from resplock import levels
from resplock.errors import CorruptLog, StorageError
from resplock.limits import RESTORE_CLOCK_SKEW_MS_MAX, RESTORE_VERSION_GAP
from resplock.node.replay import replay
from resplock.operations import Acquire, Answer, RaiseTokenFloor, SetUnixOffset, encode_batch
from resplock.raft.entries import Entry, EntryKind, SkippedRange, skip
from resplock.server.disk import snapshot_files
from resplock.server.disk.rocks import Rocks
from resplock.server.disk.small_files import CLUSTER
from resplock.server.membership import restore as restore_module
from resplock.state import snapshots
from resplock.state.table import LockTable
from resplock.types import Index, NodeId, Term, TimestampMs, lock_name
from tests.unit.node.servers import image
from tests.unit.server.disk.tools import make, meta_at, opened, take_snapshot

pytestmark = pytest.mark.standard


NEWEST_MS = 1_800_000_000_000
COMPACT = RaiseTokenFloor(10**11, is_compact=True)
MICROSECONDS = RaiseTokenFloor((NEWEST_MS - 5_000) * 1000)


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    """A node's data, whose last command is of NEWEST_MS."""
    path = make(tmp_path / "backup")
    run = encode_batch([SetUnixOffset(NEWEST_MS - 5_000), Acquire(lock_name(0, b"a"), b"me")])
    with opened(path) as log:
        log.save(None, [Entry(1, 1, 2, EntryKind.BATCH, 5_000, run)])
    return path


def restore(
    backup: Path, monkeypatch: pytest.MonkeyPatch, now_ms: int, **options: bool
) -> restore_module.RestoreSummary:
    monkeypatch.setattr(restore_module, "unix_ms", lambda: now_ms)
    target = backup.with_name(f"restored-{now_ms}")
    return restore_module.restore_into(target, NodeId("n1"), backup, **options)


def test_restore_reports_full_disk(backup: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: str) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("shutil.copy2", fail)
    with pytest.raises(StorageError, match=r"cannot copy the data: No space .* The disk is full"):
        restore(backup, monkeypatch, NEWEST_MS)


def test_last_version_follows_wall_clock(backup: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = restore(backup, monkeypatch, NEWEST_MS + 10)
    second = restore(backup, monkeypatch, NEWEST_MS + 20)
    assert (first.contents, first.index) == ("1 lock", 2)
    assert second.last_version == first.last_version + 10_000 == (NEWEST_MS + 20) * 1000


def test_slightly_slow_clock_is_tolerated(backup: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The newest time in the backup is used instead."""
    done = restore(backup, monkeypatch, NEWEST_MS - RESTORE_CLOCK_SKEW_MS_MAX)
    assert done.last_version == NEWEST_MS * 1000


def test_clock_behind_backup_is_rejected(backup: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An earlier restore with a correct clock may have issued higher fencing tokens."""
    for _ in range(2):
        with pytest.raises(StorageError, match=r"2027-01-15 08:00:00.* 1970-01-01") as caught:
            restore(backup, monkeypatch, 1_000)
        assert "Set the clock" in str(caught.value)
    done = restore(backup, monkeypatch, 1_000, accept_clock=True)
    assert done.last_version == 2 + RESTORE_VERSION_GAP


def test_restore_tolerates_corruption_found_when_closing_source(
    backup: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RocksDB merges files on close, and may find corruption in data that is no longer read."""
    close = Rocks.close

    def fail(rocks: Rocks) -> None:
        close(rocks)
        if "source" in rocks.path.parts:
            raise CorruptLog("Corruption: block checksum mismatch")

    monkeypatch.setattr(Rocks, "close", fail)
    assert restore(backup, monkeypatch, NEWEST_MS).index == 2


def test_restore_skips_failing_command(backup: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its partial changes are discarded too."""
    real = LockTable.acquire

    def acquire(table: LockTable, operation: Acquire, index: int) -> Answer:
        real(table, operation, index)
        raise KeyError("a fault")

    monkeypatch.setattr(LockTable, "acquire", acquire)
    with capture_logs() as lines:
        done = restore(backup, monkeypatch, NEWEST_MS)
    assert (done.contents, done.index) == ("0 locks", 2)
    assert [line["event"] for line in lines if line["log_level"] == "error"] == [
        "skipped a command that cannot be applied"
    ]


SKIPPED = lock_name(0, b"skipped")


def with_skip(path: Path, *, is_tainted: bool, level: int, keeps_log: bool = False) -> Path:
    """Return a data directory whose snapshot is between a command and the entry that skips it.

    keeps_log: whether the log still has the entries before the snapshot.
    """
    commands = [Acquire(lock_name(0, b"a"), b"me"), Acquire(SKIPPED, b"me")]
    batch = Entry(1, 1, 2, EntryKind.BATCH, 5_000, encode_batch(commands))
    table = LockTable()
    table.raise_level(level)
    list(replay(table, batch, [] if is_tainted else [1]))
    with opened(make(path)) as log:
        log.save(None, [batch, skip(Term(1), Index(3), TimestampMs(5_000), SkippedRange(2, 2))])
        take_snapshot(log.snapshot_directory, meta_at(2), image(table))
        log.compact(meta_at(2), through=Index(0 if keeps_log else 2))
    return path


def restored_table(source: Path, **options: bool) -> LockTable:
    target = Path(tempfile.mkdtemp(dir=source.parent))
    restore_module.restore_into(target, NodeId("n1"), source, **options)
    [file] = snapshot_files.list_snapshots(target / "snapshots")
    return snapshots.restore(snapshot_files.read_file(file.path)[1])


@pytest.mark.parametrize("level", [levels.RELEASE_0_4, levels.RELEASE_0_5])
def test_clean_snapshot_before_skip_entry_is_restored(tmp_path: Path, level: int) -> None:
    """Neither the directory nor a backup passes the record of skipped commands on to the new log."""
    path = with_skip(tmp_path / "data", is_tainted=False, level=level)
    backup = shutil.copy(snapshot_files.snapshot_path(path / "snapshots", meta_at(2)), tmp_path)
    for source in (path, Path(backup)):
        table = restored_table(source)
        assert [name for name, _ in table.locks] == [lock_name(0, b"a")]
        assert not table.skipped


def test_restore_raises_feature_level(backup: Path) -> None:
    """Otherwise, a users file would wait for the level, while the backup's passwords are valid."""
    assert restored_table(backup, accept_clock=True).feature_level == levels.NEWEST


def test_tainted_snapshot_is_bypassed_by_replaying_log(tmp_path: Path) -> None:
    path = with_skip(tmp_path / "data", is_tainted=True, level=levels.NEWEST, keeps_log=True)
    assert [name for name, _ in restored_table(path).locks] == [lock_name(0, b"a")]


def test_tainted_snapshot_is_bypassed_by_older_snapshot(tmp_path: Path) -> None:
    path = make(tmp_path / "data")
    table = LockTable()
    table.raise_level(levels.NEWEST)
    with opened(path) as log:
        for index, name in enumerate((lock_name(0, b"a"), SKIPPED), 1):
            payload = encode_batch([Acquire(name, b"me")])
            entry = Entry(1, index, index, EntryKind.BATCH, 5_000, payload)
            log.save(None, [entry])
            list(replay(table, entry, []))
            take_snapshot(log.snapshot_directory, meta_at(index), image(table))
            log.compact(meta_at(index), through=Index(index - 1))
        log.save(None, [skip(Term(1), Index(3), TimestampMs(5_000), SkippedRange(2, 2))])
    assert [name for name, _ in restored_table(path).locks] == [lock_name(0, b"a")]


@pytest.mark.parametrize("name", ["mark", "vote"])
def test_log_without_mark_or_vote_needs_accept_data_loss(tmp_path: Path, name: str) -> None:
    path = make(tmp_path / "data")
    with opened(path) as log:
        payload = encode_batch([Acquire(lock_name(0, b"a"), b"me")])
        log.save(None, [Entry(1, 1, 1, EntryKind.BATCH, 5_000, payload)])
    (path / "log" / name).unlink()
    with pytest.raises(StorageError, match="--accept-data-loss"):
        restored_table(path)
    assert restored_table(path, accept_loss=True).locks.get(lock_name(0, b"a")) is not None


def test_tainted_snapshot_alone_needs_accept_data_loss(tmp_path: Path) -> None:
    path = with_skip(tmp_path / "data", is_tainted=True, level=levels.NEWEST)
    with pytest.raises(StorageError, match=r"log index 2, which .* skipped.*--accept-data-loss"):
        restored_table(path)
    assert restored_table(path, accept_loss=True).locks.get(SKIPPED) is not None


# --- tokens that already follow the clock --------------------------------------------------------


@pytest.fixture
def clock_backup(tmp_path: Path) -> Path:
    """The data of a cluster whose tokens started from the clock 5 s before its last command."""
    path = make(tmp_path / "backup")
    floor = RaiseTokenFloor((NEWEST_MS - 5_000) * 1000)
    run = encode_batch([SetUnixOffset(NEWEST_MS - 5_000), floor])
    with opened(path) as log:
        log.save(None, [Entry(1, 1, 2, EntryKind.BATCH, 5_000, run)])
    return path


def test_restored_tokens_stay_behind_clock(
    clock_backup: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise, a second restore or a reinstall would repeat them."""
    for now_ms in (NEWEST_MS + 10, NEWEST_MS + 20):
        assert restore(clock_backup, monkeypatch, now_ms).last_version == now_ms * 1000


def test_slow_clock_adds_gap_to_restored_tokens(
    clock_backup: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    done = restore(clock_backup, monkeypatch, NEWEST_MS - 4_000)
    assert done.last_version == (NEWEST_MS - 5_000) * 1000 + RESTORE_VERSION_GAP


@pytest.mark.parametrize(
    ("floors", "allows_compact", "is_compact"),
    [
        pytest.param([COMPACT], True, True, id="compact"),
        pytest.param([COMPACT], False, False, id="forced"),
        pytest.param([COMPACT, MICROSECONDS], True, False, id="revived"),
        pytest.param([MICROSECONDS], True, False, id="clock"),
        pytest.param([RaiseTokenFloor(COMPACT.floor)], True, False, id="one, after many grants"),
    ],
)
def test_only_compact_source_gets_compact_tokens(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, floors, allows_compact: bool, is_compact: bool
) -> None:
    source = make(tmp_path / "backup")
    run = encode_batch([SetUnixOffset(NEWEST_MS - 5_000), *floors])
    with opened(source) as log:
        log.save(None, [Entry(1, 1, len(floors) + 1, EntryKind.BATCH, 5_000, run)])
    done = restore(source, monkeypatch, NEWEST_MS, allows_compact=allows_compact)
    assert done.last_version == (123_840_000_000 if is_compact else NEWEST_MS * 1000)
    restored = tmp_path / f"restored-{NEWEST_MS}"
    assert CLUSTER.read(restored).cluster_id.endswith("-compact" if is_compact else "-clock")
    again = restore(restored, monkeypatch, NEWEST_MS + 1)
    assert again.last_version == done.last_version + (100 if is_compact else 1000)


def test_compact_restore_before_2027_adds_gap(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restore_module, "unix_ms", lambda: 1_790_000_000_000)
    first = restore_module.restore_into(tmp_path / "first", NodeId("n1"), None)
    second = restore_module.restore_into(tmp_path / "second", NodeId("n1"), tmp_path / "first")
    assert (first.last_version, second.last_version) == (
        RESTORE_VERSION_GAP,
        2 * RESTORE_VERSION_GAP,
    )
