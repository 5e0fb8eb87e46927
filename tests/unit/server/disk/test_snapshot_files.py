"""Snapshot files are written atomically, and any corruption is detected."""

import os
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from resplock.errors import CorruptSnapshot, StorageError, UnsupportedFormat
from resplock.raft.entries import SnapshotMeta, UpgradeDelay
from resplock.server.disk import snapshot_files
from resplock.server.disk.snapshot_files import SnapshotWriter
from tests.unit.server.disk.tools import flip, meta_at, take_snapshot

CHUNKS = [b"first", b"x" * 1000, b"\0", b"last" * 50]


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "snapshots"


def names(directory: Path) -> list[str]:
    return sorted(os.listdir(directory))


def test_snapshot_round_trips(directory: Path) -> None:
    written = take_snapshot(directory, meta_at(5), CHUNKS)
    path = snapshot_files.snapshot_path(directory, meta_at(5))
    assert path.stat().st_size == written
    assert path.stat().st_mode & 0o777 == 0o600
    assert snapshot_files.verify(path) == meta_at(5)
    assert list(snapshot_files.read(directory, meta_at(5))) == CHUNKS


def test_snapshot_without_chunks_round_trips(directory: Path) -> None:
    SnapshotWriter(directory, meta_at(5)).commit()
    assert snapshot_files.verify(snapshot_files.list_snapshots(directory)[-1].path) == meta_at(5)
    assert list(snapshot_files.read(directory, meta_at(5))) == []


def test_snapshot_is_accepted_from_sender_that_ignores_upgrade_delay(directory: Path) -> None:
    offered = meta_at(5)
    configuration = replace(offered.configuration, upgrade_delay=UpgradeDelay(22, 1, 70))
    take_snapshot(directory, replace(offered, configuration=configuration), CHUNKS)
    assert list(snapshot_files.read(directory, offered)) == CHUNKS


def test_missing_directory_has_no_snapshots(directory: Path) -> None:
    assert snapshot_files.list_snapshots(directory) == []
    with pytest.raises(CorruptSnapshot, match="does not exist"):
        snapshot_files.read(directory, meta_at(5))


def test_latest_snapshot_has_highest_index(directory: Path) -> None:
    for at, term in ((9, 3), (10, 3), (8, 2)):
        take_snapshot(directory, meta_at(at, term))
    assert snapshot_files.verify(snapshot_files.list_snapshots(directory)[-1].path) == meta_at(
        10, 3
    )


def test_only_two_newest_snapshots_are_kept(directory: Path) -> None:
    for at in (5, 11, 7):
        take_snapshot(directory, meta_at(at))
    assert [file.index for file in snapshot_files.list_snapshots(directory)] == [7, 11]


def test_snapshot_deleted_while_reading_is_read_completely(directory: Path) -> None:
    take_snapshot(directory, meta_at(5), CHUNKS)
    reading = snapshot_files.read(directory, meta_at(5))
    assert next(reading) == CHUNKS[0]
    take_snapshot(directory, meta_at(6))
    take_snapshot(directory, meta_at(7))
    assert names(directory) == [f"{at:020d}-{1:020d}.snapshot" for at in (6, 7)]
    assert list(reading) == CHUNKS[1:]


def test_snapshot_is_invisible_before_commit(directory: Path) -> None:
    writer = SnapshotWriter(directory, meta_at(5))
    writer.write(b"chunk")
    assert snapshot_files.list_snapshots(directory) == []
    writer.abort()
    assert names(directory) == []
    writer.abort()


def test_abort_after_commit_changes_nothing(directory: Path) -> None:
    writer = SnapshotWriter(directory, meta_at(5))
    writer.commit()
    writer.abort()
    assert snapshot_files.verify(snapshot_files.list_snapshots(directory)[-1].path) == meta_at(5)


def test_concurrent_writers_of_one_snapshot_do_not_mix(directory: Path) -> None:
    one, two = SnapshotWriter(directory, meta_at(5)), SnapshotWriter(directory, meta_at(5))
    one.write(b"one")
    two.write(b"two")
    one.commit()
    two.commit()
    assert list(snapshot_files.read(directory, meta_at(5))) == [b"two"]


def test_remove_unfinished_deletes_temporary_files(directory: Path) -> None:
    take_snapshot(directory, meta_at(5))
    SnapshotWriter(directory, meta_at(6)).write(b"chunk")
    assert len(names(directory)) == 2
    snapshot_files.remove_unfinished(directory)
    assert [file.index for file in snapshot_files.list_snapshots(directory)] == [5]
    assert len(names(directory)) == 1


def test_unrelated_files_are_ignored(directory: Path) -> None:
    directory.mkdir()
    for name in ("notes.txt", "x-y.snapshot", "12.snapshot"):
        (directory / name).touch()
    assert snapshot_files.list_snapshots(directory) == []
    snapshot_files.remove_old(directory)
    assert len(names(directory)) == 3


def test_commit_syncs_around_rename(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[str] = []
    writer = SnapshotWriter(directory, meta_at(5))
    writer.write(b"chunk")
    for name in ("fsync", "rename"):
        real = getattr(os, name)
        monkeypatch.setattr(os, name, lambda *args, r=real, n=name: (calls.append(n), r(*args)))
    writer.commit()
    assert calls == ["fsync", "rename", "fsync"]


def test_large_snapshot_syncs_in_steps(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced: list[int] = []
    monkeypatch.setattr(snapshot_files, "SYNC_EVERY_BYTES", 10_000)
    monkeypatch.setattr(snapshot_files, "sync_data", synced.append)
    take_snapshot(directory, meta_at(5), [b"x" * 1000] * 45)
    assert len(synced) == 4


@pytest.mark.parametrize("code", [5, 28])
def test_failed_write_raises_storage_error(
    directory: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    writer = SnapshotWriter(directory, meta_at(5))

    def fail(*_: object) -> int:
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as patch:
        patch.setattr("os.write", fail)
        with pytest.raises(StorageError, match=os.strerror(code)):
            writer.write(b"chunk")
        with pytest.raises(StorageError, match=os.strerror(code)):
            SnapshotWriter(directory, meta_at(6))
    writer.abort()
    assert names(directory) == []


def test_failed_sync_leaves_no_snapshot(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    writer = SnapshotWriter(directory, meta_at(5))

    def fail(_: int) -> None:
        raise OSError(5, os.strerror(5))

    with monkeypatch.context() as patch:
        patch.setattr("os.fsync", fail)
        with pytest.raises(StorageError, match="Input/output error"):
            writer.commit()
    assert snapshot_files.list_snapshots(directory) == []


class TestCorruption:
    @pytest.fixture
    def path(self, directory: Path) -> Path:
        take_snapshot(directory, meta_at(5), [b"one", b"two", b"three"])
        return snapshot_files.snapshot_path(directory, meta_at(5))

    def test_any_bit_flip_is_detected(self, path: Path) -> None:
        good = path.read_bytes()
        for offset in range(len(good)):
            flip(path, offset, offset % 8)
            with pytest.raises((CorruptSnapshot, UnsupportedFormat)) as caught:
                snapshot_files.verify(path)
            assert str(path) in str(caught.value)
            with pytest.raises((CorruptSnapshot, UnsupportedFormat)):
                list(snapshot_files.read(path.parent, meta_at(5)))
            path.write_bytes(good)
        assert snapshot_files.verify(path) == meta_at(5)

    def test_truncation_or_trailing_data_is_detected(self, path: Path) -> None:
        good = path.read_bytes()
        for length in range(len(good)):
            path.write_bytes(good[:length])
            with pytest.raises(CorruptSnapshot):
                snapshot_files.verify(path)
        path.write_bytes(good + b"\0")
        with pytest.raises(CorruptSnapshot, match="there is data after its trailer"):
            snapshot_files.verify(path)

    def test_swapped_chunks_are_detected(self, directory: Path) -> None:
        take_snapshot(directory, meta_at(5), [b"one", b"two"])
        path = snapshot_files.snapshot_path(directory, meta_at(5))
        good = path.read_bytes()
        at = good.index(b"one") - 8
        path.write_bytes(good[:at] + good[at + 11 : at + 22] + good[at : at + 11] + good[at + 22 :])
        with pytest.raises(CorruptSnapshot, match="its chunks do not match its trailer"):
            snapshot_files.verify(path)

    def test_file_name_that_contradicts_header_is_detected(self, path: Path) -> None:
        other = path.rename(snapshot_files.snapshot_path(path.parent, meta_at(6)))
        with pytest.raises(CorruptSnapshot, match="its header says index 5"):
            snapshot_files.verify(other)

    def test_header_with_unexpected_configuration_is_rejected(self, path: Path) -> None:
        with pytest.raises(CorruptSnapshot, match="its header says"):
            snapshot_files.read(path.parent, SnapshotMeta(5, 1))

    def test_quarantined_snapshot_is_kept_until_next_one(self, path: Path) -> None:
        snapshot_files.quarantine(path)
        assert snapshot_files.list_snapshots(path.parent) == []
        assert names(path.parent) == [path.name + ".damaged"]
        snapshot_files.remove_old(path.parent)
        assert len(names(path.parent)) == 1
        take_snapshot(path.parent, meta_at(8))
        assert names(path.parent) == [snapshot_files.snapshot_path(path.parent, meta_at(8)).name]

    def test_newer_format_is_unsupported_not_corrupt(self, directory: Path) -> None:
        directory.mkdir()
        path = snapshot_files.snapshot_path(directory, meta_at(5))
        body = msgspec.msgpack.encode(meta_at(5))
        header = b"RLSN\x02" + len(body).to_bytes(4, "big") + body
        path.write_bytes(
            header + snapshot_files.zlib.crc32(header).to_bytes(4, "big") + b"whatever"
        )
        with pytest.raises(
            UnsupportedFormat, match="has format 2, but this release supports only formats up to 1"
        ):
            snapshot_files.verify(path)
