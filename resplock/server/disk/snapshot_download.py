"""Serves snapshot files in parts, for RAFT.READ.

I/O layer. A busy node can delete a snapshot before a backup over a slow link has finished, and every retry
would fail in the same way. The file therefore stays open while it is being read. Only one does, so downloads
keep at most one deleted snapshot on the disk.
"""

import asyncio
from pathlib import Path
from typing import BinaryIO

from resplock import limits


class SnapshotDownload:
    """The snapshot file that clients are reading."""

    def __init__(self) -> None:
        self._file: BinaryIO | None = None
        self._idle_timer: asyncio.TimerHandle | None = None

    def read(self, path: Path, offset: int) -> bytes:
        """Return up to `SNAPSHOT_PART_BYTES` of a snapshot file from `offset`. Raises FileNotFoundError."""
        kept = self._file
        try:
            # Prefer the path, because a resync can replace a snapshot with another of the same name.
            file: BinaryIO = path.open("rb")
        except FileNotFoundError:
            if kept is None or kept.name != str(path):
                raise
            file = kept
        file.seek(offset)
        part = file.read(limits.SNAPSHOT_PART_BYTES)
        if kept is not None and kept.name != file.name:
            file.close()  # an earlier download is still running
        else:
            self._keep(file)
            if not part:
                self._keep(None)
        return part

    def _keep(self, file: BinaryIO | None) -> None:
        """Make `file` the open one, until it has been idle for too long."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        if self._file is not None and self._file is not file:
            self._file.close()
        self._file = file
        if file is not None:
            idle_s = limits.SNAPSHOT_DOWNLOAD_IDLE_MS / 1000
            self._idle_timer = asyncio.get_running_loop().call_later(idle_s, self._keep, None)
