"""Corruption at rest: either every acknowledged entry is recovered, or startup fails."""

import collections
import errno
import os
import shutil
import zlib
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from resplock.errors import (
    CorruptLog,
    CorruptSnapshot,
    LostEntries,
    StorageError,
    UnsupportedFormat,
)
from resplock.raft.entries import Entry, HardState, SnapshotMeta
from resplock.server.disk import records, rocks, snapshot_files
from resplock.server.disk.datadir import create_log
from resplock.server.disk.log import Log
from resplock.server.disk.rocks import Rocks, WriteBatch, log_options, new_batch
from resplock.server.disk.vote_and_mark import (
    LogEndMark,
    MarkFile,
    VoteFile,
    decode_mark,
    decode_vote,
    encode_mark,
    encode_vote,
)
from tests.framework.write_ahead_log import end, flip_bit
from tests.unit.server.disk.tools import (
    all_entries,
    crashed,
    flip,
    index,
    make,
    meta_at,
    opened,
    run,
    singles,
    take_snapshot,
    wal,
)

pytestmark = pytest.mark.standard


SAVED = [*singles(1, 20), *singles(21, 40, 2)]
VOTED = HardState(2, "n1")


def stored(entry: Entry, previous_term: int) -> tuple[bytes, bytes]:
    """An entry as the log has it."""
    return records.encode_entry(entry, previous_term, records.Scrambler(b"somesalt"))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A node that was killed: 40 entries in its write-ahead log, and a vote."""
    live = make(tmp_path / "live")
    with opened(live) as log:
        log.save(HardState(1, "n2"), SAVED[:1])
        for entry in SAVED[1:20]:
            log.save(None, [entry])
        log.save(VOTED, SAVED[20:30])
        log.save(None, SAVED[30:39])
        log.save(None, SAVED[39:])
        return crashed(live, tmp_path / "data")


def recovered(path: Path, **options: bool) -> tuple[HardState, list[Entry]]:
    """Open the log, and return its hard state and entries."""
    with opened(path, **options) as log:
        return log.hard_state, all_entries(log)


def open_error(path: Path, *kinds: type[StorageError]) -> str:
    """Return the error from opening the log, checking that it repeats and advises the operator."""
    texts = []
    for _ in range(2):
        with pytest.raises(kinds) as caught:
            Log.open(path)
        assert type(caught.value) in kinds
        texts.append(str(caught.value))
    assert str(path) in texts[0]
    assert "`resplock restore` creates a new directory" in texts[0]
    assert texts[0] == texts[1]
    return texts[0]


def test_intact_log_is_fully_recovered(path: Path) -> None:
    assert recovered(path) == (VOTED, SAVED)


@pytest.fixture
def reused_wal(tmp_path: Path) -> Path:
    """A node after a power cut, with 40 entries in a reused write-ahead log file.

    Its mark was not synced since, so it is older than those entries.
    """
    live = make(tmp_path / "live")
    with opened(live) as log:
        log.prepare_files()
        mark = (live / "log/mark").read_bytes()
        log.save(VOTED, SAVED[:1])
        for entry in SAVED[1:]:
            log.save(None, [entry])
        path = crashed(live, tmp_path / "data")
    (path / "log/mark").write_bytes(mark)
    return path


class TestReusedWriteAheadLog:
    def test_reused_wal_fixture_is_recoverable(self, reused_wal: Path) -> None:
        assert 2000 < end(wal(reused_wal)) < 4000
        assert wal(reused_wal).stat().st_size > 1 << 20
        assert recovered(reused_wal) == (VOTED, SAVED)

    @pytest.mark.slow
    def test_bit_flip_loses_at_most_last_entry(self, reused_wal: Path, tmp_path: Path) -> None:
        outcomes = self.outcomes_of_flips(reused_wal, tmp_path)
        assert set(outcomes) <= {"whole", "refused", "the last one torn"}
        assert outcomes["refused"] > 25
        assert outcomes["the last one torn"] > 0

    def test_bit_flips_lose_entries_without_sequence_check(
        self, reused_wal: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("resplock.server.disk.wal.newest_sequence", lambda _: 0)
        outcomes = self.outcomes_of_flips(reused_wal, tmp_path)
        assert outcomes["lost"] > 25

    def outcomes_of_flips(self, path: Path, tmp_path: Path) -> collections.Counter[str]:
        outcomes: collections.Counter[str] = collections.Counter()
        size = end(wal(path))
        for number, offset in enumerate({*range(0, size, 79), *range(size - 40, size, 3)}):
            copy = crashed(path, tmp_path / "copy")
            flip(wal(copy), offset, number % 8)
            try:
                entries = recovered(copy)[1]
            except CorruptLog:
                outcomes["refused"] += 1
            else:
                kinds = {40: "whole", 39: "the last one torn"}
                outcomes[kinds.get(len(entries), "lost")] += 1
        return outcomes

    def test_torn_last_batch_is_dropped(self, reused_wal: Path, tmp_path: Path) -> None:
        """The bytes that the last batch should have overwritten are partly still there."""
        size = end(wal(reused_wal))
        for torn in range(1, 40, 3):
            copy = crashed(reused_wal, tmp_path / "copy")
            data = bytearray(wal(copy).read_bytes())
            data[size - torn : size] = bytes(byte ^ 0xFF for byte in data[size - torn : size])
            wal(copy).write_bytes(data)
            assert recovered(copy) == (VOTED, SAVED[:39])

    def test_corruption_in_middle_needs_accept_loss(self, reused_wal: Path) -> None:
        flip_bit(wal(reused_wal))
        text = open_error(reused_wal, CorruptLog)
        assert "its write-ahead log is corrupt in the middle" in text
        hard_state, entries = recovered(reused_wal, accept_loss=True)
        assert hard_state == VOTED
        assert entries == SAVED[: len(entries)]
        assert recovered(reused_wal) == (hard_state, entries)  # accepted permanently


class TestWriteAheadLog:
    def test_bit_flip_is_rejected_or_harmless(self, path: Path, tmp_path: Path) -> None:
        size = wal(path).stat().st_size
        kinds = {"whole": 0, "damaged": 0, "lost": 0}
        for number, offset in enumerate({*range(0, size, 37), *range(size - 90, size)}):
            copy = crashed(path, tmp_path / "copy")
            flip(wal(copy), offset, number % 8)
            try:
                assert recovered(copy) == (VOTED, SAVED)
                kinds["whole"] += 1
            except LostEntries:
                kinds["lost"] += 1
            except CorruptLog:
                kinds["damaged"] += 1
        assert kinds["damaged"] > kinds["lost"] > 0

    def test_truncated_wal_needs_accept_loss(self, path: Path, tmp_path: Path) -> None:
        size = wal(path).stat().st_size
        for length in (*range(size - 90, size, 3), size // 2, 1, 0):
            copy = crashed(path, tmp_path / "copy")
            with wal(copy).open("rb+") as file:
                file.truncate(length)
            text = open_error(copy, LostEntries)
            assert "written up to index 40" in text
            assert "--accept-data-loss" in text
            with capture_logs() as logs:
                hard_state, entries = recovered(copy, accept_loss=True)
            assert hard_state == VOTED
            assert entries == SAVED[: len(entries)]
            assert len(entries) < 40
            assert f"{40 - len(entries)} acknowledged commands are missing" in text
            warnings = [each["event"] for each in logs if each["log_level"] == "warning"]
            assert "continuing without the lost entries" in warnings
            assert recovered(copy) == (hard_state, entries)  # accepted permanently

    def test_torn_unsynced_tail_is_dropped(self, path: Path, tmp_path: Path) -> None:
        """A power cut: the mark is that of a second ago, the log's end is torn."""
        size = wal(path).stat().st_size
        old = encode_mark(90, 2, 39)
        data = old.ljust(4096, b"\0") + encode_mark(91, 2, 39).ljust(4096, b"\0")
        for length in range(size - 40, size, 3):
            copy = crashed(path, tmp_path / "copy")
            (copy / "log/mark").write_bytes(data)
            with wal(copy).open("rb+") as file:
                file.truncate(length)
            assert recovered(copy) == (VOTED, SAVED[:39])

    def test_deleted_wal_needs_accept_loss(self, path: Path) -> None:
        wal(path).unlink()
        text = open_error(path, LostEntries)
        assert "40 acknowledged commands are missing" in text
        assert recovered(path, accept_loss=True) == (VOTED, [])

    def test_lost_suffix_replacement_is_rejected(self, tmp_path: Path) -> None:
        """The batch that replaced 8..10 is gone, and the log ends at the same index as before."""
        live = make(tmp_path / "live")
        with opened(live) as log:
            log.save(None, singles(1, 10))
            before = crashed(live, tmp_path / "before")
            log.save(None, singles(8, 10, 2))
            shutil.copy(live / "log/mark", before / "log/mark")
        assert "of term 2 at that index is missing" in open_error(before, LostEntries)


class TestFiles:
    @pytest.mark.parametrize("name", ["mark", "vote", "rocksdb/CURRENT", "rocksdb"])
    def test_missing_file_is_rejected(self, path: Path, name: str) -> None:
        (path / "log" / name).rename(path / "elsewhere")
        assert "missing: " in open_error(path, CorruptLog)

    def test_missing_log_directory_is_rejected(self, path: Path) -> None:
        shutil.rmtree(path / "log")
        open_error(path, CorruptLog)

    @pytest.mark.parametrize("pattern", ["MANIFEST-*", "*.sst"])
    def test_missing_manifest_or_table_is_rejected(self, path: Path, pattern: str) -> None:
        for file in (path / "log/rocksdb").glob(pattern):
            file.unlink()
        open_error(path, CorruptLog)

    def test_foreign_rocksdb_is_rejected(self, path: Path, tmp_path: Path) -> None:
        shutil.rmtree(path / "log/rocksdb")
        Rocks(path / "log/rocksdb", options=log_options(create=True)).close()
        assert "which even a new log has" in open_error(path, CorruptLog)
        shutil.rmtree(path / "log/rocksdb")
        (tmp_path / "new").mkdir()
        create_log(tmp_path / "new")
        shutil.copytree(tmp_path / "new/log/rocksdb", path / "log/rocksdb")
        open_error(path, LostEntries)

    @pytest.mark.parametrize("content", [b"", b"\0" * 16, b"junk\n", b"MANIFEST-999999\n"])
    def test_corrupt_current_file_is_rejected(self, path: Path, content: bytes) -> None:
        (path / "log/rocksdb/CURRENT").write_bytes(content)
        open_error(path, CorruptLog)

    def test_corrupt_option_files_are_ignored(self, path: Path) -> None:
        """rocksdict rewrites them at every start."""
        (path / "log/rocksdb/rocksdict-config.json").write_bytes(b"")
        for file in (path / "log/rocksdb").glob("OPTIONS-*"):
            file.write_bytes(b"junk")
        assert recovered(path) == (VOTED, SAVED)

    def test_newer_table_format_is_unsupported_not_corrupt(self, path: Path) -> None:
        """RocksDB reports an unknown table format as corruption, which would make a node discard its data."""
        recovered(path)  # the entries are in a table file now
        tables = list((path / "log/rocksdb").glob("*.sst"))
        for table in tables:
            data = table.read_bytes()
            assert data[-12:-8] == b"\6\0\0\0", "release 0.1.0 could not read it"
            table.write_bytes(data[:-12] + b"\7\0\0\0" + data[-8:])
        for _ in range(2):
            with pytest.raises(UnsupportedFormat, match="written by a newer version") as caught:
                Log.open(path)
            assert str(caught.value).startswith(str(path / "log"))
            assert "Start the release that wrote it, or a later one" in str(caught.value)
        for table in tables:
            table.write_bytes(table.read_bytes()[:-12] + b"\6\0\0\0" + table.read_bytes()[-8:])
        assert recovered(path) == (VOTED, SAVED)

    def test_sst_or_manifest_bit_flip_is_never_silent(self, path: Path, tmp_path: Path) -> None:
        recovered(path)  # the entries are in a table file now
        refused = 0
        files = [*(path / "log/rocksdb").glob("*.sst"), *(path / "log/rocksdb").glob("MANIFEST-*")]
        for file in files:
            size = file.stat().st_size
            for offset in range(0, size, max(1, size // 25)):
                copy = crashed(path, tmp_path / "copy")
                flip(copy / "log/rocksdb" / file.name, offset, offset % 8)
                try:
                    assert recovered(copy) == (VOTED, SAVED)
                except CorruptLog:
                    refused += 1
                except LostEntries:  # the end of the manifest can look torn, a table cannot
                    assert file.name.startswith("MANIFEST")
                    refused += 1
        assert refused > 10


def rewrite(path: Path, changes: dict[bytes, bytes | None]) -> None:
    """Change RocksDB's content behind the log's back."""
    database = Rocks(path / "log/rocksdb", options=log_options(create=False))
    batch = new_batch()
    for key, value in changes.items():
        if value is None:
            batch.delete(key)
        else:
            batch.put(key, value)
    database.write(batch)
    database.close()


def _removal(key: bytes) -> WriteBatch:
    batch = new_batch()
    batch.delete(key)
    return batch


class TestRecords:
    """Corruption that RocksDB's own checksums cannot detect."""

    def test_missing_middle_record_is_rejected(self, path: Path) -> None:
        rewrite(path, {records.entry_key(10): None})
        text = open_error(path, CorruptLog)
        assert "ends at index 9 is followed by one that begins at 11" in text

    def test_missing_first_record_is_rejected(self, path: Path) -> None:
        rewrite(path, {records.entry_key(1): None})
        assert "a snapshot is missing" in open_error(path, CorruptSnapshot)

    def test_missing_last_records_are_rejected(self, path: Path) -> None:
        rewrite(path, {records.entry_key(40): None, records.entry_key(39): None})
        assert "2 acknowledged commands are missing" in open_error(path, LostEntries)

    def test_record_from_older_history_is_rejected(self, path: Path) -> None:
        """As if the batch that replaced entry 30 had vanished, and later ones had not."""
        rewrite(path, dict([stored(run(30), 1)]))
        assert "has term 2, but the next one, of term 1" in open_error(path, CorruptLog)
        rewrite(path, dict([stored(SAVED[29], 2)]))
        assert recovered(path) == (VOTED, SAVED)
        rewrite(path, dict([stored(SAVED[20], 2)]))
        assert "has term 1, but the next one, of term 2, was written after one of term 2" in (
            open_error(path, CorruptLog)
        )

    def test_record_with_flipped_bit_is_rejected(self, path: Path, tmp_path: Path) -> None:
        key, value = stored(SAVED[9], 1)
        for offset in range(len(value)):
            data = bytearray(value)
            data[offset] ^= 1 << offset % 8
            with pytest.raises(CorruptLog):
                records.decode_entry(key, bytes(data))
        with pytest.raises(CorruptLog):
            records.decode_entry(records.entry_key(11), value)
        with pytest.raises(CorruptLog):
            records.decode_entry(key, value[:4])
        rewrite(path, {key: value[:-1] + b"?"})
        assert "index 10 does not match its checksum" in open_error(path, CorruptLog)

    def test_record_in_newer_format_is_rejected(self, path: Path) -> None:
        key = records.entry_key(40)
        crc = zlib.crc32(key + b"\x03" + b"body")
        rewrite(path, {key: b"\x03" + crc.to_bytes(4, "big") + b"body"})
        with pytest.raises(
            UnsupportedFormat, match="has format 3, but this release supports only formats up to 2"
        ):
            Log.open(path)

    def test_record_corrupted_while_open_fails_reads(self, path: Path) -> None:
        key, value = stored(SAVED[6], 1)
        with opened(path) as log:
            log.rocks.put(key, value[:-1] + b"?")
            for read in (lambda: log.entry_at(index(7)), lambda: log.entries(index(1), 1 << 20)):
                with pytest.raises(CorruptLog, match="index 7 does not match") as caught:
                    read()
                assert str(path / "log") in str(caught.value)
            log.rocks.write(_removal(key))
            with pytest.raises(CorruptLog, match="covers index 7 is missing"):
                log.entry_at(index(7))


class TestTermAndVote:
    def test_vote_is_recovered_from_vote_file(self, path: Path) -> None:
        """A corrupt last record can look like a torn one, but its vote must not be forgotten."""
        rewrite(path, {records.HARD_STATE_KEY: records.encode_hard_state(HardState(1, "n2"))})
        assert recovered(path)[0] == VOTED

    def test_vote_is_recovered_from_log(self, path: Path) -> None:
        cell = encode_vote(HardState(1, "n2")).ljust(4096, b"\0")
        (path / "log/vote").write_bytes(cell + cell)
        assert recovered(path)[0] == VOTED

    def test_open_repairs_outdated_copy_of_vote(self, path: Path) -> None:
        """So that later corruption of the other copy does not lose the vote."""
        old = records.encode_hard_state(HardState(1, "n2"))
        rewrite(path, {records.HARD_STATE_KEY: old})
        recovered(path)
        cell = encode_vote(HardState(1, "n2")).ljust(4096, b"\0")
        (path / "log/vote").write_bytes(cell + cell)
        assert recovered(path)[0] == VOTED
        rewrite(path, {records.HARD_STATE_KEY: old})
        assert recovered(path)[0] == VOTED

    def test_vote_survives_bit_flip_in_one_cell(self, path: Path, tmp_path: Path) -> None:
        for start in (0, 4096):
            for offset in (*range(start, start + 20), *range(start + 20, start + 512, 61)):
                copy = crashed(path, tmp_path / "copy")
                flip(copy / "log/vote", offset, offset % 8)
                assert recovered(copy)[0] == VOTED

    def test_write_keeps_previous_vote_in_other_cell(self, path: Path) -> None:
        """So that a power cut during the write leaves the previous vote."""
        with opened(path) as log:
            for term in range(3, 8):
                before = VoteFile(path / "log/vote").read()
                log.save(HardState(term, "n1"), [])
                data = (path / "log/vote").read_bytes()
                cells = [decode_vote(data[at : at + 512]) for at in (0, 4096)]
                assert before in cells
                assert HardState(term, "n1") in cells

    def test_vote_file_with_both_cells_corrupt_is_rejected(self, path: Path) -> None:
        flip(path / "log/vote", 10)
        flip(path / "log/vote", 4096 + 10)
        assert "vote file" in open_error(path, CorruptLog)
        (path / "log/vote").write_bytes(b"")
        assert "vote file" in open_error(path, CorruptLog)

    def test_two_votes_in_one_term_are_rejected(self, path: Path) -> None:
        cell = encode_vote(HardState(2, "n3")).ljust(4096, b"\0")
        (path / "log/vote").write_bytes(cell + cell)
        assert "two different votes in term 2" in open_error(path, CorruptLog)

    def test_vote_file_in_newer_format_is_rejected(self, path: Path) -> None:
        cell = bytearray(encode_vote(HardState(9, "n3"))[:-4])
        cell[4] = 2
        whole = bytes(cell) + zlib.crc32(cell).to_bytes(4, "big")
        (path / "log/vote").write_bytes(whole.ljust(4096, b"\0") * 2)
        with pytest.raises(UnsupportedFormat):
            Log.open(path)


class TestUnreadableSectors:
    """Unreadable data counts as corrupt, so that the node can resync from others."""

    def test_unreadable_mark_and_vote_count_as_corrupt(
        self, path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        def fail(*_: int) -> bytes:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

        monkeypatch.setattr("os.pread", fail)
        open_error(path, CorruptLog)

    def test_vote_survives_one_bad_cell(self, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        read = os.pread

        def fail(fd: int, count: int, offset: int) -> bytes:
            if count == len(encode_vote(VOTED)) and offset:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return read(fd, count, offset)

        monkeypatch.setattr("os.pread", fail)
        assert recovered(path)[0] == VOTED

    def test_unreadable_table_counts_as_corrupt(
        self, path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        def fail(*_: object, **__: object) -> None:
            raise Exception(f"IO error: While pread: 000017.sst: {os.strerror(errno.EIO)}")

        monkeypatch.setattr(rocks, "Rdict", fail)
        open_error(path, CorruptLog)

    def test_other_io_error_does_not_count_as_corrupt(
        self, path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """The data is still intact."""

        def fail(*_: object, **__: object) -> None:
            raise Exception(f"IO error: While open a file: {os.strerror(errno.EMFILE)}")

        monkeypatch.setattr(rocks, "Rdict", fail)
        with pytest.raises(StorageError) as caught:
            Log.open(path)
        assert type(caught.value) is StorageError


class TestMark:
    def test_mark_survives_bit_flip_in_one_cell(self, path: Path, tmp_path: Path) -> None:
        for start in (0, 4096):
            for offset in range(start, start + 40):
                copy = crashed(path, tmp_path / "copy")
                flip(copy / "log/mark", offset, offset % 8)
                assert recovered(copy) == (VOTED, SAVED)

    def test_mark_with_both_cells_corrupt_needs_accept_loss(self, path: Path) -> None:
        flip(path / "log/mark", 10)
        flip(path / "log/mark", 4096 + 10)
        text = open_error(path, CorruptLog)
        assert "whether the log, which ends at index 40, still contains everything" in text
        assert recovered(path, accept_loss=True) == (VOTED, SAVED)
        assert recovered(path) == (VOTED, SAVED)

    def test_moving_mark_back_overwrites_both_cells(self, path: Path) -> None:
        mark = MarkFile(path / "log/mark")
        assert mark.read() == LogEndMark(2, 40)
        mark.write_durably(2, 37)
        mark.close()
        data = (path / "log/mark").read_bytes()
        assert [decode_mark(data[at : at + 40])[1] for at in (0, 4096)] == [LogEndMark(2, 37)] * 2

    @pytest.mark.parametrize("size", [0, 39, 4096, 8193])
    def test_mark_file_of_wrong_size_is_rejected(self, path: Path, size: int) -> None:
        data = (path / "log/mark").read_bytes().ljust(size, b"\0")[:size]
        (path / "log/mark").write_bytes(data)
        assert "does not have 8192 bytes" in open_error(path, CorruptLog)

    def test_mark_matches_log_end_after_every_save(self, tmp_path: Path) -> None:
        path = make(tmp_path / "data")
        with opened(path) as log:
            for entries in (singles(1, 9), singles(10, 10), singles(4, 5, 2), [run(6, 20, 3)]):
                log.save(None, entries)
                assert log.mark.read() == LogEndMark(entries[-1].term, entries[-1].last)


class TestSnapshots:
    """Logs that continue snapshots at 10 and 20, with entries up to 40."""

    def node(self, path: Path, through: int) -> Path:
        take_snapshot(path / "snapshots", meta_at(10))
        take_snapshot(path / "snapshots", meta_at(20))
        with opened(path) as log:
            log.compact(meta_at(20), through=index(through))
        return path

    def damage(self, path: Path, at: int) -> None:
        flip(snapshot_files.snapshot_path(path / "snapshots", meta_at(at)), 100)

    def test_corrupt_newest_snapshot_falls_back_to_older(self, path: Path) -> None:
        self.node(path, through=10)
        self.damage(path, 20)
        with opened(path) as log:
            assert log.snapshot == meta_at(10)
            assert all_entries(log) == SAVED[10:]
        with opened(path) as log:
            assert log.snapshot == meta_at(10)
            log.compact(meta_at(10), through=index(10))
            take_snapshot(path / "snapshots", meta_at(30, 2))
            log.compact(meta_at(30, 2), through=index(10))
        assert [f.index for f in snapshot_files.list_snapshots(path / "snapshots")] == [10, 30]

    def test_corrupt_snapshots_are_ignored_if_log_is_complete(self, path: Path) -> None:
        self.node(path, through=0)
        self.damage(path, 20)
        self.damage(path, 10)
        with opened(path) as log:
            assert log.snapshot == SnapshotMeta()
            assert all_entries(log) == SAVED

    @pytest.mark.parametrize("through", [11, 15, 20])
    def test_corrupt_snapshot_is_fatal_after_compaction(self, path: Path, through: int) -> None:
        self.node(path, through)
        self.damage(path, 20)
        text = open_error(path, CorruptSnapshot)
        assert f"The log contains the indexes {through + 1} to 40" in text
        assert "the newest intact snapshot ends at index 10" in text

    def test_corrupt_snapshot_with_empty_log_is_rejected(self, path: Path) -> None:
        take_snapshot(path / "snapshots", meta_at(10))
        take_snapshot(path / "snapshots", meta_at(40, 2))
        with opened(path) as log:
            log.compact(meta_at(40, 2))
            assert (log.first_index, log.last_index) == (41, 40)
        flip(snapshot_files.snapshot_path(path / "snapshots", meta_at(40, 2)), 100)
        open_error(path, CorruptSnapshot)

    def test_corrupt_installed_snapshot_is_rejected(self, path: Path) -> None:
        self.node(path, through=10)
        take_snapshot(path / "snapshots", meta_at(90, 2))
        with opened(path) as log:
            log.install(meta_at(90, 2))
        flip(snapshot_files.snapshot_path(path / "snapshots", meta_at(90, 2)), 100)
        open_error(path, CorruptSnapshot)

    def test_corrupt_uninstalled_snapshot_is_ignored(self, path: Path) -> None:
        self.node(path, through=10)
        take_snapshot(path / "snapshots", meta_at(90, 2))
        flip(snapshot_files.snapshot_path(path / "snapshots", meta_at(90, 2)), 100)
        with opened(path) as log:
            assert log.snapshot == meta_at(20)
            assert all_entries(log) == SAVED[10:]

    def test_intact_uninstalled_snapshot_replaces_shorter_log(self, path: Path) -> None:
        """Neither snapshot was installed, so nothing beyond the log's end was acknowledged."""
        take_snapshot(path / "snapshots", meta_at(60, 2))
        take_snapshot(path / "snapshots", meta_at(90, 2))
        flip(snapshot_files.snapshot_path(path / "snapshots", meta_at(90, 2)), 100)
        with opened(path) as log:
            assert (log.snapshot, log.last_index, all_entries(log)) == (meta_at(60, 2), 60, [])

    def test_compacted_log_without_snapshots_is_rejected(self, path: Path) -> None:
        self.node(path, through=20)
        shutil.rmtree(path / "snapshots")
        assert "a snapshot is missing" in open_error(path, CorruptSnapshot)

    def test_snapshots_without_log_are_rejected(self, path: Path) -> None:
        self.node(path, through=10)
        shutil.rmtree(path / "log")
        open_error(path, CorruptLog)
        (path.parent / "new").mkdir()
        create_log(path.parent / "new")
        shutil.copytree(path.parent / "new/log/rocksdb", path / "log/rocksdb")
        open_error(path, CorruptLog)

    def test_snapshot_does_not_hide_loss_of_later_entries(self, path: Path) -> None:
        self.node(path, through=20)
        keys = [records.entry_key(at) for at in range(21, 41)]
        rewrite(path, dict.fromkeys(keys))
        assert "20 acknowledged commands are missing" in open_error(path, LostEntries)
        with opened(path, accept_loss=True) as log:
            assert (log.last_index, log.snapshot) == (20, meta_at(20))

    def test_snapshot_with_mismatched_term_is_rejected(self, path: Path) -> None:
        self.node(path, through=20)
        shutil.rmtree(path / "snapshots")
        take_snapshot(path / "snapshots", meta_at(20, 2))
        assert "but the snapshot at index 20 has term 2" in open_error(path, CorruptLog)

    def test_open_removes_unfinished_and_old_snapshots(self, path: Path) -> None:
        directory = path / "snapshots"
        for at in (10, 20):
            take_snapshot(directory, meta_at(at))
        shutil.copy(
            snapshot_files.snapshot_path(directory, meta_at(10)), directory / "x.snapshot.0.tmp"
        )
        for at in (1, 2):
            writer = snapshot_files.SnapshotWriter(directory, meta_at(at))
            writer.path.write_bytes(b"old")
        recovered(path)
        assert [file.index for file in snapshot_files.list_snapshots(directory)] == [10, 20]
        assert len(list(directory.iterdir())) == 2
