"""The log: saving, replacing, compacting and reading entries, and write failures."""

import errno
import os
import shutil
import threading
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from structlog.testing import capture_logs

from resplock.errors import StorageError
from resplock.raft.entries import Entry, EntryKind, HardState, SnapshotMeta
from resplock.raft.log import entry_bytes
from resplock.raft.storage import LogReader
from resplock.server.disk import log as log_module
from resplock.server.disk import rocks
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.files import DISK_FULL
from resplock.server.disk.log import Log
from resplock.server.disk.small_files import DAMAGE
from tests.framework.platforms import DATA_SYNC
from tests.unit.server.disk.tools import (
    EVERYTHING,
    NODE,
    all_entries,
    crashed,
    index,
    make,
    meta_at,
    opened,
    reclaim_space,
    run,
    singles,
    state_of,
    take_snapshot,
)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return make(tmp_path / "data")


def reopened(path: Path, tmp_path: Path) -> Log:
    """The log as a new process would find it after a kill."""
    return Log.open(crashed(path, tmp_path / "crashed"))


def test_new_log_is_empty(path: Path) -> None:
    with opened(path) as log:
        reader: LogReader = log
        assert reader.hard_state == HardState()
        assert reader.snapshot == SnapshotMeta()
        assert (reader.first_index, reader.last_index) == (1, 0)
        assert reader.entry_at(index(1)) is None
        assert reader.term_at(index(0)) == 0
        assert reader.term_at(index(1)) is None
        assert reader.entries(index(1), 100) == []


def test_entries_and_hard_state_survive_kill(path: Path, tmp_path: Path) -> None:
    saved = [run(1, 3), run(4), Entry(2, 5, 5, EntryKind.NOOP, 9), run(6, 9, 2, b"x" * 100_000)]
    with opened(path) as log:
        log.save(HardState(1, "n1"), saved[:2])
        log.save(HardState(2, "n2"), saved[2:])
        again = reopened(path, tmp_path)
        for each in (log, again):
            assert all_entries(each) == saved
            assert each.hard_state == HardState(2, "n2")
            assert (each.first_index, each.last_index) == (1, 9)
        again.close()


def test_entries_and_hard_state_survive_close(path: Path) -> None:
    with opened(path) as log:
        log.save(HardState(1, "n1"), singles(1, 5))
    with opened(path) as log:
        assert all_entries(log) == singles(1, 5)
        assert log.hard_state == HardState(1, "n1")


@pytest.mark.parametrize("in_memory", [True, False])
def test_every_index_within_batch_finds_its_entry(path: Path, in_memory: bool) -> None:
    saved = [run(1, 3), run(4, 4, 2), run(5, 300, 3), run(301, 301, 3)]
    log = Log.open(path)
    log.save(None, saved)
    if not in_memory:
        log.close()
        log = Log.open(path)
    for at in range(302):
        covering = [entry for entry in saved if entry.first <= at <= entry.last]
        assert log.entry_at(index(at)) == (covering[0] if covering else None)
        assert log.term_at(index(at)) == (covering[0].term if covering else 0)
    assert log.term_at(index(302)) is None
    log.close()


@pytest.mark.parametrize("in_memory", [True, False])
def test_entries_honors_byte_limit_but_returns_at_least_one(path: Path, in_memory: bool) -> None:
    saved = [run(at, at, 1, b"x" * 68) for at in range(1, 11)]
    assert entry_bytes(saved[0]) == 100
    log = Log.open(path)
    log.save(None, saved)
    if not in_memory:
        log.close()
        log = Log.open(path)
    assert log.entries(index(1), 300) == saved[:3]
    assert log.entries(index(4), 299) == saved[3:5]
    assert log.entries(index(4), 0) == saved[3:4]
    assert log.entries(index(10), EVERYTHING) == saved[9:]
    assert log.entries(index(11), EVERYTHING) == []
    log.close()


def test_reads_span_disk_and_in_memory_tail(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "TAIL_BYTES_MAX", 1000)
    saved = singles(1, 200)
    with opened(path) as log:
        for entry in saved:
            log.save(None, [entry])
        assert all_entries(log) == saved
        assert log.entries(index(150), EVERYTHING) == saved[149:]
        assert [log.entry_at(index(at)) for at in range(1, 201)] == saved
        log.save(None, [run(201, 201, 1, b"x" * 5000)])
        assert log.entries(index(1), EVERYTHING)[-1] == log.entry_at(index(201))


def test_conflicting_suffix_is_replaced(path: Path, tmp_path: Path) -> None:
    with opened(path) as log:
        log.save(None, singles(1, 10))
        log.save(HardState(2, ""), [run(7, 7, 2), run(8, 9, 2)])
        expected = [*singles(1, 6), run(7, 7, 2), run(8, 9, 2)]
        again = reopened(path, tmp_path)
        for each in (log, again):
            assert all_entries(each) == expected
            assert each.last_index == 9
            assert each.entry_at(index(10)) is None
            assert [each.term_at(index(at)) for at in (6, 7, 9)] == [1, 2, 2]
        again.save(None, singles(10, 12, 3))
        assert all_entries(again) == [*expected, *singles(10, 12, 3)]
        again.close()


def test_conflict_at_first_index_replaces_whole_log(path: Path, tmp_path: Path) -> None:
    with opened(path) as log:
        log.save(None, singles(1, 5))
        log.save(None, singles(1, 2, 2))
        again = reopened(path, tmp_path)
        assert all_entries(log) == all_entries(again) == singles(1, 2, 2)
        again.close()


def test_suffix_may_be_replaced_by_entries_of_a_smaller_term(path: Path, tmp_path: Path) -> None:
    # A deposed leader's term 3 entry is replaced by term 2 entries from the leader of term 4.
    with opened(path) as log:
        log.save(None, [*singles(1, 4), run(5, 5, 3)])
        log.save(None, singles(5, 6, 2))
        again = reopened(path, tmp_path)
        assert all_entries(again) == [*singles(1, 4), *singles(5, 6, 2)]
        again.close()


def test_unchanged_save_writes_nothing(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with opened(path) as log:
        log.save(HardState(3, "n2"), [])
        for name in ("write", "put"):
            monkeypatch.setattr(rocks.Rocks, name, lambda *_: pytest.fail("written"))
        log.save(None, [])
        log.save(HardState(3, "n2"), [])


def test_saving_entries_with_gap_fails_assertion(path: Path) -> None:
    with opened(path) as log:
        log.save(None, singles(1, 3))
        with pytest.raises(AssertionError, match="not contiguous"):
            log.save(None, [run(5)])
        with pytest.raises(AssertionError, match="not contiguous"):
            log.save(None, [run(4), run(6)])


def test_saving_into_middle_of_entry_fails_assertion(path: Path) -> None:
    with opened(path) as log:
        log.save(None, [run(1, 3), run(4)])
        with pytest.raises(AssertionError, match="would be split"):
            log.save(None, [run(3, 3, 2)])


class TestCompaction:
    def test_compaction_drops_entries_covered_by_snapshot(self, path: Path, tmp_path: Path) -> None:
        with opened(path) as log:
            log.save(None, singles(1, 10))
            take_snapshot(log.snapshot_directory, meta_at(6))
            log.compact(meta_at(6))
            log.save(None, singles(11, 11))  # the compaction itself is not synced
            again = reopened(path, tmp_path)
            for each in (log, again):
                assert each.snapshot == meta_at(6)
                assert (each.first_index, each.last_index) == (7, 11)
                assert all_entries(each) == singles(7, 11)
                assert [each.term_at(index(at)) for at in (5, 6, 7)] == [None, 1, 1]
                assert each.entry_at(index(6)) is None
            again.close()

    def test_compaction_keeps_entries_after_through_index(self, path: Path) -> None:
        with opened(path) as log:
            log.save(None, singles(1, 10))
            take_snapshot(log.snapshot_directory, meta_at(6))
            log.compact(meta_at(6), through=index(2))
            assert log.snapshot == meta_at(6)
            assert all_entries(log) == singles(3, 10)
            assert log.term_at(index(3)) == 1
        with opened(path) as log:
            assert all_entries(log) == singles(3, 10)
            assert log.snapshot == meta_at(6)

    def test_compaction_never_splits_entry(self, path: Path) -> None:
        with opened(path) as log:
            log.save(None, [run(1, 5), run(6, 10), run(11)])
            take_snapshot(log.snapshot_directory, meta_at(10))
            log.compact(meta_at(10), through=index(7))
            assert log.first_index == 6
            assert all_entries(log) == [run(6, 10), run(11)]

    @pytest.mark.parametrize("close_first", [True, False])
    def test_fully_compacted_log_accepts_new_entries(
        self, path: Path, tmp_path: Path, close_first: bool
    ) -> None:
        log = Log.open(path)
        log.save(HardState(2, "n1"), singles(1, 10))
        take_snapshot(log.snapshot_directory, meta_at(10))
        log.compact(meta_at(10))
        assert (log.first_index, log.last_index) == (11, 10)
        assert log.term_at(index(10)) == 1
        if close_first:
            log.close()
            log = Log.open(path)
            assert (log.first_index, log.last_index) == (11, 10)
            assert log.term_at(index(10)) == 1
        log.save(None, singles(11, 12, 2))
        again = reopened(path, tmp_path)
        assert state_of(again) == (HardState(2, "n1"), singles(11, 12, 2), meta_at(10))
        again.close()
        log.close()

    def test_second_compaction_uses_newer_snapshot(self, path: Path) -> None:
        with opened(path) as log:
            log.save(None, singles(1, 10))
            for at, through in ((4, 0), (8, 4)):
                take_snapshot(log.snapshot_directory, meta_at(at))
                log.compact(meta_at(at), through=index(through))
        with opened(path) as log:
            assert log.snapshot == meta_at(8)
            assert all_entries(log) == singles(5, 10)

    def test_crash_before_compaction_is_harmless(self, path: Path, tmp_path: Path) -> None:
        with opened(path) as log:
            log.save(None, singles(1, 10))
            take_snapshot(log.snapshot_directory, meta_at(6))
            again = reopened(path, tmp_path)
            assert all_entries(again) == singles(1, 10)
            assert again.snapshot == meta_at(6)
            again.close()

    def test_compaction_with_mismatched_snapshot_fails_assertion(self, path: Path) -> None:
        with opened(path) as log:
            log.save(None, singles(1, 10))
            with pytest.raises(AssertionError, match="does not match this log"):
                log.compact(meta_at(6, term=2))
            with pytest.raises(AssertionError, match="does not match this log"):
                log.compact(meta_at(11))


class TestInstallation:
    @pytest.mark.parametrize("before", [[], singles(1, 10), singles(1, 200)])
    def test_install_replaces_log(self, path: Path, tmp_path: Path, before: list[Entry]) -> None:
        with opened(path) as log:
            log.save(HardState(5, "n2"), before)
            take_snapshot(log.snapshot_directory, meta_at(100, term=5))
            log.install(meta_at(100, term=5))
            again = reopened(path, tmp_path)
            for each in (log, again):
                assert state_of(each) == (HardState(5, "n2"), [], meta_at(100, term=5))
                assert (each.first_index, each.last_index) == (101, 100)
                assert each.term_at(index(100)) == 5
                assert each.entry_at(index(10)) is None
            again.save(None, singles(101, 103, 5))
            assert all_entries(again) == singles(101, 103, 5)
            again.close()

    @pytest.mark.parametrize("before", [singles(1, 10), singles(1, 200)])
    def test_interrupted_install_is_finished_at_next_start(
        self, path: Path, tmp_path: Path, before: list[Entry]
    ) -> None:
        """The snapshot's file is there; the log still ends before it, or conflicts with it."""
        with opened(path) as log:
            log.save(None, before)
            take_snapshot(log.snapshot_directory, meta_at(100, term=5))
            again = reopened(path, tmp_path)
            assert all_entries(again) == []
            assert again.snapshot == meta_at(100, term=5)
            assert again.last_index == 100
            again.save(None, singles(101, 102, 5))
            again.close()
            with opened(tmp_path / "crashed") as once_more:
                assert all_entries(once_more) == singles(101, 102, 5)

    def test_snapshot_ending_within_entry_discards_log(self, path: Path, tmp_path: Path) -> None:
        with opened(path) as log:
            log.save(None, [run(1, 50), run(51, 150)])
            take_snapshot(log.snapshot_directory, meta_at(100, term=1))
            again = reopened(path, tmp_path)
            assert (all_entries(again), again.last_index) == ([], 100)
            again.close()


class TestFailures:
    def fail(self, patch: pytest.MonkeyPatch, text: str) -> None:
        class Broken:
            def __init__(self, database: Any) -> None:
                self.close = database.close

            def _fail(self, *_: Any) -> None:
                raise Exception(text)  # what rocksdict raises

            put = write = flush_wal = _fail

        real = rocks.Rocks.__init__

        def broken(self: rocks.Rocks, path: Path, **options: Any) -> None:
            real(self, path, **options)
            self.breakdown = lambda: setattr(self, "database", Broken(self.database))  # type: ignore[attr-defined]

        patch.setattr(rocks.Rocks, "__init__", broken)

    @pytest.mark.parametrize("entries", [singles(1, 1), singles(1, 2)])
    @pytest.mark.parametrize("said", [os.strerror(errno.ENOSPC), os.strerror(errno.EDQUOT)])
    def test_full_disk_is_reported_and_fails_later_saves(
        self, path: Path, monkeypatch: pytest.MonkeyPatch, entries: list[Entry], said: str
    ) -> None:
        self.fail(monkeypatch, f"IO error: {said}: While appending to file: x.log")
        with opened(path) as log:
            log.rocks.breakdown()  # type: ignore[attr-defined]
            with pytest.raises(StorageError, match=said) as first:
                log.save(None, entries)
            assert DISK_FULL in str(first.value)
            assert str(path / "log") in str(first.value)
            with pytest.raises(StorageError) as second:
                log.save(HardState(1, "n1"), [])
            assert second.value is first.value
        with opened(path) as log:
            assert log.last_index == 0

    def test_failed_sync_is_reported(self, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.fail(monkeypatch, "IO error: Input/output error: While fdatasync: x.log")
        with opened(path) as log:
            log.rocks.breakdown()  # type: ignore[attr-defined]
            with pytest.raises(StorageError, match="The state of the data on disk is now unknown"):
                log.save(None, singles(1, 1))

    @pytest.mark.parametrize("entries", [singles(11, 11), singles(11, 12), singles(6, 7, 2)])
    def test_log_continues_in_memory_if_files_are_deleted(
        self, path: Path, monkeypatch: pytest.MonkeyPatch, entries: list[Entry]
    ) -> None:
        """Memory may hold the last copy of the data, so the process must not exit."""
        self.fail(monkeypatch, "IO error: No such file or directory: While open a file: x.log")
        with opened(path) as log:
            log.save(HardState(1, "n1"), singles(1, 10))
            shutil.rmtree(path)
            log.rocks.breakdown()  # type: ignore[attr-defined]
            log.save(HardState(2, "n1"), entries)
            log.save(None, [run(log.last_index + 1, term=2)], sync=False)
            log.sync()
            assert log.missing == path / "log/mark"
            assert log.last_index == entries[-1].last + 1
            assert log.entries(index(1), EVERYTHING)[-2] == entries[-1]
            assert log.hard_state == HardState(2, "n1")
            elsewhere = log.snapshot_directory
            take_snapshot(elsewhere, meta_at(5))
        assert not elsewhere.exists()
        assert not path.exists()

    def test_moved_directory_still_opens_after_writes_in_memory(self, path: Path) -> None:
        """Those writes were never acknowledged, so the log has lost nothing."""
        moved = path.with_name("moved")
        with opened(path) as log:
            log.save(None, singles(1, 5))
            path.rename(moved)
            assert log.abandon_lost_files()
            log.save(None, singles(6, 9))
        with opened(moved) as log:
            assert all_entries(log) == singles(1, 5)

    def test_write_that_misses_a_spare_wal_file_is_not_corruption(self, path: Path) -> None:
        with opened(path, write_buffer_bytes=2 << 20) as log:
            log.prepare_files()
            min((path / "log/rocksdb").glob("*.log")).unlink()
            with pytest.raises(StorageError, match="A file was deleted") as caught:  # noqa: PT012
                for first in range(1, 10):
                    log.save(None, [run(first, payload=bytes(1 << 19))])
                    saved = first
        assert "corrupt" not in str(caught.value) + (DAMAGE.read(path) or "")
        with opened(path) as log:
            assert log.last_index == saved > 0

    @pytest.mark.parametrize("entries", [[], singles(1, 5)], ids=["empty memtable", "entries"])
    @pytest.mark.parametrize("deleted", [slice(1), slice(1, 2), slice(2)], ids=str)
    def test_deleted_wal_files_are_replaced(
        self, path: Path, deleted: slice, entries: list[Entry]
    ) -> None:
        with opened(path, write_buffer_bytes=2 << 20) as log:
            log.prepare_files()
            log.rocks.stop_compactions()  # they would delete files while `crashed` copies them
            log.save(None, entries)
            for file in sorted((path / "log/rocksdb").glob("*.log"))[deleted]:
                file.unlink()
            log.replace_deleted_wal()
            log.save(None, [run(log.last_index + 1)])
            with opened(crashed(path, path.with_name("crashed"))) as restarted:
                assert state_of(restarted) == state_of(log)
            for _ in range(12):  # until RocksDB has recycled both files
                log.save(None, [run(log.last_index + 1, payload=bytes(1 << 19))])
            assert not log.abandon_lost_files()

    def test_wal_files_are_replaced_before_closing(self, path: Path) -> None:
        with opened(path, write_buffer_bytes=2 << 20) as log:
            log.prepare_files()
            log.save(None, singles(1, 5))
            for file in (path / "log/rocksdb").glob("*.log"):
                file.unlink()
        with opened(path) as log:
            assert all_entries(log) == singles(1, 5)

    @pytest.mark.standard
    def test_flushes_and_compactions_are_not_taken_for_deletions(self, path: Path) -> None:
        with opened(path, write_buffer_bytes=1 << 20) as log, capture_logs() as logs:
            for first in range(1, 100):
                log.save(None, [run(first, payload=bytes(1 << 17))])
                log.replace_deleted_wal()
                assert not log.abandon_lost_files()
        assert logs == []

    def test_replaced_mark_is_detected_by_content_not_inode(self, path: Path) -> None:
        """Some file systems change the inode numbers of open files."""
        with opened(path) as log:
            log.save(None, singles(1, 5))
            log.sync_mark()
            assert not log.abandon_lost_files()
            file, kept = path / "log/mark", path / "kept"
            file.rename(kept)
            shutil.copy(kept, file)
            assert not log.abandon_lost_files(), "the same with another number"
            log.save(None, singles(6, 6))
            log.sync_mark()
            assert log.abandon_lost_files(), "it has not changed with this log"

    def test_failed_vote_sync_is_not_retried_and_stores_no_entries(
        self, path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        def fail(_: int) -> None:
            raise OSError(5, "Input/output error")

        with opened(path) as log:
            with monkeypatch.context() as patch:
                patch.setattr(DATA_SYNC, fail)
                with pytest.raises(StorageError, match="vote file: Input/output error"):
                    log.save(HardState(1, "n1"), singles(1, 1))
            with pytest.raises(StorageError, match="vote file"):
                log.sync()
        with opened(path) as log:
            assert log.last_index == 0

    def test_failed_mark_sync_is_fatal(self, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        failed = threading.Event()
        seen: list[StorageError] = []

        def fatal(error: StorageError) -> None:
            seen.append(error)
            failed.set()

        def fail(_: int) -> None:
            raise OSError(5, "Input/output error")

        monkeypatch.setattr(log_module, "WATERMARK_SYNC_INTERVAL_MS", 1)
        with opened(path, fatal=fatal) as log:
            with monkeypatch.context() as patch:
                patch.setattr(DATA_SYNC, fail)
                log.save(None, singles(1, 1))
                assert failed.wait(30)
            assert str(path / "log/mark") in str(seen[0])
            with pytest.raises(StorageError):
                log.save(None, singles(2, 2))

    def test_exit_process_logs_and_exits_with_1(self, monkeypatch: pytest.MonkeyPatch) -> None:
        ended: list[int] = []
        monkeypatch.setattr("os._exit", ended.append)
        with capture_logs() as logs:
            log_module.exit_process(StorageError("the reason"))
        assert ended == [1]
        assert (logs[0]["log_level"], logs[0]["reason"]) == ("critical", "the reason")


def test_mark_file_is_synced_in_background(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced = threading.Event()
    monkeypatch.setattr(log_module, "WATERMARK_SYNC_INTERVAL_MS", 1)
    with opened(path) as log:
        monkeypatch.setattr(DATA_SYNC, lambda fd: synced.set())
        log.save(None, singles(1, 1))
        assert synced.wait(30)


def test_close_stops_sync_thread_and_is_idempotent(path: Path) -> None:
    log = Log.open(path)
    log.save(None, singles(1, 1))
    log.close()
    log.close()
    assert not [thread for thread in threading.enumerate() if thread.name == "resplock-mark"]
    with pytest.raises(AssertionError, match="closed"):
        log.save(None, singles(2, 2))


def test_unsynced_entries_are_readable_after_synced_ones(path: Path) -> None:
    """Even if the oldest entries are no longer in memory."""
    entries = [run(number, payload=b"x" * 500_000) for number in range(1, 40)]
    with opened(path) as log:
        log.save(None, entries[:30])
        for entry in entries[30:]:
            log.save(None, [entry], sync=False)
        assert not log.is_synced
        assert all_entries(log) == entries
        assert log.entries(index(29), 1_200_000) == entries[28:30]
        assert [log.entry_at(index(entry.first)) for entry in entries] == entries


def test_failed_open_releases_log(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(
            log_module, "verify_log", lambda *_: (_ for _ in ()).throw(StorageError("no"))
        )
        with pytest.raises(StorageError, match="no"):
            Log.open(path)
    with opened(path) as log:
        assert log.last_index == 0


def test_log_can_be_reopened_through_data_directory(tmp_path: Path) -> None:
    directory = DataDirectory.open(tmp_path / "data", NODE)
    with opened(directory.path) as log:
        log.save(None, singles(1, 2))
    directory.close()
    directory = DataDirectory.open(tmp_path / "data", NODE)
    with opened(directory.path) as log:
        assert all_entries(log) == singles(1, 2)
    directory.close()


def test_reclaim_space_frees_compacted_entries(path: Path) -> None:
    with opened(path) as log:
        for entry in singles(1, 100):
            log.save(None, [entry._replace(payload=bytes(30_000))])
    with opened(path) as log:
        assert log.rocks.sst_bytes() > 3_000_000
        take_snapshot(log.snapshot_directory, meta_at(90))
        log.compact(meta_at(90))
        reclaim_space(log)
        assert log.rocks.sst_bytes() < 400_000
    with opened(path) as log:
        assert [entry.first for entry in all_entries(log)] == list(range(91, 101))


def test_unfinished_snapshot_is_deleted_before_rocksdb_opens(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unfinished = path / "snapshots" / "x.snapshot.0.tmp"
    unfinished.write_bytes(b"fills the disk")
    monkeypatch.setattr(rocks, "Rdict", mock.Mock(side_effect=Exception("No space left on device")))
    with pytest.raises(StorageError, match="The disk is full"):
        Log.open(path)
    assert not unfinished.exists()
