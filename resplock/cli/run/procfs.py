"""Read process information from Linux's /proc. On other systems, no process is found."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple


class Process(NamedTuple):
    """A process. `group` is its process group, and `state` is the letter that ps(1) shows."""

    pid: int
    parent: int
    group: int
    state: bytes

    @property
    def is_running(self) -> bool:
        """Whether the process is neither stopped nor a zombie."""
        # Stopped by a signal, stopped by a debugger, zombie, dead.
        return self.state not in (b"T", b"t", b"Z", b"X")


def read_process(pid: int) -> Process | None:
    """Return a process, or None if it does not exist."""
    try:
        state, parent, group, *_ = _stat_fields(pid)
    except (OSError, ValueError):
        return None
    return Process(pid, int(parent), int(group), state)


def descendants(excluded: Collection[int] = ()) -> list[Process]:
    """Return the descendants of this process, parents first, without the subtrees of `excluded` children."""
    children = defaultdict(list)
    try:
        names = os.listdir("/proc")
    except OSError:
        names = []
    for name in names:
        if name.isdigit() and (process := read_process(int(name))):
            children[process.parent].append(process)
    found = [process for process in children[os.getpid()] if process.pid not in excluded]
    for process in found:  # breadth first: the list grows during the loop
        found += children[process.pid]
    return found


def argument_addresses() -> range:
    """Return the memory addresses of this process's command line. Raises OSError."""
    start, end = _stat_fields("self")[45:47]  # arg_start and arg_end
    return range(int(start), int(end))


def initial_environment() -> list[bytes] | None:
    """Return the NAME=VALUE entries that this process was started with, or None if they are unknown."""
    try:
        return Path("/proc/self/environ").read_bytes().split(b"\0")
    except OSError:
        return None


def _stat_fields(pid: int | str) -> list[bytes]:
    """Return the fields that follow the name, which may contain any byte. See proc_pid_stat(5)."""
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
