"""Read RocksDB's write-ahead log (WAL), to detect whether RocksDB's recovery would drop part of it.

I/O layer, read-only. RocksDB recycles WAL files by overwriting them in place (see `rocks`), so old records
follow the new ones. It therefore treats the first invalid record as the end, even if a later record is valid.
Corruption in the middle would look like a torn tail, and all later records would be lost silently. This
module instead scans each file backward for its last complete batch.

The format is RocksDB's ("Write Ahead Log File Format" in its documentation): 32 KiB blocks, with records that
never cross a block boundary. Numbers are little endian.

    record   masked CRC32C, 4 bytes | length, 2 bytes | type, 1 byte | file number, 4 bytes | data
             The CRC covers the type and everything after it.
    type     5: a whole batch. 6, 7, 8: the first, a middle and the last fragment of a batch
    batch    sequence number of its first key, 8 bytes | number of keys, 4 bytes | ...
             The batch that RocksDB adds after dropping a torn tail has 0 keys.

The file number distinguishes current records from those left by an earlier use of the file.
"""

import re
import struct
from pathlib import Path

import google_crc32c

from resplock.server.disk.files import find_files

BLOCK_BYTES = 32 * 1024
WHOLE, FIRST, MIDDLE, LAST = 5, 6, 7, 8

_HEADER = struct.Struct("<IHBI")
_BATCH_HEADER = struct.Struct("<QI")
_TYPE_OFFSET = 6
_MASK_DELTA = 0xA282EAD8
"""RocksDB masks a stored CRC by rotating it and adding this constant, so that CRCs over CRCs stay strong."""


def files(directory: Path) -> list[Path]:
    """Return a database's WAL files, oldest first, including files that are waiting to be recycled.

    Raises OSError if the directory cannot be listed.
    """
    return [path for path in find_files(directory, "*.log") if path.stem.isdigit()]


def file(directory: Path, number: int) -> Path:
    """Return the path of the WAL file with this number."""
    return directory / f"{number:06d}.log"


def newest_sequence(directory: Path) -> int:
    """Return the highest sequence number of any complete batch in a database's WAL, or 0."""
    found = (newest_sequence_in(path.read_bytes(), int(path.stem)) for path in files(directory))
    return max(found, default=0)


def newest_sequence_in(data: bytes, number: int) -> int:
    """Return the last sequence number of the last complete batch in WAL file `number`, or 0."""
    number_pattern = re.escape(struct.pack("<I", number & 0xFFFFFFFF))
    # Find the possible starts of a batch: the type WHOLE or FIRST, followed by this file's number.
    starts = [
        match.start() - _TYPE_OFFSET
        for match in re.finditer(rb"[\x05\x06]" + number_pattern, data, re.DOTALL)
    ]
    for start in reversed(starts):
        batch = _batch_at(data, start, number)
        if batch is not None and len(batch) >= _BATCH_HEADER.size:
            sequence, count = _BATCH_HEADER.unpack_from(batch)
            return int(sequence) + int(count) - 1
    return 0


def _batch_at(data: bytes, start: int, number: int) -> bytes | None:
    """Return the batch whose first record begins at `start`, or None if any part of it is invalid."""
    parts = []
    kinds = (WHOLE, FIRST)
    while True:
        record = _record_at(data, start, number)
        if record is None or record[0] not in kinds:
            return None
        kind, part = record
        parts.append(part)
        if kind in (WHOLE, LAST):
            return b"".join(parts)
        kinds = (MIDDLE, LAST)
        start += _HEADER.size + len(part)
        if BLOCK_BYTES - start % BLOCK_BYTES < _HEADER.size:
            start += BLOCK_BYTES - start % BLOCK_BYTES  # skip the block's zero padding


def _record_at(data: bytes, start: int, number: int) -> tuple[int, bytes] | None:
    """Return the type and the data of the record that begins at `start`, or None if it is invalid."""
    if start < 0 or start + _HEADER.size > len(data):
        return None
    masked, length, kind, file_number = _HEADER.unpack_from(data, start)
    end = start + _HEADER.size + length
    bytes_left = BLOCK_BYTES - start % BLOCK_BYTES
    if file_number != number & 0xFFFFFFFF or _HEADER.size + length > bytes_left or end > len(data):
        return None
    # Undo RocksDB's masking of the CRC.
    rotated = (masked - _MASK_DELTA) & 0xFFFFFFFF
    crc = (rotated >> 17 | rotated << 15) & 0xFFFFFFFF
    if google_crc32c.value(data[start + _TYPE_OFFSET : end]) != crc:
        return None
    return kind, data[start + _HEADER.size : end]
