"""Persist how long this node promises to ignore candidates after a heartbeat, for leader leases.

I/O layer. A leader relies on a voter's promise for its full duration, even if the voter restarts; see
`raft.lease`. A node that restarts with a shorter --election-timeout-ms, or without --leader-lease, must
therefore honor its old promise first.

Invariant: before the node makes a promise, the file holds a duration that is at least as long.
"""

from pathlib import Path

from resplock.server.disk.small_files import PROMISE


class LeasePromise:
    """The `promise` file in the data directory."""

    def __init__(self, directory: Path, promise_ms: int) -> None:
        """promise_ms: the promise duration from now on, or 0 without leases. Raises StorageError."""
        self._directory = directory
        self._promise_ms = promise_ms
        self.previous_ms = PROMISE.read(directory) or 0
        """The promise duration of the previous run, which the node must still honor."""
        if promise_ms > self.previous_ms:
            PROMISE.write(self._directory, self._promise_ms)

    def expire_previous(self) -> None:
        """Discard the previous run's promise, which has expired. Raises StorageError."""
        # Otherwise, the file already has the current duration.
        if self._promise_ms < self.previous_ms:
            self.previous_ms = self._promise_ms
            PROMISE.write(self._directory, self._promise_ms)
