"""A check that fails is not evidence that a file is absent or corrupt, in any Python version."""

import ast
import errno
import itertools
import os
import resource
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from resplock.errors import StorageError
from resplock.raft.entries import HardState
from resplock.server.disk import snapshot_files
from resplock.server.disk.log import Log
from tests import ROOT
from tests.unit.server.disk.tools import make, meta_at, opened, singles, take_snapshot

each_error = pytest.mark.parametrize("code", [errno.EACCES, errno.EMFILE], ids=errno.errorcode.get)


@contextmanager
def failing(code: int, below: Path, *functions: str) -> Iterator[None]:
    """Make functions of `os` fail for a path and everything in it."""

    def replacement(real: Any) -> Any:
        def call(path: Any = ".", *arguments: Any, **options: Any) -> Any:
            if not isinstance(path, int) and Path(os.fsdecode(path)).is_relative_to(below):
                raise OSError(code, os.strerror(code))
            return real(path, *arguments, **options)

        return call

    with ExitStack() as stack:
        for name in functions:
            stack.enter_context(mock.patch.object(os, name, replacement(getattr(os, name))))
        yield


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A data directory whose log needs its snapshot."""
    path = make(tmp_path / "data")
    with opened(path) as log:
        log.save(HardState(term=1), singles(1, 5))
        take_snapshot(log.snapshot_directory, meta_at(4))
        log.compact(meta_at(4))
        log.save(None, singles(6, 6))
    return path


@each_error
@pytest.mark.parametrize("functions", [("listdir", "scandir"), ("listdir", "scandir", "stat")])
def test_open_log_misses_no_file(path: Path, code: int, functions: tuple[str, ...]) -> None:
    with opened(path) as log:
        assert log.rocks.deleted_wal_files() == []
        with failing(code, path, *functions):
            assert log.rocks.deleted_wal_files() == []
            assert not log.abandon_lost_files()


@each_error
@pytest.mark.parametrize("function", ["listdir", "stat"])
@pytest.mark.parametrize("part", ["log", "log/rocksdb"])
def test_inaccessible_log_is_not_corrupt(path: Path, code: int, function: str, part: str) -> None:
    with failing(code, path / part, function), pytest.raises(StorageError) as raised:
        Log.open(path).close()
    assert type(raised.value) is StorageError


@each_error
def test_snapshots_that_cannot_be_listed_are_not_missing(path: Path, code: int) -> None:
    with failing(code, path / "snapshots", "listdir", "scandir"):
        with pytest.raises(StorageError, match="cannot list the snapshots") as raised:
            Log.open(path).close()
        assert type(raised.value) is StorageError
        snapshot_files.remove_old(path / "snapshots")  # only a cleanup, which can wait


def test_lack_of_descriptors_is_not_corruption(path: Path) -> None:
    with opened(path):
        pass  # which leaves an SST file
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in itertools.count(3):
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
        try:
            Log.open(path).close()
            break
        except StorageError as error:
            failure = error
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert type(failure) is StorageError
        assert "ulimit" in str(failure) or "open files" in str(failure)


@pytest.mark.standard
def test_server_uses_no_pathlib_check_that_hides_errors() -> None:
    """Use `exists` and `find_files` in `disk/files.py`, or `os.path` where a wrong "no" is harmless."""
    sources = sorted((ROOT / "resplock" / "server").rglob("*.py"))
    assert sources
    assert not [
        f"{source.relative_to(ROOT)}:{node.lineno}"
        for source in sources
        for node in ast.walk(ast.parse(source.read_text()))
        if isinstance(node, ast.Attribute)
        and node.attr in ("exists", "is_dir", "is_file", "is_symlink", "glob", "rglob")
        and ast.unparse(node.value) != "os.path"
    ]
