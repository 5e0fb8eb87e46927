"""Disks that can lose power: ext4 file systems on loop devices.

A power loss is ext4's shutdown ioctl without a journal flush, which discards all writes that the kernel has
not yet sent to the device. Writes that it has sent survive, so a drive's volatile cache is not simulated.
"""

import fcntl
import os
import shutil
import struct
import subprocess
import sys
import tempfile
from pathlib import Path

IMAGE_NAME = "data.ext4"
_IMAGE_BYTES = 2 << 30
"""The image is a sparse file."""
_EXT4_IOC_SHUTDOWN = 0x8004587D
_EXT4_GOING_FLAGS_NOLOGFLUSH = 2


def skip_reason() -> str:
    """Return why a `Disk` does not work on this machine, or an empty string."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "mounting a file system needs Linux and root"
    if shutil.which("mkfs.ext4") is None:
        return "mkfs.ext4, of the package e2fsprogs, is not installed"
    with tempfile.TemporaryDirectory() as directory:
        disk = Disk(Path(directory, "data"))
        try:
            disk.create()
            if not _loses_only_unsynced_writes(disk):
                return "a shutdown of ext4 does not discard exactly the unsynced writes"
        except subprocess.CalledProcessError as error:
            return f"`{error.cmd[0]}` failed: {error.stderr.strip()}"
        except OSError as error:
            return f"cannot shut down a file system: {error}"
        finally:
            disk.unmount()
    return ""


def _loses_only_unsynced_writes(disk: Disk) -> bool:
    path = disk.path / "probe"
    with path.open("wb", buffering=0) as file:
        file.write(b"synced")
        os.fsync(file.fileno())
        os.pwrite(file.fileno(), b"unsynced", 0)
    disk.lose_power()
    return path.read_bytes() == b"synced"


class Disk:
    """A file system at `path`, with its image beside it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._image = path.with_name(IMAGE_NAME)

    def create(self) -> None:
        """Create and mount an empty file system. Raises CalledProcessError."""
        self.path.mkdir()
        with self._image.open("wb") as file:
            file.truncate(_IMAGE_BYTES)
        _run("mkfs.ext4", "-q", "-E", "lazy_itable_init=1,lazy_journal_init=1", self._image)
        self._mount()

    def lose_power(self) -> None:
        """Discard the unsynced writes, and recover the file system. No file may be open."""
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            flags = struct.pack("I", _EXT4_GOING_FLAGS_NOLOGFLUSH)
            fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, flags)
        finally:
            os.close(descriptor)
        self.unmount()
        # Another mount namespace, such as that of `ip netns exec`, may keep the dead file system alive.
        # Mounting the same image would attach to it.
        copy = self._image.with_suffix(".copy")
        _run("cp", "--sparse=always", self._image, copy)
        copy.replace(self._image)
        self._mount()

    def unmount(self) -> None:
        """Unmount the file system if it is mounted, which also frees the loop device."""
        if self.path.is_mount():
            _run("umount", self.path)

    def _mount(self) -> None:
        _run("mount", "-o", "loop,noinit_itable", self._image, self.path)


def _run(*words: object) -> None:
    subprocess.run(list(map(str, words)), check=True, capture_output=True, text=True)
