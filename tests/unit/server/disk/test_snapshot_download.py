"""A download outlives the deletion of its snapshot, but keeps only one file, and not for long."""

from pathlib import Path

import pytest

from resplock import limits
from resplock.server.disk.snapshot_download import SnapshotDownload
from tests.unit.server.peers.nodes import eventually

pytestmark = pytest.mark.standard


def start_and_delete(download: SnapshotDownload, path: Path) -> None:
    path.write_bytes(b"snapshot")
    assert download.read(path, 0) == b"snapshot"
    path.unlink()


def deleted_files_in(directory: Path) -> int:
    return sum(each.resolve().parent == directory for each in Path("/proc/self/fd").iterdir())


async def test_first_download_survives_deletion_until_its_end(tmp_path: Path) -> None:
    download, first, second = SnapshotDownload(), tmp_path / "1", tmp_path / "2"
    start_and_delete(download, first)
    start_and_delete(download, second)
    with pytest.raises(FileNotFoundError):
        download.read(second, 4)
    assert download.read(first, 4) == b"shot"
    assert download.read(first, 8) == b""
    assert not deleted_files_in(tmp_path)


async def test_abandoned_download_frees_its_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SNAPSHOT_DOWNLOAD_IDLE_MS", 1)
    download = SnapshotDownload()
    start_and_delete(download, tmp_path / "1")
    assert deleted_files_in(tmp_path) == 1
    await eventually(lambda: not deleted_files_in(tmp_path))
