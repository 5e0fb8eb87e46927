"""Terminate a job: SIGTERM once per process, and SIGKILL at the end of the grace period.

The command gets SIGTERM first, because it may need its descendants for cleanup. Once it has exited, each
descendant gets SIGTERM as soon as its parent is gone, so a wrapper does not shorten the time for cleanup.
Halfway through the grace period, the original descendants get SIGTERM in any case, because a shell that waits
for a child runs no trap. Later ones are spared then, because they are probably part of the cleanup.
"""

import signal
from collections.abc import Iterable, Sequence

from resplock.cli.run.procfs import Process
from resplock.cli.run.signals import send
from resplock.client.protocol.effects import clock


class Termination:
    """The termination of one job. `resplock run` drives it, or its guard does."""

    def __init__(self, grace_s: float, signaled: Iterable[int], is_forced: bool = True) -> None:
        """Start the grace period.

        signaled: the processes that have been asked to exit already. Many abort on a second request.
        is_forced: False after a forwarded signal, when no process gets SIGTERM before its parent has exited.
        """
        self.kill_at = clock() + grace_s
        """The `clock` time for SIGKILL. Lower it if the lock ends sooner."""
        self._grace_s = grace_s
        self._signaled = set(signaled)
        self._is_forced = is_forced
        self._original: set[int] | None = None
        """The processes at the first call to `advance`."""

    def advance(self, command: int | None, processes: Sequence[Process]) -> None:
        """Send the signals that are due. Call this until no process remains, because any of them may fork.

        command: the command's PID, unless it has exited.
        processes: the job's processes, parents first, so that none starts its next step when a child exits.
        """
        pids = dict.fromkeys(([command] if command else []) + [each.pid for each in processes])
        left_s = self.kill_at - clock()
        if left_s <= 0:
            for pid in pids:
                send(pid, signal.SIGKILL)
            return
        due = {command} if command else {each.pid for each in processes if each.parent not in pids}
        is_first = self._original is None
        if self._original is None:
            self._original = set(pids)
        if self._is_forced and left_s <= self._grace_s / 2:
            due |= self._original
        for pid in pids:
            is_due = pid in due and pid not in self._signaled
            if is_due:
                self._signaled.add(pid)
                send(pid, signal.SIGTERM)
            if is_due or is_first:
                send(pid, signal.SIGCONT)  # a stopped process cannot clean up
