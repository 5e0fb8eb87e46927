"""The vote file and the mark file: two small files next to the log that reveal lost data.

I/O layer. RocksDB recovers from a torn write at the end of its write-ahead log by dropping the tail, and a
corrupt last record can look like a torn write. These files ensure that such a loss is detected:

- `vote` contains the term and vote. It is synced before the RocksDB batch with the same data, and therefore
  before any vote is sent. If the two copies differ, the newer one wins.
- `mark` contains the term and last index of the log's last entry, and is written after each synced batch. It
  survives a process crash. A thread syncs it about once a second, so a power failure loses at most one second
  of updates. Invariant: the marked entry is in the log or covered by the newest snapshot.

Both are durable formats. Each file has two cells that are overwritten alternately, so a power failure during
a write never corrupts the only copy. A cell lies within one sector (at offset 0 or 4096), has a fixed size,
and ends with a CRC32 of all preceding bytes. Numbers are big endian.

    mark, 40 bytes   b"RLMK" | format, 1 byte | 3 zeros | serial, 8 bytes | term, 8 bytes | last index, 8
                     bytes | 4 zeros | CRC32. The cell with the higher serial is newer.
    vote, 512 bytes  b"RLVT" | format, 1 byte | 1 zero | length, 2 bytes | msgpack HardState | zeros |
                     CRC32. The cell with the later hard state is newer.

The mark is written through a memory mapping. A write() would dirty the file's inode each time, and the log's
sync would then have to journal the inode too (measured: 15 of 130 us).
"""

import mmap
import os
import struct
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final
from zlib import crc32

import msgspec

from resplock.errors import CorruptLog, StorageError, UnsupportedFormat
from resplock.raft.entries import HardState
from resplock.server.disk.files import (
    create_file,
    is_missing,
    reading_errors,
    storage_errors,
    sync_data,
)

FORMAT: Final = 1

_MARK_MAGIC: Final = b"RLMK"
_MARK_BODY: Final = struct.Struct(">4sB3xQQQ4x")
_MARK_BYTES: Final = 40
_VOTE_HEADER = struct.Struct(">4sBxH")
_VOTE_MAGIC = b"RLVT"
_VOTE_CELL_BYTES = 512
_OFFSETS: Final = (0, 4096)
_FILE_BYTES = 8192
_CRC_BYTES: Final = 4

VOTE_BYTES_MAX = _VOTE_CELL_BYTES - _VOTE_HEADER.size - _CRC_BYTES
"""The maximum size of an encoded hard state."""


@dataclass(frozen=True)
class LogEndMark:
    """The term and last index of a durable entry. Both are 0 before the first entry."""

    term: int = 0
    index: int = 0


class CorruptCell(CorruptLog):
    """A cell of the vote or mark file is corrupt. This error never leaves the package."""


def encode_mark(serial: int, term: int, index: int) -> bytes:
    """Encode a cell of the mark file. The cell with the higher serial is newer."""
    body = _MARK_BODY.pack(_MARK_MAGIC, FORMAT, serial, term, index)
    return body + crc32(body).to_bytes(_CRC_BYTES, "big")


def decode_mark(cell: bytes) -> tuple[int, LogEndMark]:
    """Return the serial and the mark in a cell. Raises CorruptCell or UnsupportedFormat."""
    _check_cell(cell, _MARK_BYTES, _MARK_MAGIC)
    _, _, serial, term, index = _MARK_BODY.unpack_from(cell)
    return serial, LogEndMark(term, index)


def encode_vote(hard_state: HardState) -> bytes:
    """Encode a cell of the vote file. Raises StorageError if the node ID does not fit."""
    body = msgspec.msgpack.encode(hard_state)
    if len(body) > VOTE_BYTES_MAX:
        raise StorageError(f"the node ID {hard_state.vote[:64]!r}... is too long for the vote file")
    cell = _VOTE_HEADER.pack(_VOTE_MAGIC, FORMAT, len(body)) + body
    cell = cell.ljust(_VOTE_CELL_BYTES - _CRC_BYTES, b"\0")
    return cell + crc32(cell).to_bytes(_CRC_BYTES, "big")


def decode_vote(cell: bytes) -> HardState:
    """Return the hard state in a cell. Raises CorruptCell or UnsupportedFormat."""
    _check_cell(cell, _VOTE_CELL_BYTES, _VOTE_MAGIC)
    _, _, length = _VOTE_HEADER.unpack_from(cell)
    body = cell[_VOTE_HEADER.size : _VOTE_HEADER.size + length]
    try:
        return msgspec.msgpack.decode(body, type=HardState)
    except msgspec.MsgspecError as error:
        raise CorruptCell(str(error)) from error


def _check_cell(cell: bytes, size: int, magic: bytes) -> None:
    if len(cell) != size:
        raise CorruptCell(f"it has {len(cell)} bytes instead of {size}")
    crc = crc32(cell[:-_CRC_BYTES])
    if cell[:4] != magic or crc.to_bytes(_CRC_BYTES, "big") != cell[-_CRC_BYTES:]:
        raise CorruptCell("it does not match its checksum")
    if cell[4] > FORMAT:
        raise UnsupportedFormat(
            f"it has format {cell[4]}, but this release supports only formats up to {FORMAT}"
        )


def newer(one: HardState, other: HardState) -> HardState:
    """Return the later of two hard states. Raises CorruptLog if they have different votes in one term."""
    if one.term == other.term and one.vote and other.vote and one.vote != other.vote:
        raise CorruptLog(
            f"there are two different votes in term {one.term}: for {one.vote!r} and for {other.vote!r}"
        )
    # Within a term, the state with a vote is the later one.
    return max(one, other, key=lambda state: (state.term, state.vote != ""))


def _two_cells(one: bytes, other: bytes) -> bytes:
    data = bytearray(_FILE_BYTES)
    for offset, cell in zip(_OFFSETS, (one, other), strict=True):
        data[offset : offset + len(cell)] = cell
    return bytes(data)


def _newest(data: bytes) -> tuple[int, LogEndMark]:
    """Return the serial and mark of the newest intact cell in a mark file's contents.

    Raises CorruptCell if no cell is intact, or UnsupportedFormat.
    """
    marks = []
    for offset in _OFFSETS:
        try:
            marks.append(decode_mark(data[offset : offset + _MARK_BYTES]))
        except CorruptCell:
            continue
    if not marks:
        raise CorruptCell("neither of its two copies matches its checksum")
    return max(marks, key=lambda pair: pair[0])


@final
class MarkFile:
    """The open mark file. `write` is on the hot path, and `sync` can run in another thread."""

    def __init__(self, path: Path) -> None:
        self.path = path
        with storage_errors(path, "open the log's mark"):
            self._fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
            try:
                if os.fstat(self._fd).st_size != _FILE_BYTES:
                    raise CorruptCell(f"the mark {path} does not have {_FILE_BYTES} bytes")
                self._bytes = mmap.mmap(self._fd, _FILE_BYTES)
            except BaseException:
                os.close(self._fd)
                raise
        self._serial = 0
        """The number of the latest write. Its lowest bit selects the cell."""
        self._synced_serial = 0
        """The latest serial that is known to be synced."""
        self._unsynced = False

    @staticmethod
    def create(path: Path) -> None:
        """Create the file with the mark of an empty log."""
        with storage_errors(path, "create the log's mark"):
            create_file(path, _two_cells(encode_mark(0, 0, 0), encode_mark(1, 0, 0)))

    def read(self) -> LogEndMark:
        """Return the newest intact mark. Raises CorruptCell if there is none, or UnsupportedFormat.

        This bypasses the memory mapping, so that a disk error raises CorruptLog instead of crashing the
        process.
        """
        with reading_errors(self.path, "read the log's mark"):
            data = os.pread(self._fd, _FILE_BYTES, 0)
        self._serial, mark = _newest(data)
        return mark

    def write(self, term: int, index: int) -> None:
        """Write the mark to the page cache, so it survives a process crash but not a power failure."""
        serial = self._serial + 1
        offset = _OFFSETS[serial & 1]
        self._bytes[offset : offset + _MARK_BYTES] = encode_mark(serial, term, index)
        self._serial = serial
        self._unsynced = True

    def write_durably(self, term: int, index: int) -> None:
        """Write the mark to both cells and sync them, even if another thread is syncing concurrently."""
        self.write(term, index)
        self.write(term, index)
        self._sync()

    def freeze(self) -> None:
        """Keep all later marks out of the file, because their entries are not stored."""
        self._bytes.close()
        self._bytes = mmap.mmap(-1, _FILE_BYTES)

    def is_missing(self) -> bool:
        """Return whether the file was deleted, moved, or replaced by another file.

        Inode numbers are unstable on some file systems. A file with a different inode number therefore counts
        as the same file, unless its mark is corrupt or older than the last synced mark.
        """
        if is_missing(self.path):
            return True
        try:
            with self.path.open("rb") as found:
                if os.path.samestat(os.fstat(found.fileno()), os.fstat(self._fd)):
                    return False
                data = found.read()
            return _newest(data)[0] < self._synced_serial
        except CorruptCell:
            return True
        except OSError:
            return False  # an I/O error does not show that the file is gone

    def sync(self) -> None:
        """Make the last mark durable, if it was written since the last sync."""
        if self._unsynced:
            self._sync()

    def _sync(self) -> None:
        serial = self._serial
        self._unsynced = False  # cleared first: a concurrent write needs another sync
        with storage_errors(self.path, "sync the log's mark"):
            sync_data(self._fd)
        self._synced_serial = serial

    def close(self) -> None:
        """Close the file without a sync."""
        self._bytes.close()
        os.close(self._fd)


class VoteFile:
    """The open vote file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        with storage_errors(path, "open the vote file"):
            self._fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        self._next_cell = 0
        self.corrupt_cells = 0
        """The number of corrupt cells that `read` found: at most one after a power failure."""

    @staticmethod
    def create(path: Path) -> None:
        """Create the file with the hard state of a node that has never voted."""
        cell = encode_vote(HardState())
        with storage_errors(path, "create the vote file"):
            create_file(path, _two_cells(cell, cell))

    def read(self) -> HardState:
        """Return the newest hard state. The next `write` uses the other cell.

        Raises CorruptCell if no cell is intact, CorruptLog if the cells contradict each other, or
        UnsupportedFormat.
        """
        states: dict[int, HardState] = {}
        for number, offset in enumerate(_OFFSETS):
            try:
                with reading_errors(self.path, "read the vote file"):
                    cell = os.pread(self._fd, _VOTE_CELL_BYTES, offset)
                states[number] = decode_vote(cell)
            except CorruptLog:
                self.corrupt_cells += 1
        if not states:
            raise CorruptCell("neither of its two copies matches its checksum")
        if len(states) == 1:
            (number,) = states
            self._next_cell = 1 - number
            return states[number]
        newest = newer(states[0], states[1])
        self._next_cell = 1 if newest == states[0] else 0
        return newest

    def write(self, hard_state: HardState) -> None:
        """Persist a hard state. One sync is enough, because the file's size never changes."""
        cell = encode_vote(hard_state)
        with storage_errors(self.path, "write and sync the vote file"):
            written = os.pwrite(self._fd, cell, _OFFSETS[self._next_cell])
            sync_data(self._fd)
        if written != len(cell):
            raise StorageError(f"{self.path}: only {written} bytes of the vote were written")
        self._next_cell = 1 - self._next_cell

    def close(self) -> None:
        os.close(self._fd)
