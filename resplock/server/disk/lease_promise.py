"""Persist how long this node promises to ignore candidates after a heartbeat, for leader leases.

I/O layer. A leader relies on a voter's promise for its full duration, even if the voter restarts; see
`raft.lease`. A node that restarts with a shorter --election-timeout-ms, or without --leader-lease, must
therefore honor its old promise first.

Invariant: before the node makes a promise, the file holds a duration that is at least as long.
"""

from __future__ import annotations

from pathlib import Path

from resplock.errors import StorageError
from resplock.server.disk.files import exists, replace_file, storage_errors

_FILE = "promise"


class LeasePromise:
    """The `promise` file in the data directory."""

    def __init__(self, directory: Path, promise_ms: int) -> None:
        """promise_ms: the promise duration from now on, or 0 without leases. Raises StorageError."""
        self._path = directory / _FILE
        self._promise_ms = promise_ms
        self.previous_ms = self._read()
        """The promise duration of the previous run, which the node must still honor."""
        if promise_ms > self.previous_ms:
            self._write()

    def expire_previous(self) -> None:
        """Discard the previous run's promise, which has expired. Raises StorageError."""
        # Otherwise, the file already has the current duration.
        if self._promise_ms < self.previous_ms:
            self.previous_ms = self._promise_ms
            self._write()

    def _read(self) -> int:
        with storage_errors(self._path, "read it"):
            text = self._path.read_text() if exists(self._path) else "0"
        try:
            return int(text)
        except ValueError:
            raise StorageError(
                f"{self._path}: is corrupt: it is not a number of milliseconds"
            ) from None

    def _write(self) -> None:
        with storage_errors(self._path, "write it"):
            replace_file(self._path, b"%d\n" % self._promise_ms)
