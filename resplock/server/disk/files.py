"""Crash-safe file operations, and the conversion of their errors.

I/O layer. The other modules use these functions for the files in the data directory outside RocksDB.

Invariants: after a power failure, a replaced file has either its old or its new contents. A failed write or
sync is never retried, because the kernel may have dropped the pages and marked them clean (Rebello et al.,
"Can Applications Recover from fsync Failures?", ATC 2020).

A check that fails is not evidence that a file is absent. `Path.exists`, `is_dir`, `is_file` and `glob` hide
some errors, and more of them in each Python version, so the server uses `exists` and `find_files` instead.
"""

import contextlib
import errno
import fcntl
import os
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from resplock.errors import CorruptLog, StorageError
from resplock.server.disk.space import disk_space

F_FULLFSYNC: int = getattr(fcntl, "F_FULLFSYNC", 0)
"""The fcntl command that syncs a file and then flushes the drive's whole cache, or 0 if there is none.

Only macOS has it, and there fsync leaves the data in that cache.
"""
DISK_FULL = (
    "The disk is full: free some space and start again. No acknowledged data is lost. If the data directory "
    "has a file named `ballast`, you can delete it."
)
NO_INODES = (
    "The file system has run out of inodes (see `df -i`): delete some files of any size and start again. No "
    "acknowledged data is lost."
)
NOT_PERMITTED = (
    "Give the user that runs resplock (uid {uid}) read and write permission, then start again."
)
READ_ONLY = (
    "The path is read-only for this process. A systemd service can write only below its StateDirectory "
    "and ReadWritePaths."
)
NO_DESCRIPTORS = "Raise the open file limit (ulimit -n), then start again."
CHECK_PATH = "Check the path."
FILE_DELETED = (
    "A file was deleted while the node was running: exclude the data directory from cleanup jobs, then start "
    "again. The node verifies its log at startup."
)
NO_DIRECTORY_SYNC = (
    "The file system cannot sync directories, so a power failure could lose files. Use a local file system, "
    "such as ext4 or XFS."
)
DISK_FAILED = (
    "The state of the data on disk is now unknown, so the operation is not retried. Check the kernel "
    "log for device errors, then start again."
)


DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
"""The errno values for a full disk, an exceeded quota, and a file that is too large."""
UNREADABLE_ERRNOS = (errno.EIO, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO))
"""The errno values for an unreadable part of the disk. Its data is lost, so this counts as corruption.
Only Linux has EUCLEAN.
"""


def advice(code: int | None, path: Path) -> str:
    """Return what an operator can do about an OSError with this errno at `path`."""
    if code == errno.ENOSPC and (space := disk_space(path)).lacks_inodes:
        if space.lacks_only_inodes:
            return NO_INODES
        # XFS allocates inodes from its free space, so a full disk lacks both.
        return f"{DISK_FULL} The file system has also run out of inodes (see `df -i`)."
    if code in DISK_FULL_ERRNOS:
        return DISK_FULL
    if code == errno.EROFS:
        return READ_ONLY
    if code in (errno.EACCES, errno.EPERM):
        return NOT_PERMITTED.format(uid=os.geteuid())
    if code in (errno.EMFILE, errno.ENFILE):
        return NO_DESCRIPTORS
    if code in (errno.ENOENT, errno.ENOTDIR, errno.EEXIST, errno.ENAMETOOLONG, errno.ELOOP):
        return CHECK_PATH
    return DISK_FAILED


@contextlib.contextmanager
def storage_errors(path: Path, action: str) -> Iterator[None]:
    """Convert an OSError to a StorageError that names the path, the failed operation and a remedy."""
    try:
        yield
    except OSError as error:
        reason = error.strerror or str(error)
        text = f"{path}: cannot {action}: {reason}. {advice(error.errno, path)}"
        raise StorageError(text) from error


@contextlib.contextmanager
def reading_errors(path: Path, action: str) -> Iterator[None]:
    """Convert errors like `storage_errors`, but raise CorruptLog if the disk is unreadable."""
    try:
        yield
    except OSError as error:
        if error.errno in UNREADABLE_ERRNOS:
            raise CorruptLog(f"cannot {action} {path}: {error.strerror}") from error
        with storage_errors(path, action):
            raise


def exists(path: Path) -> bool:
    """Return whether `path` exists. Raises OSError if that cannot be determined."""
    try:
        os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


def is_missing(path: Path) -> bool:
    """Return whether `path` definitely does not exist. Other errors, such as EIO, return False."""
    try:
        return not exists(path)
    except OSError:
        return False


def find_files(directory: Path, pattern: str) -> list[Path]:
    """Return the matching entries of a directory, sorted. Raises OSError, unless it does not exist."""
    try:
        names = os.listdir(directory)
    except FileNotFoundError, NotADirectoryError:
        return []
    return [directory / name for name in sorted(names) if fnmatchcase(name, pattern)]


def write_all(fd: int, data: bytes) -> None:
    """Write all bytes at the file's current position."""
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]


def sync_file(fd: int) -> None:
    """Make a file's contents and metadata survive a power failure."""
    if F_FULLFSYNC:
        fcntl.fcntl(fd, F_FULLFSYNC)
    else:
        os.fsync(fd)


def sync_data(fd: int) -> None:
    """Sync a file's contents, and the metadata that is needed to read them."""
    getattr(os, "fdatasync", sync_file)(fd)  # macOS has no fdatasync


def sync_directory(path: Path) -> None:
    """Sync a directory, which makes the creation, renaming and removal of its files durable.

    Raises OSError, or StorageError if the file system does not support this.
    """
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        sync_file(fd)
    except OSError as error:
        if error.errno in (errno.EINVAL, errno.ENOTSUP, errno.ENOSYS):
            raise StorageError(f"{path}: {error.strerror}. {NO_DIRECTORY_SYNC}") from error
        raise
    finally:
        os.close(fd)


def create_file(path: Path, data: bytes) -> None:
    """Write a new file with mode 0600 and sync it. Its name is durable once its directory is synced."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        write_all(fd, data)
        sync_file(fd)
    finally:
        os.close(fd)


def replace_file(path: Path, data: bytes) -> None:
    """Replace the contents of a file atomically and durably."""
    new = path.with_name(path.name + ".new")
    create_file(new, data)
    os.rename(new, path)
    sync_directory(path.parent)


def make_directory(path: Path) -> None:
    """Create a directory with mode 0700, and any missing parents, durably."""
    if os.path.isdir(path):
        return
    if not exists(path.parent):
        make_directory(path.parent)
    path.mkdir(mode=0o700, exist_ok=True)
    sync_directory(path.parent)
