"""Read process information from Linux's /proc. On other systems, no process is found."""

import os
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class Process(NamedTuple):
    """A process. `state` is the letter that ps(1) shows, and `started` is in clock ticks since boot."""

    pid: int
    parent: int
    group: int
    state: bytes
    started: int

    @property
    def identity(self) -> tuple[int, int]:
        """What distinguishes the process from a later one with the same PID."""
        return self.pid, self.started

    @property
    def is_running(self) -> bool:
        """Whether the process is neither stopped nor a zombie."""
        # Stopped by a signal, stopped by a debugger, zombie, dead.
        return self.state not in (b"T", b"t", b"Z", b"X")


def read_process(pid: int) -> Process | None:
    """Return a process, or None if it does not exist."""
    try:
        state, parent, group, *rest = _stat_fields(pid)
    except OSError, ValueError:
        return None
    return Process(pid, int(parent), int(group), state, int(rest[16]))


def subtrees(is_root: Callable[[Process], bool]) -> list[Process]:
    """Return the processes that satisfy `is_root`, and their descendants, parents first."""
    try:
        names = os.listdir("/proc")
    except OSError:
        names = []
    by_parent: defaultdict[int, list[Process]] = defaultdict(list)
    found: list[Process] = []
    for name in names:
        if name.isdigit() and (process := read_process(int(name))):
            (found if is_root(process) else by_parent[process.parent]).append(process)
    for process in found:  # breadth first: the list grows during the loop
        found += by_parent[process.pid]
    return sorted(found, key=lambda each: each.started)  # one root may descend from another


def children(pid: int) -> set[int]:
    """Return the children of a process's main thread, which adopts the orphans, without scanning /proc."""
    try:
        return set(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_bytes().split()))
    except OSError:
        return set()


def has_open(pid: int, target: str) -> bool | None:
    """Return whether a descriptor of a process links to `target`, or None without permission to see that."""
    try:
        for name in os.listdir(f"/proc/{pid}/fd"):
            with suppress(FileNotFoundError):  # it was closed in the meantime
                if os.readlink(f"/proc/{pid}/fd/{name}") == target:
                    return True
    except OSError as error:
        return None if isinstance(error, PermissionError) else False
    return False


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
