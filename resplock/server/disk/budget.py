"""Divide a file system between a node's files, so that clients get -OOM before it is full.

I/O layer, read-only. Every share follows the file system's total size, never its free space: the smallest
`maxmemory` among the voters limits the whole cluster, so it must not depend on the moment of a restart.

At their peaks, which do not all coincide, the files take these shares:

    37%  four snapshots of up to 1.1 times `data_bytes`: two that are kept, one that is being written, and one
         that is being received, or that was deleted while it is being sent
    25%  the log: four times `log_interval_bytes`, and as much again while RocksDB rewrites it
     4%  the watched keys and mean hold times in those snapshots, each up to 1/16 of `data_bytes`
     9%  RocksDB's write-ahead log, and deleted entries that wait for a compaction
    10%  the lock history, which shrinks as the free space does
     6%  the ballast file

A full reply cache adds up to 60 MiB to each snapshot, or 23% of the smallest recommended disk. If that
coincides with the other peaks, the history shrinks, and `snapshot_job` deletes the older snapshot.

`snapshot_job` keeps the log within its share while a snapshot is written, and handles a lack of space.
"""

import msgspec

from resplock import limits
from resplock.config import Settings
from resplock.server.disk.rocks import WRITE_BUFFER_BYTES, WRITE_BUFFERS_MAX
from resplock.server.disk.space import disk_space

RECOMMENDED_BYTES_MIN = 900 << 20
"""About what a 1 GiB volume has after formatting. On less, the state that `maxmemory` does not count, such
as users, can make the snapshots too large.
"""
_HISTORY_BYTES_MAX = 1 << 30
_BALLAST_BYTES_MAX = 64 << 20
_WRITE_BUFFER_BYTES_MIN = 1 << 20


class DiskBudget(msgspec.Struct, frozen=True):
    """The shares of one node's disk space."""

    size_bytes: int = limits.MEMORY_LIMIT_BYTES_MAX
    """The space that the node may use."""

    @classmethod
    def of(cls, settings: Settings) -> DiskBudget:
        """Return the budget for `--disk-size`, or else for the data directory's file system."""
        size_bytes = settings.disk_size or disk_space(settings.data_dir).total_bytes
        return cls(size_bytes) if size_bytes else cls()

    @property
    def data_bytes(self) -> int:
        """The largest `maxmemory` that fits. No record is larger in a snapshot than in the estimate."""
        return max(self.size_bytes // 12, 1)

    @property
    def log_interval_bytes(self) -> int:
        """The most that is logged between two snapshots."""
        return max(self.size_bytes // 32, 1)

    @property
    def write_buffer_bytes(self) -> int:
        """The size of RocksDB's memtables, and so of its write-ahead log files and newest SST files."""
        return max(min(self.size_bytes // 100, WRITE_BUFFER_BYTES), _WRITE_BUFFER_BYTES_MIN)

    @property
    def history_bytes(self) -> int:
        """The default for `--history-max-size`.

        Earlier releases kept the file below 10% of the free space, so an upgrade deletes no records.
        """
        return min(self.size_bytes // 10, _HISTORY_BYTES_MAX)

    @property
    def ballast_bytes(self) -> int:
        """The size of the ballast file: enough for RocksDB's recovery and some time of normal operation."""
        return min(self.size_bytes // 16, _BALLAST_BYTES_MAX)


def reserve_bytes(write_buffer_bytes: int) -> int:
    """Return the free space that RocksDB needs to keep writing the log."""
    return WRITE_BUFFERS_MAX * write_buffer_bytes


def size_warnings(settings: Settings, budget: DiskBudget) -> list[str]:
    """Return a warning for each size that is implausible, or that the disk cannot hold."""
    found = maxmemory_warnings(settings.maxmemory, budget)
    total_bytes = disk_space(settings.data_dir).total_bytes
    if 0 < total_bytes < settings.disk_size:
        found.append(
            f"--disk-size is {format_size(settings.disk_size)}, but the file system has only "
            f"{format_size(total_bytes)}, so clients can fill it"
        )
    if settings.history_days and settings.history_max_size > budget.size_bytes // 10:
        found.append(
            f"--history-max-size is {format_size(settings.history_max_size)}, but only 10% of the "
            f"disk's {format_size(budget.size_bytes)} is set aside for the history"
        )
    if budget.size_bytes < RECOMMENDED_BYTES_MIN:
        found.append(
            f"the disk has only {format_size(budget.size_bytes)}: give each node at least 1 GiB"
        )
    return found


def maxmemory_warnings(maxmemory: int | None, budget: DiskBudget) -> list[str]:
    """Return the warnings about a `maxmemory` setting, where None is the default."""
    if maxmemory is None:
        return []
    if 0 < maxmemory < 1 << 20:
        hint = "A number without a unit is in bytes: for 512 MiB, write 512mb"
        return [f"maxmemory is only {maxmemory} bytes, so most writes will get OOM. {hint}"]
    if maxmemory > budget.data_bytes:
        room = f"the disk has room for only {format_size(budget.data_bytes)} of data"
        return [f"maxmemory is {format_size(maxmemory)}, but {room}, so clients can fill it"]
    if maxmemory == 0:
        return ["maxmemory is 0, so clients can exhaust this node's memory and disk"]
    return []


def format_size(size_bytes: int) -> str:
    """Format a size for a message, such as `1.5 GiB`."""
    for power, unit in ((40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")):
        if size_bytes >> power:
            return f"{size_bytes / (1 << power):.1f}".removesuffix(".0") + f" {unit}"
    return f"{size_bytes} bytes"
