"""Tell the orphans of a job from its daemons, for `resplock run` and for its guard.

The job is the command, every orphan that is in its session or holds the background pipe, and all their
descendants, in any session. Neither test is enough alone: Python, Node.js and Java close the pipe in their
children, and a shell passes it on through setsid(1). A daemon has left the session and closed the pipe.

After `agent & exec resplock run`, the agent's orphans are adopted too, and share the session. Only their
environment shows that they are *foreign*. A job may replace its own, so it is consulted only in that case.
"""

from typing import NamedTuple

from resplock.cli.run import procfs


class Traits(NamedTuple):
    """What the processes of a job inherit."""

    sessions: tuple[int, int]
    """The session in which the command started, and the one that it would create itself."""
    pipe: str
    """The background pipe, as /proc names it."""
    variable: bytes
    """An entry of the environment that is unique to the job."""
    may_adopt_foreign: bool
    """Whether `resplock run` had children before it started the command."""

    def is_foreign(self, process: procfs.Process) -> bool:
        """Return whether a descendant is seen to be the caller's. A hidden or exiting one shows nothing."""
        entries = self.may_adopt_foreign and procfs.initial_environment(process.pid)
        return bool(entries and self.variable not in entries and not self._has_pipe(process))

    def may_keep_lock(self, process: procfs.Process) -> bool:
        """Return whether a descendant counts even as an orphan. Hidden descriptors may include the pipe."""
        is_attached = process.session in self.sessions or self._has_pipe(process) is not False
        return is_attached and not self.is_foreign(process)

    def identify(self, process: procfs.Process) -> bool:
        """Return whether any process of the host belongs to the job, which shares its caller's session."""
        return bool(self._has_pipe(process)) or (
            process.session in self.sessions
            and self.variable in procfs.initial_environment(process.pid)
        )

    def _has_pipe(self, process: procfs.Process) -> bool | None:
        return procfs.has_open(process.pid, self.pipe)
