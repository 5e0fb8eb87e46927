"""Reading RocksDB's write-ahead log without RocksDB."""

import random
from pathlib import Path

import pytest

from resplock.server.disk import wal
from resplock.server.disk.rocks import Rocks, log_options, new_batch

pytestmark = pytest.mark.standard


@pytest.fixture
def database(tmp_path: Path) -> Rocks:
    return Rocks(tmp_path / "rocksdb", options=log_options(create=True))


@pytest.mark.parametrize("overwrites", [False, True])
def test_newest_sequence_matches_last_written_batch(database: Rocks, overwrites: bool) -> None:
    if overwrites:
        database.preallocate_wal()
    rng = random.Random(7)
    sequence = wal.newest_sequence(database.path)
    for number in range(200):
        batch = new_batch()
        keys = rng.randint(1, 5)
        for key in range(keys):
            size = rng.choice([0, 1, 100, 5_000, 32_700, 100_000]) + rng.randint(0, 80)
            batch.put(b"%d/%d" % (number, key), rng.randbytes(size))
        database.write(batch)
        sequence += keys
        if number % 8 == 0:
            assert wal.newest_sequence(database.path) == sequence
    assert wal.newest_sequence(database.path) == sequence


def test_corrupt_or_truncated_batch_is_ignored(database: Rocks) -> None:
    database.put(b"a", b"1")
    database.put(b"b", bytes(100_000))
    (file,) = database.path.glob("*.log")
    data, number = file.read_bytes(), int(file.stem)
    assert wal.newest_sequence_in(data, number) == 2
    for offset in range(60, len(data), 4_999):
        damaged = bytearray(data)
        damaged[offset] ^= 16
        assert wal.newest_sequence_in(bytes(damaged), number) == 1
    for length in (60, 32_768, 65_536, 99_000, len(data) - 1):
        assert wal.newest_sequence_in(data[:length], number) == 1


@pytest.mark.parametrize("data", [b"", b"\0" * 70_000, b"\5" * 70_000, b"\6\1\0\0\0" * 9_000])
def test_data_without_batch_has_sequence_zero(data: bytes) -> None:
    assert wal.newest_sequence_in(data, 1) == 0


def test_old_records_in_reused_file_are_ignored(database: Rocks) -> None:
    database.put(b"a", b"1")
    (file,) = database.path.glob("*.log")
    assert wal.newest_sequence_in(file.read_bytes(), int(file.stem)) == 1
    assert wal.newest_sequence_in(file.read_bytes(), int(file.stem) + 1) == 0


def test_directory_without_wal_has_sequence_zero(tmp_path: Path) -> None:
    assert wal.newest_sequence(tmp_path) == 0
