"""The ballast file: allocated space that an operator can delete to start a node on a full disk.

I/O layer. A node needs free space to start, because RocksDB first rewrites its write-ahead log. The node
never deletes the file itself: under a supervisor that restarts it, whatever filled the disk would take that
space too.

The file has no content that matters.

    <data directory>/ballast
"""

import contextlib
import os
import threading
from pathlib import Path

import structlog

from resplock.server.disk.budget import DiskBudget
from resplock.server.disk.files import exists
from resplock.server.disk.space import disk_space

logger = structlog.get_logger()

_FILE_NAME = "ballast"
_CHECK_INTERVAL_S = 60
_SMALL_DISK_BYTES = 2 << 30
"""On a larger disk, the file is created only after `_CHECK_INTERVAL_S`. Test suites start thousands of
short-lived servers, whose ballast files would add up.
"""
_FREE_SPACE_FACTOR = 4
"""The file is created only if this many times its size is free, so a restart does not undo a deletion."""


def allocated_bytes(directory: Path) -> int:
    """Return the space that deleting a data directory's ballast file would free."""
    try:
        return (directory / _FILE_NAME).stat().st_blocks * 512  # always in 512-byte units
    except OSError:
        return 0


def create(directory: Path, size_bytes: int) -> None:
    """Create the ballast file, unless it exists or space is short. Raises OSError."""
    path = directory / _FILE_NAME
    if exists(path) and path.stat().st_size >= size_bytes:
        return
    if not disk_space(directory).has_room(_FREE_SPACE_FACTOR * size_bytes):
        return
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        if hasattr(os, "posix_fallocate"):
            os.posix_fallocate(fd, 0, size_bytes)
        else:  # macOS
            with open(fd, "wb", closefd=False) as file:
                file.write(bytes(size_bytes))
    except OSError:
        with contextlib.suppress(OSError):
            path.unlink()
        raise
    finally:
        os.close(fd)


class BallastKeeper:
    """Creates the ballast file in a thread, and again after an operator has deleted it."""

    def __init__(self, directory: Path, budget: DiskBudget) -> None:
        self._directory = directory
        self._budget = budget
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="ballast", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        if self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        delay_s = 0 if self._budget.size_bytes <= _SMALL_DISK_BYTES else _CHECK_INTERVAL_S
        has_warned = False
        while not self._stop.wait(delay_s):
            delay_s = _CHECK_INTERVAL_S
            try:
                create(self._directory, self._budget.ballast_bytes)
            except OSError as error:
                if not has_warned:
                    logger.warning("failed to create the ballast file", reason=str(error))
                has_warned = True
