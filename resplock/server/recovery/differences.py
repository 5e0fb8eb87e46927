"""Save the keys on which a diverged node differed from the snapshot that resynced it.

I/O layer. Each such resync writes one file, with a line of JSON per differing key that holds its old and new
value. The file is the only record of the old values, because the older snapshots are deleted.

    <data directory>/differences/<unix time in ms>.jsonl
"""

from pathlib import Path

import msgspec

from resplock import limits
from resplock.resp.quoting import readable
from resplock.server.disk.files import (
    create_file,
    find_files,
    make_directory,
    storage_errors,
    sync_directory,
)
from resplock.server.disk.space import disk_space
from resplock.state.snapshots.diff import diff_tables
from resplock.state.table import LockTable

_SUFFIX = ".jsonl"
_DISK_SHARE_DIVISOR = 50
"""All files together take at most 2% of the file system."""


def _directory(data_directory: Path) -> Path:
    return data_directory / "differences"


def _files(directory: Path) -> list[Path]:
    """Return the files, oldest first."""
    found = [path for path in find_files(directory, f"*{_SUFFIX}") if path.stem.isdecimal()]
    return sorted(found, key=lambda path: int(path.stem))


def save(data_directory: Path, before: LockTable, after: LockTable, unix_ms: int) -> Path:
    """Write the differences between two state machines to a new file, and return its path.

    Neither state machine may change during the call. Old files are deleted. Raises StorageError.
    """
    lines: list[bytes] = []
    bytes_left = limits.DIFF_BYTES_MAX
    if total_bytes := disk_space(data_directory).total_bytes:
        bytes_left = min(bytes_left, total_bytes // _DISK_SHARE_DIVISOR // limits.DIFF_FILES_MAX)
    for count, difference in enumerate(diff_tables(before, after, readable)):
        line = msgspec.json.encode(difference)
        bytes_left -= len(line)
        if count == limits.DIFF_KEYS_MAX or bytes_left < 0:
            lines.append(b'{"has_more":true}')
            break
        lines.append(line)
    directory = _directory(data_directory)
    path = directory / f"{unix_ms}{_SUFFIX}"
    with storage_errors(path, "write it"):
        make_directory(directory)
        create_file(path, b"".join([line + b"\n" for line in lines]))
        sync_directory(directory)
        for old in _files(directory)[: -limits.DIFF_FILES_MAX]:
            old.unlink()
    return path


def last_unix_ms(data_directory: Path) -> int:
    """Return the Unix time in ms of the newest file, or 0 if none is known."""
    try:
        return max([int(path.stem) for path in _files(_directory(data_directory))], default=0)
    except OSError:
        return 0  # the files are only diagnostics, so they must not keep a node from starting
