"""Measures the log that a stuck node has received but cannot apply, and therefore cannot compact.

Pure. Only committed entries count, because they are never truncated. They are read from the log, and not
counted as they arrive, so that the measure survives a restart and costs a healthy node nothing.
"""

from typing import final

from resplock.raft.core import RaftCore
from resplock.raft.log import entry_bytes
from resplock.types import Index

_BYTES_PER_UPDATE = 8 << 20
"""After a restart, the entries come from the disk, so one update must not read all of them."""


@final
class UnappliedBytes:
    """The size of the committed entries after the applied index."""

    __slots__ = ("_applied_index", "_bytes", "_bytes_max", "_core", "_counted_index")

    def __init__(self, core: RaftCore, bytes_max: int) -> None:
        self._core = core
        self._bytes_max = bytes_max
        self._applied_index = self._counted_index = self._bytes = 0

    @property
    def is_over_limit(self) -> bool:
        """Whether the entries had reached the limit at the last `update`, and none was applied since."""
        return self._bytes >= self._bytes_max and self._applied_index == self._core.applied_index

    def update(self) -> None:
        """Count the entries that were committed since the last call. Call this in each tick while stuck."""
        core = self._core
        # The node is stuck at another entry than last time, so count again from there.
        if self._applied_index != core.applied_index:
            self._applied_index = self._counted_index = core.applied_index
            self._bytes = 0
        if self._bytes >= self._bytes_max or self._counted_index >= core.commit_index:
            return
        entries = core.log.entries_from(Index(self._counted_index + 1), _BYTES_PER_UPDATE)
        assert entries, "unapplied entries must not be compacted"
        for entry in entries:
            if entry.last <= core.commit_index:
                self._bytes += entry_bytes(entry)
                self._counted_index = entry.last
