"""Start a command, signal it and its descendants, and track their exits.

On Linux, this process is a child subreaper (prctl(2)), so orphaned descendants become its children, and none
can escape. On other systems, only the command itself is signaled and waited for. Processes that a service
starts on the command's behalf (systemd-run, at, a container daemon) are not descendants and are not covered.

Invariant: only this module waits for children, on the main thread.
"""

from __future__ import annotations

import fcntl
import os
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import NoReturn

from resplock.cli.common.prctl import become_subreaper, set_parent_death_signal
from resplock.cli.run import launch, procfs
from resplock.cli.run.group_monitor import GroupMonitor
from resplock.cli.run.signals import BlockedSignals

_FIRST_PRIVATE_DESCRIPTOR = 10
"""Shell scripts use descriptors 0 to 9 for their own redirections."""
_STOP_WAIT_S = 0.5
"""How long descendants may take to handle a stop signal, for example to restore the terminal's settings."""
_STOP_POLL_INTERVAL_S = 0.01
_STOP_ROUNDS_MAX = 10


class ProcessTree:
    """The command and all its descendants."""

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[bytes, bytes],
        signals: BlockedSignals,
        track_background: bool,
    ) -> None:
        """Start the command. Raises OSError if no process can be created.

        track_background: give the command a pipe that its children inherit; see `has_background_processes`.
        """
        self.returncode: int | None = None
        """The command's exit status, or -N if signal N killed it."""
        self.stop_signal: int | None = None
        """The signal that stopped the command, while it is stopped."""
        self._pid = 0
        self._signaled: set[int] = set()
        """The descendants that were already asked to exit, which `terminate_orphans` leaves alone."""
        self._unrelated: set[int] = set()
        """Children that are not the command's: the monitor, and any that the caller started before exec."""
        if self.reap():  # this process already has children
            children = (each for each in procfs.descendants() if each.parent == os.getpid())
            self._unrelated.update(child.pid for child in children)
        become_subreaper()
        self._background_pipe, background_end = os.pipe()
        os.set_blocking(self._background_pipe, False)
        # The child waits for a byte on this pipe before it executes the command.
        gate, gate_opener = os.pipe()
        self._pid = launch.fork()
        if not self._pid:
            os.close(gate_opener)
            _start(
                command, environment, signals, gate, background_end if track_background else None
            )
        # The monitor starts after the fork, so that the command gets every group signal that the monitor
        # gets, and before the exec, so that the reverse holds from the command's first instruction.
        self.monitor = GroupMonitor(self._pid)
        if self.monitor.pid:
            self._unrelated.add(self.monitor.pid)
        os.write(gate_opener, b"\1")
        for descriptor in (gate, gate_opener, background_end):
            os.close(descriptor)
        with suppress(OSError):  # the command is running, so nothing may fail from here on
            launch.close_inherited_descriptors()

    # --- exits ------------------------------------------------------------------------------------

    def reap(self) -> bool:
        """Collect the status changes of all children. Return whether any child remains."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG | os.WUNTRACED | os.WCONTINUED)
            except ChildProcessError:
                return False
            if not pid:
                return True
            has_exited = os.WIFEXITED(status) or os.WIFSIGNALED(status)
            if has_exited:
                self._unrelated.discard(pid)
            if pid == self._pid and self.returncode is None:
                self.stop_signal = os.WSTOPSIG(status) if os.WIFSTOPPED(status) else None
                if has_exited:
                    self.returncode = os.waitstatus_to_exitcode(status)

    def has_background_processes(self) -> bool:
        """Return whether any process still has the pipe open that the command inherited."""
        try:
            # End of file means that every copy of the write end is closed.
            return bool(os.read(self._background_pipe, 4096))
        except BlockingIOError:
            return True

    def has_descendants(self) -> bool:
        """Return whether any process of the tree remains."""
        # Without unrelated children, any child belongs to the tree, and /proc need not be read.
        return self.reap() and (not self._unrelated or bool(self._descendants()))

    def stop_monitor(self) -> None:
        """Kill and reap the monitor. Afterwards, `has_descendants` does not depend on /proc."""
        self.monitor.disconnect()
        pid = self.monitor.pid
        if (
            pid is not None and pid in self._unrelated
        ):  # otherwise it is reaped, and its PID is free
            self._unrelated.remove(pid)
            _signal(pid, signal.SIGKILL)
            os.waitpid(pid, 0)

    # --- signals ----------------------------------------------------------------------------------

    def signal_command(self, number: int) -> None:
        """Signal the command, but not its descendants."""
        if self.returncode is None:
            _signal(self._pid, number)

    def signal_all(self, number: int) -> None:
        """Signal the command and all its descendants.

        Parents are signaled first, so that a parent does not continue to its next step when its child exits.
        """
        self.signal_command(number)
        self.signal_descendants(number)

    def signal_descendants(self, number: int, skipped_groups: Sequence[int] = ()) -> None:
        """Signal the command's descendants, parents first, except those in `skipped_groups`."""
        found = self._descendants()
        self._signaled.update(process.pid for process in found)
        for process in found:
            if process.pid != self._pid and process.group not in skipped_groups:
                _signal(process.pid, number)

    def relay_group_signal(self, number: int) -> list[int]:
        """Relay a signal that this process's group got, if the command has left the group.

        timeout(1), for example, creates its own group. Started from an interactive shell, it would be the
        leader of the job's group instead. Returns the groups that now have the signal.
        """
        groups = [os.getpgrp()]
        with suppress(OSError):
            if self.returncode is None and (group := os.getpgid(self._pid)) not in groups:
                if group == self._pid:
                    groups.append(group)
                # Signal the whole group (a negative PID) only if the command leads it.
                _signal(-group if group == self._pid else self._pid, number)
        return groups

    def mark_signaled(self, groups: Sequence[int]) -> None:
        """Record that the latest request to exit reached only these groups. See `terminate_orphans`."""
        found = self._descendants() if groups else []
        self._signaled = {process.pid for process in found if process.group in groups}

    def terminate_orphans(self) -> None:
        """Send SIGTERM to the orphaned descendants that have not been asked to exit yet.

        Other descendants are spared until they are orphaned, because their parents may need them for cleanup.
        """
        for process in self._descendants():
            if process.parent == os.getpid() and process.pid not in self._signaled:
                self._signaled.add(process.pid)
                _signal(process.pid, signal.SIGTERM)

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Stop all descendants that are still running, and continue them at the end of the block."""
        deadline = time.monotonic() + _STOP_WAIT_S
        while self._running() and time.monotonic() < deadline:
            time.sleep(_STOP_POLL_INTERVAL_S)
        stopped: set[int] = set()
        for _ in range(_STOP_ROUNDS_MAX):  # a process may fork just before it is stopped
            found = self._running() - stopped
            if not found:
                break
            stopped |= found
            for pid in found:
                _signal(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for process in self._descendants():
                if process.pid in stopped:
                    _signal(process.pid, signal.SIGCONT)

    def _running(self) -> set[int]:
        return {process.pid for process in self._descendants() if process.is_running}

    def _descendants(self) -> list[procfs.Process]:
        return procfs.descendants(excluded=self._unrelated)


def _start(
    command: Sequence[str],
    environment: Mapping[bytes, bytes],
    signals: BlockedSignals,
    gate: int,
    background_end: int | None,
) -> NoReturn:
    """In the forked child, wait for a byte on `gate`, and execute the command."""
    try:
        set_parent_death_signal()
        if background_end is not None:
            try:
                # Unlike the original, the duplicate survives exec.
                fcntl.fcntl(background_end, fcntl.F_DUPFD, _FIRST_PRIVATE_DESCRIPTOR)
            except OSError:  # the descriptor limit is too low
                os.set_inheritable(background_end, True)
        if os.read(gate, 1):  # end of file means that the parent has died
            signals.restore_inherited()
            launch.execute(command, environment)
    finally:
        os._exit(launch.CANNOT_EXECUTE)


def _signal(pid: int, number: int) -> None:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        pass  # the process has exited
    except PermissionError:
        pass  # another user's process, as with sudo; it is still waited for
