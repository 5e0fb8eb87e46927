"""Read process information from Linux's /proc. On other systems, no process is found."""

import os
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class Process(NamedTuple):
    """A process. `state` is the letter that ps(1) shows, and `started` is in clock ticks since boot."""

    pid: int
    parent: int
    group: int
    session: int
    state: bytes
    threads: int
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
        state, parent, group, session, *rest = _stat_fields(pid)
    except OSError, ValueError:
        return None
    return Process(pid, int(parent), int(group), int(session), state, int(rest[13]), int(rest[15]))


def subtrees(
    is_root: Callable[[Process], bool], among: Iterable[Process] | None = None
) -> list[Process]:
    """Return the processes that satisfy `is_root`, and their descendants, parents first."""
    if among is None:
        among = filter(None, (read_process(int(it)) for it in _list("/proc") if it.isdigit()))
    by_parent: defaultdict[int, list[Process]] = defaultdict(list)
    found: list[Process] = []
    for process in among:
        (found if is_root(process) else by_parent[process.parent]).append(process)
    for process in found:  # breadth first: the list grows during the loop
        found += by_parent[process.pid]
    return sorted(found, key=lambda each: each.started)  # one root may descend from another


def children(pid: int) -> set[int]:
    """Return a process's children, without scanning /proc. Some kernels do not list them."""
    files = (f"/proc/{pid}/task/{thread}/children" for thread in _list(f"/proc/{pid}/task"))
    return {int(child) for file in files for child in _read(file).split()}


def name_of(pid: int) -> str:
    """Return the name that ps(1) shows."""
    return _read(f"/proc/{pid}/comm").decode(errors="replace").strip()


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


def initial_environment(pid: int | str = "self") -> list[bytes]:
    """Return the NAME=VALUE entries that a process was started with, or none if they are unknown."""
    return [entry for entry in _read(f"/proc/{pid}/environ").split(b"\0") if entry]


def _list(directory: str) -> list[str]:
    try:
        return os.listdir(directory)
    except OSError:
        return []


def _read(path: str) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError:
        return b""


def _stat_fields(pid: int | str) -> list[bytes]:
    """Return the fields that follow the name, which may contain any byte. See proc_pid_stat(5)."""
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
