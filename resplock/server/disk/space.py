"""Read the free space and the free inodes of a file system.

I/O layer, read-only.
"""

import os
from pathlib import Path

import msgspec

_METADATA_BYTES = 16 << 20
"""ext4 reports up to this much space as free, but keeps it even from root."""
_ALMOST_FULL_BYTES = 16 << 20
INODES_MIN = 32
"""With fewer free inodes, a node may fail to create the files for a start, a snapshot or a compaction."""


class DiskSpace(msgspec.Struct, frozen=True):
    """The space on a file system."""

    total_bytes: int
    """0 if the file system does not report its size, as some FUSE file systems do."""
    available_bytes: int
    """As `df` shows it: without the blocks that are reserved for root."""
    writable_bytes: int
    """What this process can write."""
    free_inodes: int | None = None
    """How many more files can be created; None if the file system has no such limit, like Btrfs."""

    @property
    def lacks_inodes(self) -> bool:
        """Whether too few files can be created. The kernel reports that as ENOSPC, like a full disk."""
        return self.free_inodes is not None and self.free_inodes < INODES_MIN

    @property
    def lacks_only_inodes(self) -> bool:
        """Whether the lack of inodes explains an ENOSPC, because there is space."""
        return self.lacks_inodes and self.has_room(_ALMOST_FULL_BYTES)

    def has_room(self, needed_bytes: int) -> bool:
        """Return whether this process can write `needed_bytes`, as far as is known."""
        return not self.total_bytes or self.writable_bytes >= needed_bytes


def disk_space(path: Path) -> DiskSpace:
    """Return the space on the file system of `path`, which need not exist. All zeros if it is unknown."""
    for each in (path, *path.absolute().parents):
        try:
            found = os.statvfs(each)
        except FileNotFoundError:
            continue  # it would be created on the file system of its nearest existing parent
        except OSError:
            break
        available_bytes = writable_bytes = found.f_bavail * found.f_frsize
        if os.geteuid() == 0:  # root may also use the reserved blocks
            writable_bytes = max(found.f_bfree * found.f_frsize - _METADATA_BYTES, available_bytes)
        free_inodes = found.f_favail if found.f_files else None
        return DiskSpace(
            found.f_blocks * found.f_frsize, available_bytes, writable_bytes, free_inodes
        )
    return DiskSpace(0, 0, 0)
