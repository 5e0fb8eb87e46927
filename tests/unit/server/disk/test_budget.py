"""The disk budget, its warnings, the disk space reports, and the ballast file."""

import errno
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from resplock.config import Settings
from resplock.server.disk import ballast
from resplock.server.disk.budget import DiskBudget, size_warnings
from resplock.server.disk.files import advice
from resplock.server.disk.space import DiskSpace, disk_space
from tests.unit.server.fakes import FakeServer, ask_local
from tests.unit.server.monitoring.readings import info_fields, samples

pytestmark = pytest.mark.standard


MIB = 1 << 20
GIB = 1 << 30


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The result of `statvfs` for an unprivileged process, in blocks of 1 MiB."""
    found = SimpleNamespace(
        f_frsize=MIB, f_blocks=1200, f_bfree=700, f_bavail=640, f_files=0, f_favail=0
    )
    monkeypatch.setattr(os, "statvfs", lambda _: found)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    return found


def test_budget_follows_total_size_not_free_space(disk: SimpleNamespace) -> None:
    budget = DiskBudget.of(Settings())
    assert (budget.data_bytes, budget.history_bytes) == (100 * MIB, 120 * MIB)
    disk.f_bfree = disk.f_bavail = 1
    assert DiskBudget.of(Settings()) == budget
    assert DiskBudget.of(Settings(disk_size=600 * MIB)).data_bytes == 50 * MIB


def test_unknown_size_imposes_no_limit(disk: SimpleNamespace) -> None:
    disk.f_blocks = disk.f_bfree = disk.f_bavail = 0
    budget = DiskBudget.of(Settings())
    assert (budget.data_bytes > 1 << 50, budget.history_bytes) == (True, GIB)
    assert disk_space(Path()).has_room(GIB)


@pytest.mark.parametrize(
    ("inodes", "free_inodes", "free_mib", "causes"),
    [
        (1000, 0, 640, ["inodes"]),
        (1000, 3, 640, ["inodes"]),  # the failed operation has deleted its files
        (1000, 500, 0, ["disk is full"]),
        (0, 0, 0, ["disk is full"]),  # no limit on inodes
        (1000, 0, 0, ["disk is full", "inodes"]),
    ],
)
def test_advice_for_enospc_names_what_is_exhausted(
    disk: SimpleNamespace, inodes: int, free_inodes: int, free_mib: int, causes: list[str]
) -> None:
    disk.f_files, disk.f_favail, disk.f_bavail = inodes, free_inodes, free_mib
    text = advice(errno.ENOSPC, Path())
    assert [cause for cause in ("disk is full", "inodes") if cause in text] == causes


def test_missing_directory_uses_file_system_of_parent(tmp_path: Path) -> None:
    assert disk_space(tmp_path / "a" / "b").total_bytes == disk_space(tmp_path).total_bytes > 0


@pytest.mark.usefixtures("disk")
def test_only_root_can_write_reserved_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    assert disk_space(Path()) == DiskSpace(1200 * MIB, 640 * MIB, 640 * MIB)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert disk_space(Path()) == DiskSpace(1200 * MIB, 640 * MIB, 684 * MIB)


@pytest.mark.usefixtures("disk")
@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, ""),
        ({"maxmemory": MIB}, ""),
        ({"maxmemory": 100 * MIB, "history_max_size": 120 * MIB}, ""),
        ({"maxmemory": 512}, "only 512 bytes"),
        ({"maxmemory": 0}, "maxmemory is 0"),
        ({"maxmemory": 101 * MIB}, "room for only 100 MiB"),
        ({"history_max_size": GIB}, "--history-max-size is 1 GiB"),
        ({"history_max_size": GIB, "history_days": 0}, ""),
        ({"disk_size": 2 * GIB}, "the file system has only 1.2 GiB"),
        ({"disk_size": 512 * MIB}, "at least 1 GiB"),
    ],
)
def test_sizes_that_cannot_work_cause_warnings(values: dict[str, Any], expected: str) -> None:
    settings = Settings(**values)
    warnings = size_warnings(settings, DiskBudget.of(settings))
    assert [expected in each for each in warnings] == ([True] if expected else [])


@pytest.mark.usefixtures("disk")
def test_info_and_metrics_report_disk_space(server: FakeServer) -> None:
    info = info_fields(ask_local(server, server.connect(), b"INFO", b"persistence"))
    metrics = samples(server)
    for name, size in (("disk_total_bytes", 1200 * MIB), ("disk_available_bytes", 640 * MIB)):
        assert int(info[name]) == metrics[f"resplock_{name}"] == size
    server.engine.snapshots.lacks_space = True
    assert (
        info_fields(ask_local(server, server.connect(), b"INFO"))["rdb_last_bgsave_status"] == "err"
    )
    assert samples(server)["resplock_snapshot_lacks_space"] == 1


def test_ballast_is_allocated_only_with_ample_space(disk: SimpleNamespace, tmp_path: Path) -> None:
    disk.f_bavail = 3
    ballast.create(tmp_path, MIB)
    assert (os.listdir(tmp_path), ballast.allocated_bytes(tmp_path)) == ([], 0)
    disk.f_bavail = 4
    ballast.create(tmp_path, MIB)
    assert ballast.allocated_bytes(tmp_path) >= MIB


def test_failed_ballast_leaves_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.EDQUOT, "Disk quota exceeded")

    monkeypatch.setattr(os, "posix_fallocate", fail, raising=False)
    with pytest.raises(OSError, match="quota"):
        ballast.create(tmp_path, MIB)
    assert os.listdir(tmp_path) == []


def test_short_lived_server_on_large_disk_has_no_ballast(tmp_path: Path) -> None:
    keeper = ballast.BallastKeeper(tmp_path, DiskBudget(100 * GIB))
    keeper.start()
    keeper.stop()
    assert os.listdir(tmp_path) == []
