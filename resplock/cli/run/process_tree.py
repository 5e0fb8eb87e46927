"""Start a command, signal it and its descendants, and track their exits.

On Linux, this process is a child subreaper (prctl(2)), so orphaned descendants become its children, and none
can escape. On other systems, only the command itself is signaled and waited for. Processes that a service
starts on the command's behalf (systemd-run, at, a container daemon) are not descendants and are not covered.

Invariant: only this module waits for children, on the main thread.
"""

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
from resplock.cli.run.guard import Guard
from resplock.cli.run.job import Traits
from resplock.cli.run.signals import BlockedSignals, send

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
        grace_s: float,
    ) -> None:
        """Start the command. Raises OSError if no process can be created.

        track_background: whether orphans are part of the job; see `job`.
        grace_s: the time that the guard allows the job to exit.
        """
        self.returncode: int | None = None
        """The command's exit status, or -N if signal N killed it."""
        self.stop_signal: int | None = None
        """The signal that stopped the command, while it is stopped."""
        self.was_killed = False
        """Whether the command was killed, and all that it left behind must be terminated."""
        self._pid = 0
        self._traits: Traits | None = None
        """None if orphans do not count, or cannot be found."""
        self.signaled: set[int] = set()
        """The descendants that were already asked to exit."""
        self._unrelated: set[int] = set()
        """Children that are not the command's: the helpers, and any that the caller started before exec."""
        if had_children := self.reap():
            children = (each for each in self.descendants() if each.parent == os.getpid())
            self._unrelated.update(child.pid for child in children)
        has_procfs = procfs.read_process(os.getpid()) is not None
        become_subreaper()
        self._background_pipe, background_end = os.pipe()
        os.set_blocking(self._background_pipe, False)
        # The child waits for a byte on this pipe before it executes the command.
        gate, gate_opener = os.pipe()
        self._pid = launch.fork()
        if not self._pid:
            os.close(gate_opener)
            if not has_procfs:  # so there will be no guard
                set_parent_death_signal()
            _start(
                command, environment, signals, gate, background_end if track_background else None
            )
        # The monitor starts after the fork, so that the command gets every group signal that the monitor
        # gets, and before the exec, so that the reverse holds from the command's first instruction.
        self.monitor = GroupMonitor(self._pid)
        if self.monitor.pid:
            self._unrelated.add(self.monitor.pid)
        self.guard: Guard | None = None
        if has_procfs:
            if track_background:
                pipe = os.readlink(f"/proc/self/fd/{background_end}")
                owner = b"RESPLOCK_OWNER=" + environment[b"RESPLOCK_OWNER"]
                self._traits = Traits((os.getsid(0), self._pid), pipe, owner, had_children)
            self.guard = Guard(self._pid, self._traits, self._unrelated, grace_s)
            self._unrelated.add(self.guard.pid)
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
                    self._record_exit(os.waitstatus_to_exitcode(status))

    def _record_exit(self, status: int) -> None:
        self.returncode = status
        if self._traits and self.guard and status < 0:
            # Its children in other sessions now look like daemons.
            self.was_killed = True
            self.guard.include_daemons()

    def has_background_processes(self) -> bool:
        """Return whether any process of the job remains. Call this after the command has exited."""
        with suppress(BlockingIOError):
            # End of file means that every copy of the write end is closed.
            if not os.read(self._background_pipe, 4096):
                return self._has_process_in_session()
        return True

    def _has_process_in_session(self) -> bool:
        # Zombies count until they are reaped, because one may have forked during the scan.
        if self._traits is None:
            return False
        # The children first, because this is polled, and a scan reads every process of the host.
        children = map(procfs.read_process, procfs.children(os.getpid()) - self._unrelated)
        sessions, found = self._traits.sessions, self._own(list(filter(None, children)))
        return any(it.session in sessions for it in found) or any(
            it.session in sessions for it in self._own(self.descendants())
        )

    def background_process(self) -> procfs.Process | None:
        """Return the oldest process that keeps the lock, if it can be seen."""
        found = self._own(self.descendants())
        return self._traits and next(filter(self._traits.may_keep_lock, found), None)

    def _own(self, found: list[procfs.Process]) -> list[procfs.Process]:
        """Return the descendants in `found`, except foreign orphans and theirs."""
        own = {it.pid for it in found if it.parent == os.getpid()} - self._foreign(found)
        return procfs.subtrees(lambda it: it.pid in own, among=found)

    def _foreign(self, found: list[procfs.Process]) -> set[int]:
        children, traits = (it for it in found if it.parent == os.getpid()), self._traits
        return {it.pid for it in children if traits and traits.is_foreign(it)}

    def spare_foreign_orphans(self) -> None:
        """Exclude the caller's orphans from a termination."""
        self._unrelated |= self._foreign(self.descendants())

    def has_descendants(self) -> bool:
        """Return whether any process of the tree remains. Call this after the command has exited."""
        if self.reap() and self.descendants():
            return True
        # /proc may hide other users' processes. Without unrelated children, any child belongs to the tree.
        self.stop_helpers()
        return self.reap() and not self._unrelated

    def stop_helpers(self) -> None:
        """Kill and reap the monitor and the guard."""
        self.monitor.disconnect()
        # A helper that is not among these has been reaped, and its PID is free.
        for pid in self._unrelated.intersection(
            each.pid for each in (self.monitor, self.guard) if each
        ):
            send(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
            self._unrelated.remove(pid)

    @property
    def command(self) -> int | None:
        """The command's PID, unless it has exited."""
        return self._pid if self.returncode is None else None

    def descendants(self) -> list[procfs.Process]:
        """Return the command and all its descendants, parents first."""
        pid, unrelated = os.getpid(), self._unrelated.copy()
        return procfs.subtrees(lambda each: each.parent == pid and each.pid not in unrelated)

    # --- signals ----------------------------------------------------------------------------------

    def signal_command(self, number: int) -> None:
        """Signal the command, but not its descendants."""
        if self.returncode is None:
            send(self._pid, number)

    def signal_descendants(self, number: int, skipped_groups: Sequence[int]) -> None:
        """Signal the command's descendants, parents first, except those in `skipped_groups`."""
        found = self.descendants()
        self.signaled.update(process.pid for process in found)
        for process in found:
            if process.pid != self._pid and process.group not in skipped_groups:
                send(process.pid, number)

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
                send(-group if group == self._pid else self._pid, number)
        return groups

    def mark_signaled(self, groups: Sequence[int]) -> None:
        """Record that the latest request to exit reached only these groups."""
        found = self.descendants() if groups else []
        self.signaled = {process.pid for process in found if process.group in groups}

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
                send(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for process in self.descendants():
                if process.pid in stopped:
                    send(process.pid, signal.SIGCONT)

    def _running(self) -> set[int]:
        return {process.pid for process in self.descendants() if process.is_running}


def _start(
    command: Sequence[str],
    environment: Mapping[bytes, bytes],
    signals: BlockedSignals,
    gate: int,
    background_end: int | None,
) -> NoReturn:
    """In the forked child, wait for a byte on `gate`, and execute the command."""
    try:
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
