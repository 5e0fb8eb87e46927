"""Terminate the job if `resplock run` cannot, because it was killed or is stopped. Requires Linux's /proc.

The guard is a child process with its own session and name, so that a SIGKILL for the process group, or from
`pkill resplock`, does not reach it. The lock is not tied to a connection, so after `resplock run` dies, it
lasts until its deadline, and the lock-delay then covers the grace period.

The guard is not the command's parent, which would change the job's process tree and job control. So it adopts
no orphans, and the command may be killed together with `resplock run`. The guard therefore samples the
process tree, and finds orphans that are newer than its last sample by their `job.Traits`. It leaves daemons
alone, unless `resplock run` was about to end them.

If the guard is killed too, the kernel sends SIGTERM to the command. The parent-death signal would also
arrive while the guard lives, and orphan the command's descendants before the guard has seen them.
"""

import fcntl
import math
import mmap
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from itertools import chain

from resplock.cli.run import launch, procfs
from resplock.cli.run.job import Traits
from resplock.cli.run.termination import Termination
from resplock.client.protocol.effects import clock

_POLL_INTERVAL_S = 0.1
_SAMPLE_INTERVAL_PER_THREAD_S = 0.005
"""A sample reads a file for each thread of the job, so a large job is sampled less often."""
_OVERDUE_S = 0.5
"""How late a living parent may be with SIGKILL before the guard takes over. The lock-delay allows 1 s."""
_KILL_ROUNDS_MAX = 10
"""Bounds the guard's life if a process cannot be killed."""
_KILL_AT, _IS_TERMINATING, _ENDS_DAEMONS = range(3)
"""The indexes of the shared values."""


class Guard:
    """The handle of the guard process."""

    def __init__(
        self, command_pid: int, traits: Traits | None, unrelated: Collection[int], grace_s: float
    ) -> None:
        """Start the guard. All signals must be blocked. Raises OSError.

        traits: None if orphans do not count.
        unrelated: the children of this process that are not part of the job.
        """
        # Shared memory, because a message could be stale by the time a suspended guard reads it.
        self._shared = memoryview(mmap.mmap(-1, 24)).cast("d")
        self.update(math.inf, is_terminating=False)
        self._parent = os.getpid()
        self._command = procfs.read_process(command_pid)
        self._traits = traits
        self._unrelated = unrelated
        self._grace_s = grace_s
        self.pid, self._lifeline = launch.start_helper(
            b"job-guard", self._serve, detach=True, keep=_open_tripwire(command_pid)
        )

    def update(self, kill_at: float, is_terminating: bool) -> None:
        """Publish the `clock` time by which the job must be killed, and whether it is being terminated."""
        self._shared[_KILL_AT] = kill_at
        self._shared[_IS_TERMINATING] = is_terminating

    def include_daemons(self) -> None:
        """Have the guard end daemons too, as it does during a termination."""
        self._shared[_ENDS_DAEMONS] = True

    def _serve(self, lifeline: socket.socket) -> None:
        """Run the guard process. The parent kills it once the job has ended."""
        closed = select.poll()
        closed.register(lifeline, select.POLLIN)
        earlier: list[procfs.Process] = []
        latest, sample_at = earlier, 0.0
        while clock() < self._shared[_KILL_AT] + _OVERDUE_S:
            earlier = latest
            if clock() >= sample_at:
                latest = self._sample()
                sample_at = clock() + _SAMPLE_INTERVAL_PER_THREAD_S * sum(
                    it.threads for it in latest
                )
            if closed.poll(_POLL_INTERVAL_S * 1000):
                break
        else:  # the parent is stopped, and still has all its descendants
            earlier = latest = self._sample()
        # A dying parent loses its descendants before the lifeline closes, so `latest` may be incomplete.
        self._terminate(earlier, latest)

    def _sample(self) -> list[procfs.Process]:
        """Return the command, the orphans that the parent has adopted, and their descendants."""
        pids = list(procfs.children(self._parent) - {os.getpid(), *self._unrelated})
        for pid in pids:  # breadth first: the list grows during the loop
            pids += procfs.children(pid)
        return list(filter(None, map(procfs.read_process, pids)))

    def _terminate(self, *samples: list[procfs.Process]) -> None:
        """Terminate the job, given the last samples."""
        command, traits = self._command, self._traits
        assert command is not None
        is_terminating, ends_daemons = self._shared[_IS_TERMINATING], self._shared[_ENDS_DAEMONS]

        def counts(process: procfs.Process) -> bool:
            now = procfs.read_process(process.pid) or process  # it may have become a daemon
            if process.pid == command.pid or traits is None:
                return process.pid == command.pid
            return not traits.is_foreign(now) if ends_daemons else traits.may_keep_lock(now)

        trees = (it if is_terminating else procfs.subtrees(counts, among=it) for it in samples)
        job = self._find([command, *chain.from_iterable(trees)], command)
        termination = Termination(self._grace_s, [each.pid for each in job if is_terminating])
        termination.kill_at = min(termination.kill_at, self._shared[_KILL_AT])
        kill_rounds = 0
        while any(each.state != b"Z" for each in job) and kill_rounds < _KILL_ROUNDS_MAX:
            is_running = any(
                each.identity == command.identity and each.state != b"Z" for each in job
            )
            termination.advance(command.pid if is_running else None, job)
            kill_rounds += clock() >= termination.kill_at
            time.sleep(_POLL_INTERVAL_S)
            job = self._find(job, command)

    def _find(self, known: list[procfs.Process], command: procfs.Process) -> list[procfs.Process]:
        """Return the `known` processes that remain, newer ones of the job, and all their descendants."""
        identities, traits = {each.identity for each in known}, self._traits
        return procfs.subtrees(
            lambda each: (
                each.identity in identities
                or bool(traits and each.started >= command.started and traits.identify(each))
            )
        )


def _open_tripwire(pid: int) -> tuple[int, int]:
    """Return a pipe that sends one SIGTERM to `pid` when the last process that has its ends exits.

    Closing one end is an I/O event for the other, and they close in no defined order. The kernel refers to
    the process, not to its number, so a later process with the same PID gets no signal. See fcntl(2).
    """
    ends = os.pipe()
    if sys.platform == "linux":
        for end in ends:
            with suppress(OSError):  # an emulated kernel may lack this
                fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)
                fcntl.fcntl(end, fcntl.F_SETSIG, signal.SIGTERM)
                fcntl.fcntl(end, fcntl.F_SETOWN, pid)  # last, so that the setup cannot signal it
    return ends
