"""A short disk drill, on very small file systems. test_disk_full.py has the full one."""

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from resplock.server.disk.records import ENTRIES_END, ENTRIES_START, entry_key
from resplock.server.disk.rocks import Rocks, log_options
from tests.campaigns.drills.disk import (
    file_system,
    fill_and_recover,
    small_disk_cluster,
)
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.wire import ErrorReply
from tests.unit.server.disk.tools import (
    all_entries,
    make,
    meta_at,
    opened,
    reclaim_space,
    singles,
    take_snapshot,
)

SIZE_BYTES = 128 << 20


@pytest.mark.nightly
def test_flooded_cluster_keeps_locks_and_survives_full_disks(tmp_path: Path) -> None:
    with small_disk_cluster(tmp_path, SIZE_BYTES, "tmpfs") as cluster:
        cluster.flood("large values")
        cluster.churn_without(cluster.nodes["n3"], SIZE_BYTES // 2, is_paused=False)
        cluster.snapshot()
        cluster.restart_all()
        cluster.check()
        cluster.flood("large values")  # the limit still applies after the restart
        cluster.release_one()
        assert max(cluster.take_peaks()) < 0.9
        fill_and_recover(cluster)


def test_log_is_freed_after_rocksdb_compaction_ran_out_of_space(tmp_path: Path) -> None:
    """RocksDB then cancels every compaction that is larger than the free space, even if it only deletes."""
    disk, filler = tmp_path / "disk", tmp_path / "disk" / "filler"
    with file_system(disk, SIZE_BYTES, "tmpfs"):
        path = make(disk / "data")
        entries = [entry._replace(payload=bytes(60_000)) for entry in singles(1, 500)]
        with opened(path) as log:
            for entry in entries:
                log.save(None, [entry])
            log.rocks.compact_range(ENTRIES_START, ENTRIES_END)
            filler.write_bytes(bytes(shutil.disk_usage(disk).free - (10 << 20)))
            for last in (1, 500):  # overlaps the whole log, which the compaction must rewrite
                log.rocks.put(entry_key(last), log.rocks.get(entry_key(last)))
            log.rocks.compact_range(ENTRIES_START, ENTRIES_END)
            assert log.is_compaction_stalled()
            take_snapshot(log.snapshot_directory, meta_at(499))
            log.compact(meta_at(499))
            reclaim_space(log)
            assert log.rocks.sst_bytes() < 1_000_000
            assert not log.is_compaction_stalled()
            newest_options = max(log.rocks.path.glob("OPTIONS-*"))
            assert "disable_auto_compactions=false" in newest_options.read_text()
            log.save(None, singles(501, 501))
        with opened(path) as log:
            assert all_entries(log) == [entries[-1], *singles(501, 501)]


def test_start_on_almost_full_disk_defers_compaction_until_snapshot(tmp_path: Path) -> None:
    """A compaction would take the space of the deleted ballast file, and fail a concurrent write."""
    disk, filler = tmp_path / "disk", tmp_path / "disk" / "filler"
    with file_system(disk, SIZE_BYTES, "tmpfs"):
        path = make(disk / "data")
        with opened(path) as log:
            log.rocks.stop_compactions()
            for entry in singles(1, 500):
                log.save(None, [entry._replace(payload=bytes(60_000))])
            for _ in range(4):  # files that overlap the whole log, so that a compaction is due
                for last in (1, 500):
                    log.rocks.put(entry_key(last), log.rocks.get(entry_key(last)))
                log.rocks.database.flush(True)
        filler.write_bytes(bytes(shutil.disk_usage(disk).free - (20 << 20)))
        with opened(path) as log:
            log.rocks.stop_compactions()  # waits for a running one
            assert log.rocks.database.property_int_value("rocksdb.background-errors") == 0
            take_snapshot(log.snapshot_directory, meta_at(499))
            log.compact(meta_at(499))
            reclaim_space(log)
            assert log.rocks.sst_bytes() < 1_000_000
            newest_options = max(log.rocks.path.glob("OPTIONS-*"))
            assert "disable_auto_compactions=false" in newest_options.read_text()


def test_files_of_deferred_compactions_do_not_block_writes(tmp_path: Path) -> None:
    Rocks(tmp_path / "db", options=log_options(create=True)).close()
    rocks = Rocks(tmp_path / "db", options=log_options(create=False), reserve_bytes=1 << 60)
    for _ in range(40):
        rocks.put(b"key", bytes(1 << 20))
        rocks.database.flush(True)
    assert rocks.database.property_value("rocksdb.num-files-at-level0") == "40"
    rocks.reopen()
    rocks.close()
    assert "writes because we have" not in (rocks.path / "LOG").read_text()


def test_lack_of_inodes_is_named_by_check_snapshot_and_start(tmp_path: Path) -> None:
    disk = tmp_path / "data"
    server = ServerProcess(tmp_path)
    assert server.data_dir == disk

    def use_up_inodes() -> None:
        for _ in range(os.statvfs(disk).f_favail):
            os.close(tempfile.mkstemp(dir=disk)[0])

    with file_system(disk, SIZE_BYTES, "tmpfs", inodes=200):
        try:
            with server.start().wire() as wire:
                use_up_inodes()
                error = wire.call("RAFT.SNAPSHOT")
                assert isinstance(error, ErrorReply)
                assert "inodes" in str(error)
        finally:
            server.discard()
        use_up_inodes()
        flags = ("serve", f"--data-dir={disk}", "--port=0")
        check = run(*COMMAND, *flags, "--check")
        assert (check.status, "only 0 inodes" in check.output) == (1, True)
        start = run(*COMMAND, *flags)
        assert (start.status, "run out of inodes" in start.errors) == (1, True)
        assert "free some space" not in start.errors
