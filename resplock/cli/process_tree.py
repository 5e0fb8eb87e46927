"""Signal a command and all its descendants, and wait for them to exit.

On Linux, this process is a child subreaper (prctl(2)), so orphaned descendants become its children. None can
escape, and when this process has no children left, all have exited. On other systems, only the command itself
is signaled and waited for. Processes that a service starts on the command's behalf (systemd-run, at, a
container daemon) are not descendants and are not covered.

Invariant: only this module waits for children, on the main thread, and every child is the command or one of
its descendants.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from resplock.cli.prctl import become_subreaper, set_parent_death_signal

_POLL_INTERVAL_S = 0.05
_CALLBACK_INTERVAL_S = 0.2


class Process(NamedTuple):
    """A descendant of this process; `group` is its process group."""

    pid: int
    parent: int
    group: int


def descendants() -> list[Process]:
    """Return all descendants of this process, parents first. The list is empty without Linux's /proc."""
    children = defaultdict(list)
    try:
        stats = list(Path("/proc").glob("[0-9]*/stat"))
    except OSError:
        stats = []  # too many open files; the command itself is still signaled
    for stat in stats:
        try:
            # The format is `pid (name) state ppid pgrp ...`, where the name is arbitrary: proc_pid_stat(5).
            _, parent, group, *_ = stat.read_bytes().rpartition(b")")[2].split()
        except OSError:
            continue  # the process has exited
        children[int(parent)].append(Process(int(stat.parent.name), int(parent), int(group)))
    found = children[os.getpid()]
    for process in found:  # breadth first: the list grows during the loop
        found += children[process.pid]
    return found


class ProcessTree:
    """The command and all its descendants."""

    def __init__(
        self, command: Sequence[str], environment: Mapping[str, str], track_background: bool
    ) -> None:
        """Start the command. Raises OSError if it cannot be run.

        track_background: give the command a pipe that its children inherit; see `has_background_processes`.
        """
        become_subreaper()
        self._background_pipe, write_end = os.pipe()
        try:
            os.set_inheritable(write_end, track_background)
            self._command = subprocess.Popen(
                command,
                env=environment,
                close_fds=False,  # pass on inherited descriptors, such as pipes from make or a shell
                preexec_fn=set_parent_death_signal,  # noqa: PLW1509 - one call into libc, which takes no lock
            )
        finally:
            os.close(write_end)
        self._signaled: set[int] = set()

    def signal_command(self, number: int) -> None:
        """Signal the command, but not its descendants."""
        if self._command.returncode is None:
            _signal(self._command.pid, number)

    def signal_all(self, number: int) -> None:
        """Signal the command and all its descendants.

        Parents are signaled first, so that a parent does not continue to its next step when its child exits.
        """
        self.signal_command(number)
        self.signal_descendants(number)

    def signal_descendants(self, number: int) -> None:
        """Signal the command's descendants, parents first."""
        found = [process.pid for process in descendants()]
        self._signaled.update(found)
        for pid in found:
            if pid != self._command.pid:
                _signal(pid, number)

    def note_terminal_signal(self) -> None:
        """Record that the terminal has already signaled every descendant in this process group."""
        group = os.getpgrp()
        self._signaled.update(process.pid for process in descendants() if process.group == group)

    def wait(self, on_poll: Callable[[], object] = lambda: None) -> int:
        """Wait for the command itself to exit. Return its exit status, or -N if signal N killed it.

        on_poll: called several times per second while waiting.
        """
        with _signal_wakeup_fd() as read_end:
            while self._command.returncode is None:
                pid, status = os.waitpid(-1, os.WNOHANG)
                if pid == self._command.pid:
                    self._command.returncode = os.waitstatus_to_exitcode(status)
                elif not pid:
                    if select.select([read_end], [], [], _CALLBACK_INTERVAL_S)[0]:
                        os.read(read_end, 4096)
                    on_poll()
        return self._command.returncode

    def has_background_processes(self, seconds: float) -> bool:
        """Wait up to `seconds` for the inherited pipe to close. Return whether a process still has it
        open."""
        readable, _, _ = select.select([self._background_pipe], [], [], seconds)
        return not readable or bool(os.read(self._background_pipe, 4096))

    def terminate_descendants(self, grace_s: float) -> None:
        """Wait for the descendants of a terminated command to exit, and kill any that outlast `grace_s`.

        A descendant may not have been signaled yet, for example if it started while the others were being
        signaled. It gets SIGTERM only once it is orphaned, because its parent may need it for cleanup.
        """
        kill_at = time.monotonic() + grace_s
        while _has_children():
            if time.monotonic() >= kill_at:
                self.signal_all(signal.SIGKILL)
            else:
                for process in descendants():
                    if process.parent == os.getpid() and process.pid not in self._signaled:
                        self._signaled.add(process.pid)
                        _signal(process.pid, signal.SIGTERM)
            time.sleep(_POLL_INTERVAL_S)


@contextmanager
def _signal_wakeup_fd() -> Iterator[int]:
    """Yield a descriptor that becomes readable when a signal arrives, including SIGCHLD.

    This avoids a race: a signal that arrives just before a blocking call does not interrupt the call, so
    Python would run the handler only after it returns.
    """
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    fd_before = signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
    handler_before = signal.signal(signal.SIGCHLD, lambda *_: None)
    try:
        yield read_end
    finally:
        signal.signal(signal.SIGCHLD, handler_before)
        signal.set_wakeup_fd(fd_before)
        os.close(read_end)
        os.close(write_end)


def _has_children() -> bool:
    """Reap exited children, and return whether any child is still running."""
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return False
    return True


def _signal(pid: int, number: int) -> None:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        pass  # the process has exited
    except PermissionError:
        pass  # another user's process, as with sudo; it is still waited for
