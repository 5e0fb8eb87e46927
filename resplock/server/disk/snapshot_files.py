"""Write, verify, read and delete snapshot files.

I/O layer. A worker thread writes the files; snapshots never go through RocksDB. Invariant: a file with a
snapshot's name is complete and synced. `verify` checks the whole file before it is used, and `read` checks
each chunk again as it returns it.

The durable format (numbers are big endian):

    <index, 20 digits>-<term, 20 digits>.snapshot
    header   b"RLSN" | format, 1 byte | metadata length, 4 bytes | msgpack SnapshotMeta | CRC32
    chunk    length, 4 bytes, not 0 | CRC32 of the length and the data | data
    trailer  4 zeros | chunk count, 8 bytes | total data length, 8 bytes | CRC32 of the chunks' 4-byte CRCs
             | CRC32 of the trailer
"""

import contextlib
import itertools
import os
import struct
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import msgspec
from msgspec.structs import replace

from resplock.errors import CorruptSnapshot, StorageError, UnsupportedFormat
from resplock.raft.entries import SnapshotMeta
from resplock.server.disk.files import (
    find_files,
    make_directory,
    storage_errors,
    sync_data,
    sync_directory,
    sync_file,
    write_all,
)

FORMAT = 1
SNAPSHOTS_KEPT = 2
"""The number of snapshots to keep: the newest, and one fallback."""
CHUNK_BYTES_MAX = 64 << 20
"""The maximum chunk size. It fits the largest record (a lock with `limits.HOLDERS_PER_LOCK` holders with
maximum-length owners and metadata), and limits the memory that a corrupt length field can allocate.
"""
SYNC_EVERY_BYTES = 4 << 20
"""The writer syncs after this many bytes, so that a large final sync does not stall the log's syncs."""

_SUFFIX = ".snapshot"
_CORRUPT_SUFFIX = ".damaged"
_UNFINISHED_SUFFIX = ".tmp"
_MAGIC = b"RLSN"
_META_BYTES_MAX = 1 << 20
_HEADER = struct.Struct(">4sBI")
_TRAILER = struct.Struct(">IQQI")
_U32 = struct.Struct(">I")

_serials = itertools.count()
"""Makes the names of temporary files unique, even for two writers of the same snapshot."""


@dataclass(frozen=True, order=True)
class SnapshotFile:
    """A snapshot file, described by its name. Sorts by age, oldest first."""

    index: int
    term: int
    path: Path


def snapshot_path(directory: Path, meta: SnapshotMeta) -> Path:
    """Return a snapshot's path. In this module, `directory` is always the snapshot directory."""
    return directory / f"{meta.index:020d}-{meta.term:020d}{_SUFFIX}"


def list_snapshots(directory: Path) -> list[SnapshotFile]:
    """Return the complete snapshots, oldest first. Only the file names are read. Raises StorageError."""
    with storage_errors(directory, "list the snapshots"):
        return _parse_names(find_files(directory, f"*{_SUFFIX}"))


def _parse_names(paths: list[Path]) -> list[SnapshotFile]:
    found = []
    for path in paths:
        index, _, term = path.name.removesuffix(_SUFFIX).partition("-")
        if index.isdecimal() and term.isdecimal():
            found.append(SnapshotFile(int(index), int(term), path))
    return sorted(found)


def encode_header(meta: SnapshotMeta) -> bytes:
    body = msgspec.msgpack.encode(meta)
    header = _HEADER.pack(_MAGIC, FORMAT, len(body)) + body
    return header + _U32.pack(zlib.crc32(header))


class SnapshotWriter:
    """Writes one snapshot from a worker thread, without buffering data between calls.

    The snapshot exists only after `commit` has returned. An earlier crash leaves a temporary file, which
    `remove_unfinished` deletes.
    """

    def __init__(self, directory: Path, meta: SnapshotMeta) -> None:
        self._directory = directory
        self.path = snapshot_path(directory, meta)
        name = f"{self.path.name}.{next(_serials)}{_UNFINISHED_SUFFIX}"
        self._unfinished = self.path.with_name(name)
        self._chunks = 0
        self._chunk_bytes = 0
        self._crc_of_crcs = 0
        self._bytes = 0
        self._unsynced_bytes = 0
        self._fd = -1
        with self._errors():
            make_directory(self._unfinished.parent)
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
            self._fd = os.open(self._unfinished, flags, 0o600)
        try:
            self._append(encode_header(meta))
        except StorageError:
            self.abort()
            raise

    def write(self, chunk: bytes) -> None:
        """Append a chunk of 1 to `CHUNK_BYTES_MAX` bytes. After a StorageError, call `abort`."""
        assert 0 < len(chunk) <= CHUNK_BYTES_MAX, "an empty or oversized chunk"
        length = _U32.pack(len(chunk))
        crc = _U32.pack(zlib.crc32(chunk, zlib.crc32(length)))
        self._append(length + crc)
        self._append(chunk)
        self._chunks += 1
        self._chunk_bytes += len(chunk)
        self._crc_of_crcs = zlib.crc32(crc, self._crc_of_crcs)

    def commit(self) -> int:
        """Make the snapshot durable under its final name, delete obsolete ones, and return its size."""
        trailer = _TRAILER.pack(0, self._chunks, self._chunk_bytes, self._crc_of_crcs)
        self._append(trailer + _U32.pack(zlib.crc32(trailer)))
        with self._errors():
            sync_file(self._fd)
            fd, self._fd = self._fd, -1
            os.close(fd)
            os.rename(self._unfinished, self.path)
            sync_directory(self.path.parent)
        remove_old(self._directory)
        # Quarantined snapshots are kept only until there is a new intact one.
        _remove(_find_for_cleanup(self._directory, _CORRUPT_SUFFIX))
        return self._bytes

    def abort(self) -> None:
        """Discard an uncommitted snapshot and delete its file. Idempotent, and safe to call at any time."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
            with contextlib.suppress(OSError):
                os.unlink(self._unfinished)

    def _append(self, data: bytes) -> None:
        assert self._fd >= 0, "the snapshot was committed or aborted"
        with self._errors():
            write_all(self._fd, data)
            self._bytes += len(data)
            self._unsynced_bytes += len(data)
            if self._unsynced_bytes >= SYNC_EVERY_BYTES:
                sync_data(self._fd)
                self._unsynced_bytes = 0

    def _errors(self) -> contextlib.AbstractContextManager[None]:
        return storage_errors(self.path, "write the snapshot")


def read(directory: Path, meta: SnapshotMeta) -> Iterator[bytes]:
    """Yield the chunks of a snapshot, as `read_file` returns them."""
    return read_file(snapshot_path(directory, meta), meta)[1]


def read_file(
    path: Path, expected: SnapshotMeta | None = None
) -> tuple[SnapshotMeta, Iterator[bytes]]:
    """Return the metadata of a snapshot file with any name, and an iterator that verifies each chunk.

    The file is opened immediately, so it can be replaced or deleted while it is read. Raises CorruptSnapshot
    if the file is corrupt or its metadata differs from `expected`. The iterator can raise it too, so do not
    rely on the chunks until the iterator is exhausted.
    """
    return read_stream(_open(path), path, expected)


def read_stream(
    file: BinaryIO, path: Path, expected: SnapshotMeta | None = None
) -> tuple[SnapshotMeta, Iterator[bytes]]:
    """Read an open file like `read_file`, and close it at the end. `path` is used only in errors."""
    try:
        found = _read_header(file, path)
        # A sender of release 0.12 passes the file on, but drops the upgrade delay from its offer.
        without_delay = replace(found.configuration, upgrade_delay=None)
        if expected not in (None, found, replace(found, configuration=without_delay)):
            raise _corrupt(path, f"its header says {found}, not {expected}")
    except BaseException:
        file.close()
        raise
    return found, _chunks(file, path)


def verify(path: Path) -> SnapshotMeta:
    """Verify a whole snapshot file and return its metadata. Raises CorruptSnapshot or UnsupportedFormat."""
    with _open(path) as file:
        meta = _read_header(file, path)
        if path.name != snapshot_path(path.parent, meta).name:
            raise _corrupt(path, f"its header says index {meta.index}, term {meta.term}")
        for _ in _chunks(file, path):
            pass
    return meta


def remove_old(directory: Path) -> None:
    """Delete all but the newest `SNAPSHOTS_KEPT` snapshots."""
    files = _parse_names(_find_for_cleanup(directory, _SUFFIX))
    _remove([file.path for file in files[:-SNAPSHOTS_KEPT]])


def remove_before(directory: Path, meta: SnapshotMeta) -> None:
    """Delete the snapshots that are older than `meta`."""
    files = _parse_names(_find_for_cleanup(directory, _SUFFIX))
    _remove([file.path for file in files if file.index < meta.index])


def remove_unfinished(directory: Path) -> None:
    """Delete the temporary files left by a crash. Call only at startup, when no writer is active."""
    _remove(_find_for_cleanup(directory, _UNFINISHED_SUFFIX))


def quarantine(path: Path) -> None:
    """Rename a corrupt snapshot so that it is not used. The next completed snapshot deletes it."""
    with storage_errors(path, "rename the corrupt snapshot"):
        os.rename(path, path.with_name(path.name + _CORRUPT_SUFFIX))
        sync_directory(path.parent)


def _find_for_cleanup(directory: Path, suffix: str) -> list[Path]:
    """Return the files with a suffix. If the listing fails, they are left for the next cleanup."""
    try:
        return find_files(directory, f"*{suffix}")
    except OSError:
        return []


def _remove(paths: list[Path]) -> None:
    for path in paths:
        with storage_errors(path, "remove it"):
            path.unlink(missing_ok=True)


def _open(path: Path) -> BinaryIO:
    try:
        return path.open("rb")
    except FileNotFoundError as error:
        raise _corrupt(path, "the file does not exist") from error
    except OSError as error:
        raise StorageError(f"{path}: cannot open the snapshot: {error.strerror}.") from error


def _corrupt(path: Path, what: str) -> CorruptSnapshot:
    return CorruptSnapshot(f"{path}: the snapshot is corrupt: {what}.")


def _read_exactly(file: BinaryIO, count: int, path: Path) -> bytes:
    try:
        data = file.read(count)
    except OSError as error:
        raise _corrupt(path, f"the disk reports: {error.strerror}") from error
    if len(data) != count:
        raise _corrupt(path, "it is truncated")
    return data


def _read_header(file: BinaryIO, path: Path) -> SnapshotMeta:
    fixed = _read_exactly(file, _HEADER.size, path)
    magic, version, length = _HEADER.unpack(fixed)
    if magic != _MAGIC or length > _META_BYTES_MAX:
        raise _corrupt(path, "it has no valid snapshot header")
    body = _read_exactly(file, length, path)
    if _read_exactly(file, _U32.size, path) != _U32.pack(zlib.crc32(fixed + body)):
        raise _corrupt(path, "its header does not match its checksum")
    if version > FORMAT:
        raise UnsupportedFormat(
            f"{path}: the snapshot has format {version}, but this release supports only formats up to "
            f"{FORMAT}. Start the release that wrote it, or a later one."
        )
    try:
        return msgspec.msgpack.decode(body, type=SnapshotMeta)
    except msgspec.MsgspecError as error:
        raise _corrupt(path, f"its header cannot be decoded: {error}") from error


def _chunks(file: BinaryIO, path: Path) -> Iterator[bytes]:
    chunks = chunk_bytes = crc_of_crcs = 0
    with file:
        while True:
            prefix = _read_exactly(file, _U32.size, path)
            (length,) = _U32.unpack(prefix)
            if length == 0:
                break  # the trailer starts with four zeros
            if length > CHUNK_BYTES_MAX:
                raise _corrupt(path, f"chunk {chunks} claims {length} bytes")
            crc = _read_exactly(file, _U32.size, path)
            chunk = _read_exactly(file, length, path)
            if _U32.pack(zlib.crc32(chunk, zlib.crc32(prefix))) != crc:
                raise _corrupt(path, f"chunk {chunks} does not match its checksum")
            chunks += 1
            chunk_bytes += length
            crc_of_crcs = zlib.crc32(crc, crc_of_crcs)
            yield chunk
        trailer = prefix + _read_exactly(file, _TRAILER.size - _U32.size, path)
        if _read_exactly(file, _U32.size, path) != _U32.pack(zlib.crc32(trailer)):
            raise _corrupt(path, "its trailer does not match its checksum")
        if _TRAILER.unpack(trailer) != (0, chunks, chunk_bytes, crc_of_crcs):
            raise _corrupt(path, "its chunks do not match its trailer")
        if file.read(1):
            raise _corrupt(path, "there is data after its trailer")
