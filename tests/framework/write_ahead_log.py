"""Inspect and corrupt RocksDB's write-ahead log files."""

import re
import struct
from pathlib import Path

import google_crc32c


def newest_file(rocksdb: Path) -> Path:
    """Return the active write-ahead log file."""
    return max(file for file in rocksdb.glob("*.log") if file.stat().st_size)


def end(file: Path) -> int:
    """Return the end offset of the file's records. Zeros follow, or stale records if the file was
    recycled."""
    data, number, found = file.read_bytes(), int(file.stem), 0
    header = re.compile(rb"[\5-\x08]" + re.escape(struct.pack("<I", number)), re.DOTALL)
    for match in header.finditer(data):
        begin = match.start() - 6
        found = max(found, begin + 11 + int.from_bytes(data[begin + 4 : begin + 6], "little"))
    return found


def record(number: int, batch: bytes) -> bytes:
    """Encode a batch as one record of the log file with this number."""
    body = struct.pack("<BI", 5, number) + batch
    crc = google_crc32c.value(body)
    masked = ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF
    return struct.pack("<IH", masked, len(batch)) + body


def flip_bit(file: Path) -> None:
    """Flip one bit in the middle of the file's records."""
    data = bytearray(file.read_bytes())
    data[end(file) // 2] ^= 16
    file.write_bytes(data)


def truncate_half(file: Path) -> None:
    """Drop the second half of the file's records."""
    file.write_bytes(file.read_bytes()[: end(file) // 2])
