"""The data directory: atomic creation, locking, identity, and clear errors."""

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest

from resplock import levels
from resplock.errors import DirectoryInUse, StorageError, UnsupportedFormat
from resplock.raft.entries import HardState
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.log import Log
from resplock.types import NodeId
from tests.unit.server.disk.tools import (
    NODE,
    Crashes,
    make,
    meta_at,
    opened,
    singles,
    take_snapshot,
)

pytestmark = pytest.mark.standard


def open_error(path: Path, node: str = NODE) -> str:
    """Return the error from opening a directory."""
    with pytest.raises(StorageError) as caught:
        DataDirectory.open(path, NodeId(node))
    assert str(path) in str(caught.value)
    return str(caught.value)


def test_directory_is_created_with_missing_parents(tmp_path: Path) -> None:
    path = tmp_path / "a" / "b" / "data"
    directory = DataDirectory.open(path, NODE)
    assert directory.path == path
    assert directory.node_id == NODE
    assert path.stat().st_mode & 0o777 == 0o700
    assert len(bytes.fromhex(directory.uuid)) == 16
    directory.close()
    directory.close()


def test_reopened_directory_keeps_uuid(tmp_path: Path) -> None:
    first = DataDirectory.open(tmp_path / "data", NODE)
    first.close()
    again = DataDirectory.open(tmp_path / "data", NODE)
    assert again.uuid == first.uuid
    again.close()


def test_each_directory_gets_own_uuid(tmp_path: Path) -> None:
    one, two = (DataDirectory.open(tmp_path / name, NODE) for name in ("one", "two"))
    assert one.uuid != two.uuid
    one.close()
    two.close()


def test_empty_directory_or_new_file_system_is_accepted(tmp_path: Path) -> None:
    for name in ("empty", "mounted"):
        (tmp_path / name).mkdir()
    (tmp_path / "mounted" / "lost+found").mkdir()
    for name in ("empty", "mounted"):
        directory = DataDirectory.open(tmp_path / name, NODE)
        assert (directory.path / "identity").exists()
        directory.close()


def test_directory_of_another_node_is_rejected(tmp_path: Path) -> None:
    make(tmp_path / "data")
    text = open_error(tmp_path / "data", "n2")
    assert "belongs to node 'n1', but this is node 'n2'" in text
    DataDirectory.open(tmp_path / "data", NODE).close()  # the failed open released the lock


def test_directory_with_foreign_files_is_rejected_untouched(tmp_path: Path) -> None:
    (tmp_path / "letters.txt").write_text("dear")
    assert "'letters.txt', which resplock did not create" in open_error(tmp_path)
    assert os.listdir(tmp_path) == ["letters.txt"]


@pytest.mark.parametrize("name", ["promise", "promise.new", "claimed", "stale", "damaged-1"])
def test_node_files_without_identity_file_are_rejected(tmp_path: Path, name: str) -> None:
    for each in ("cluster", name):
        (tmp_path / each).touch()
    assert "has no identity file" in open_error(tmp_path)


def test_quarantined_data_is_not_adopted_by_a_new_node(tmp_path: Path) -> None:
    (tmp_path / "damaged-2").mkdir()
    assert "has corrupt data in 'damaged-2', but no identity file" in open_error(tmp_path)


def test_path_that_is_a_file_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    assert "is not a directory" in open_error(tmp_path / "file")
    assert "Not a directory" in open_error(tmp_path / "file" / "below")


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (errno.EACCES, "Give the user that runs resplock (uid"),
        (errno.EROFS, "A systemd service can write only below its StateDirectory"),
        (errno.ENOSPC, "The disk is full"),
        (errno.EIO, "Check the kernel log"),
    ],
)
def test_unwritable_directory_is_rejected_with_advice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int, expected: str
) -> None:
    path = make(tmp_path / "data")
    real = os.open

    def fail(name: str | Path, flags: int, mode: int = 0o777) -> int:
        if flags & os.O_RDWR:
            raise OSError(code, os.strerror(code), str(name))
        return real(name, flags, mode)

    monkeypatch.setattr("os.open", fail)
    text = open_error(path)
    assert os.strerror(code) in text
    assert expected in text


class TestIdentity:
    def test_identity_is_readable_json(self, tmp_path: Path) -> None:
        path = make(tmp_path / "data")
        assert b'"format":1,"node":"n1","uuid":"' in (path / "identity").read_bytes()

    def test_identity_in_newer_format_is_rejected(self, tmp_path: Path) -> None:
        path = make(tmp_path / "data")
        (path / "identity").write_bytes(b'{"format":3,"what":"ever"}\n')
        with pytest.raises(
            UnsupportedFormat, match="has format 3, but this release supports only formats up to 2"
        ):
            DataDirectory.open(path, NODE)

    def test_identity_records_required_feature_level(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        made = DataDirectory.open(tmp_path / "data", NODE)
        old = (tmp_path / "data" / "identity").read_bytes()
        made.allow_level(levels.FIRST)
        assert (tmp_path / "data" / "identity").read_bytes() == old, "release 0.1 can open it"
        newest = levels.NEWEST
        with pytest.raises(
            UnsupportedFormat, match=f"has feature level {newest + 1}, but this release supports"
        ):
            made.allow_level(newest + 1)
        monkeypatch.setattr(levels, "KNOWN", (*levels.KNOWN, newest + 1))
        made.allow_level(newest + 1)
        made.replace_uuid()
        made.close()
        again = DataDirectory.open(tmp_path / "data", NODE)
        assert (again.level, again.uuid) == (newest + 1, made.uuid)
        again.close()
        monkeypatch.undo()
        assert (
            f"has feature level {newest + 1}, but this release supports only levels up to {newest}"
            in open_error(tmp_path / "data")
        )

    def test_corrupt_identity_is_rejected(self, tmp_path: Path) -> None:
        path = make(tmp_path / "data")
        good = (path / "identity").read_bytes()
        for offset in range(len(good) - 1):  # the last byte is a newline
            data = bytearray(good)
            data[offset] ^= 4
            (path / "identity").write_bytes(data)
            with pytest.raises(StorageError):
                DataDirectory.open(path, NODE)
        (path / "identity").write_bytes(good[:20])
        assert "is corrupt" in open_error(path)

    def test_used_log_without_identity_is_rejected(self, tmp_path: Path) -> None:
        for number, use in enumerate(
            (
                lambda log: log.save(None, singles(1, 1)),
                lambda log: log.save(HardState(1, ""), []),
                lambda log: take_snapshot(log.snapshot_directory, meta_at(5)),
            )
        ):
            path = make(tmp_path / str(number))
            with opened(path) as log:
                use(log)
            (path / "identity").unlink()
            assert "has a log but no identity file" in open_error(path)

    def test_snapshots_without_identity_or_log_are_rejected(self, tmp_path: Path) -> None:
        path = make(tmp_path / "data")
        take_snapshot(path / "snapshots", meta_at(5))
        (path / "identity").unlink()
        (path / "log").rename(tmp_path / "elsewhere")
        assert "has snapshots but neither" in open_error(path)


class TestLock:
    def test_in_use_error_names_pid_of_holder(self, tmp_path: Path) -> None:
        directory = DataDirectory.open(tmp_path / "data", NODE)
        with pytest.raises(DirectoryInUse, match=f"in use by the process with pid {os.getpid()}"):
            DataDirectory.open(tmp_path / "data", NODE)
        directory.close()
        DataDirectory.open(tmp_path / "data", NODE).close()

    def test_lock_excludes_other_processes_until_holder_exits(self, tmp_path: Path) -> None:
        program = (
            "import sys; from pathlib import Path\n"
            "from resplock.server.disk.datadir import DataDirectory\n"
            "directory = DataDirectory.open(Path(sys.argv[1]), 'n1')\n"
            "print('held', flush=True); sys.stdin.read()\n"
        )
        path = tmp_path / "data"
        with subprocess.Popen(
            [sys.executable, "-c", program, str(path)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        ) as child:
            assert child.stdout is not None
            assert child.stdout.readline() == b"held\n"
            with pytest.raises(DirectoryInUse, match=f"pid {child.pid}"):
                DataDirectory.open(path, NODE)
            child.kill()
            child.wait()
        DataDirectory.open(path, NODE).close()


def test_creation_survives_any_crash(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        crashes = Crashes(tmp_path / "data", patch)
        made = DataDirectory.open(tmp_path / "data", NODE)
        made.close()
        crashes.take("made")
    assert len(crashes.killed) >= 8
    for kind, found in (("killed", crashes.killed), ("cut", crashes.cut)):
        for number, (label, path) in enumerate(found):
            identity = path / "identity"
            stored = identity.read_bytes() if identity.exists() else None
            directory = DataDirectory.open(path, NODE)
            assert stored in (None, identity.read_bytes()), (kind, number, label)
            log = Log.open(path)
            assert (log.last_index, log.hard_state) == (0, HardState()), (kind, number, label)
            log.save(HardState(1, "n1"), singles(1, 2))
            log.close()
            directory.close()
    label, path = crashes.cut[-1]
    again = DataDirectory.open(path, NODE)
    assert (label, again.uuid) == ("made", made.uuid)
    again.close()
