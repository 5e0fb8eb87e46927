"""The log during a sync in its thread: changes, reads, crashes, failures, closing and deletion."""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

import pytest

from resplock.errors import StorageError
from resplock.raft.entries import HardState
from resplock.server.disk import log as log_module
from resplock.server.disk.log import TAIL_BYTES_MAX, Log
from resplock.server.disk.rocks import Rocks
from resplock.server.disk.vote_and_mark import MarkFile, VoteFile
from tests.unit.server.disk.tools import (
    Crashes,
    all_entries,
    crashed,
    index,
    make,
    meta_at,
    opened,
    pending_sync,
    run,
    singles,
    state_of,
    take_snapshot,
    wal,
)

VOTED = HardState(1, "n1")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return make(tmp_path / "data")


@pytest.fixture
def log(path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Log]:
    """A log whose entries 1 to 5 are only on disk, and whose entries 6 to 9 await a sync."""
    monkeypatch.setattr(log_module, "WATERMARK_SYNC_INTERVAL_MS", 3_600_000)
    with opened(path) as log:
        log.save(VOTED, singles(1, 5))
    with opened(path) as log:
        log.save(None, singles(6, 9), sync=False)
        yield log


def stored(path: Path) -> tuple[HardState, list]:
    """Return the hard state and entries that a new process would find after a kill."""
    with opened(crashed(path, path.with_name("killed"))) as log:
        return state_of(log)[:2]


def append_and_replace(log: Log) -> None:
    log.save(None, singles(10, 14), sync=False)
    log.save(None, singles(12, 12, 2), sync=False)


def replace_twice(log: Log) -> None:
    log.save(None, singles(8, 12, 2), sync=False)
    log.save(None, singles(4, 10, 3), sync=False)
    log.save(None, singles(7, 7, 4), sync=False)


def install(at: int, log: Log) -> None:
    take_snapshot(log.snapshot_directory, meta_at(at, 2))
    log.install(meta_at(at, 2))
    log.save(None, singles(at + 1, at + 2, 2), sync=False)


def compact(at: int, log: Log) -> None:
    log.save(None, singles(10, 12), sync=False)
    take_snapshot(log.snapshot_directory, meta_at(at))
    log.compact(meta_at(at))


def replace(first: int, log: Log) -> None:
    log.save(None, singles(first, first, 2), sync=False)


CHANGES = {
    "append": (lambda log: log.save(None, singles(10, 12), sync=False), singles(1, 12)),
    "hard state only": (lambda log: None, singles(1, 9)),
    "replace durable entries": (lambda log: replace(3, log), singles(1, 2) + singles(3, 3, 2)),
    "replace syncing entries": (lambda log: replace(8, log), singles(1, 7) + singles(8, 8, 2)),
    "replace unwritten entries": (append_and_replace, singles(1, 11) + singles(12, 12, 2)),
    "replace repeatedly": (replace_twice, singles(1, 3) + singles(4, 6, 3) + singles(7, 7, 4)),
    "install within the log": (lambda log: install(7, log), singles(8, 9, 2)),
    "install ahead of the log": (lambda log: install(50, log), singles(51, 52, 2)),
    "compact syncing entries": (lambda log: compact(7, log), singles(8, 12)),
    "compact unwritten entries": (lambda log: compact(11, log), singles(12, 12)),
}
each_change = pytest.mark.parametrize(("change", "entries"), CHANGES.values(), ids=CHANGES)


@each_change
def test_change_during_sync_is_visible_immediately_and_stored_by_next_sync(
    log: Log, path: Path, change: Callable[[Log], None], entries: list
) -> None:
    def check_reads() -> None:
        assert state_of(log)[:2] == (HardState(4, "n2"), entries)
        assert [log.entry_at(index(entry.last)) for entry in entries] == entries
        assert log.entry_at(index(entries[-1].last + 1)) is None

    with pending_sync(log):
        log.save(HardState(4, "n2"), [], sync=False)
        change(log)
        check_reads()
    log.finish_sync()
    check_reads()
    assert not log.is_synced
    assert stored(path)[0] == VOTED
    log.sync()
    check_reads()
    assert log.is_synced
    assert stored(path) == (HardState(4, "n2"), entries)


@pytest.mark.standard
@each_change
def test_crash_at_any_step_of_two_syncs_keeps_completed_ones(
    log: Log,
    path: Path,
    monkeypatch: pytest.MonkeyPatch,
    change: Callable[[Log], None],
    entries: list,
) -> None:
    states = [(VOTED, singles(1, 5)), (VOTED, singles(1, 9)), (HardState(4, "n2"), entries)]
    with monkeypatch.context() as patch:
        crashes = Crashes(path, patch)
        with pending_sync(log):
            log.save(HardState(4, "n2"), [], sync=False)
            change(log)
        log.finish_sync()
        log.sync_mark()
        crashes.take("first sync")
        starts = len(crashes.killed) - 1, len(crashes.cut) - 1
        with pending_sync(log):
            pass
        log.finish_sync()
        crashes.take("second sync")
    for found, start in zip((crashes.killed, crashes.cut), starts, strict=True):
        for position, (label, copy) in enumerate(found):
            completed = (position >= start) + (label == "second sync")
            with opened(copy) as again:
                hard_state, kept, meta = state_of(again)
            # The vote file is written first, and a snapshot replaces a log that conflicts with it.
            allowed = [
                [entry for entry in each if entry.last > meta.index and entry.term >= meta.term]
                for _, each in states[completed:]
            ]
            assert hard_state in [each for each, _ in states[completed:]], label
            assert [entry for entry in kept if entry.last > meta.index] in allowed, label


def test_unsynced_entries_beyond_tail_limit_stay_readable(log: Log, path: Path) -> None:
    large = [run(at, payload=bytes([at]) * (TAIL_BYTES_MAX // 4)) for at in range(10, 16)]
    with pending_sync(log):
        log.save(None, large, sync=False)
        assert all_entries(log) == singles(1, 9) + large
    for finish in (log.finish_sync, log.sync):
        finish()
        assert all_entries(log) == singles(1, 9) + large
        assert log.entry_at(index(10)) == large[0]


@pytest.mark.parametrize(
    ("owner", "step"), [(MarkFile, "write_durably"), (VoteFile, "write"), (Rocks, "write")]
)
def test_failure_at_any_step_stops_log_and_keeps_durable_entries(
    log: Log, path: Path, owner: type, step: str
) -> None:
    log.save(HardState(2, ""), singles(4, 4, 2), sync=False)
    with mock.patch.object(owner, step, side_effect=StorageError("I/O error")), pending_sync(log):
        log.save(None, singles(5, 5, 2), sync=False)
    for call in (log.finish_sync, log.finish_sync, log.sync, lambda: log.save(None, [run(6)])):
        with pytest.raises(StorageError, match="I/O error"):
            call()
    log.close()
    assert stored(path)[1] == singles(1, 5)


def test_blocking_sync_waits_for_pending_one(log: Log, path: Path) -> None:
    with pending_sync(log) as may_run:
        log.save(None, singles(10, 12), sync=False)
        may_run.set()
        log.sync()
        assert stored(path) == (VOTED, singles(1, 12))
    log.finish_sync()
    assert log.is_synced


def test_close_completes_pending_sync_and_later_changes(log: Log, path: Path) -> None:
    with pending_sync(log) as may_run:
        log.save(HardState(2, ""), singles(8, 8, 2), sync=False)
        may_run.set()
        log.close()
    assert stored(path) == (HardState(2, ""), singles(1, 7) + singles(8, 8, 2))


def test_close_reports_failure_of_pending_sync(log: Log, path: Path) -> None:
    with pending_sync(log, StorageError("I/O error")):
        log.save(None, singles(10, 12), sync=False)
    with pytest.raises(StorageError, match="I/O error"):
        log.close()
    assert stored(path) == (VOTED, singles(1, 5))


@pytest.mark.parametrize("error", [None, StorageError("no such file")], ids=["succeeds", "fails"])
@pytest.mark.parametrize("notices_first", [False, True])
def test_log_continues_in_memory_if_directory_is_deleted_during_sync(
    log: Log, path: Path, error: StorageError | None, notices_first: bool
) -> None:
    with pending_sync(log, error) as may_run:
        shutil.rmtree(path)
        log.save(None, singles(10, 12), sync=False)
        if notices_first:
            may_run.set()
            assert log.abandon_lost_files()
    log.finish_sync()
    assert log.abandon_lost_files()
    log.save(None, singles(13, 13))
    assert all_entries(log) == singles(1, 13)
    assert not path.exists()


def test_wal_deleted_during_sync_is_replaced_with_its_entries(log: Log, path: Path) -> None:
    log.sync()
    log.save(None, singles(10, 12), sync=False)
    with pending_sync(log) as may_run:
        wal(path).unlink()
        may_run.set()
        log.replace_deleted_wal()
    log.finish_sync()
    assert log.missing is None
    assert stored(path) == (VOTED, singles(1, 12))


def test_wal_that_running_sync_renames_is_not_replaced(log: Log) -> None:
    def list_during_rename() -> list[Path]:
        return [] if log.is_synced else [log.rocks.path / "000001.log"]

    with (
        pending_sync(log) as may_run,
        mock.patch.object(log.rocks, "deleted_wal_files", list_during_rename),
    ):
        may_run.set()
        log.replace_deleted_wal()
    assert not (log.rocks.path / "000001.log").exists()
