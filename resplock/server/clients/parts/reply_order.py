"""Tracks a connection's *outstanding* commands: those that have started, but have no reply yet.

Pure. RESP matches replies to commands by position. The log keeps writes in order, and the read path keeps
queries in order, but neither knows of the other. So only commands of one route are outstanding at a time.

Invariant: a client gets only the results of its oldest outstanding `Submission`, with one for each command.
"""

from typing import final

from resplock.node.submissions import Submission
from resplock.resp.commands import Route

READ_BATCH_MAX = 16
"""The most queries that a connection has outstanding. Each reply can be about 15 KB."""


@final
class ReplyOrder:
    """The outstanding commands of one connection."""

    def __init__(self) -> None:
        self.outstanding = 0
        self.outstanding_commands: list[list[bytes]] | None = None
        """All outstanding commands, if they arrived in one read; otherwise None.

        They are checked again when the user's permissions change.
        """
        self._route: Route | None = Route.LOG
        self._started = 0
        self._finished = 0
        """The outstanding submissions have the numbers from `_finished` up to `_started`."""

    def start(self, route: Route | None, count: int) -> int:
        """Add a submission of `count` commands, and return its number.

        route: None for a write that may block.
        """
        self._route = route
        self.outstanding += count
        self._started += 1
        return self._started - 1

    def is_next(self, submission: Submission, result_count: int) -> bool:
        """Return whether the client would match these results to the submission's commands."""
        return submission.number == self._finished and result_count == submission.count

    def is_blocking(self, submission: Submission) -> bool:
        """Return whether a submission is a command that may block, which is always the newest one."""
        return self._route is None and submission.number == self._started - 1 >= self._finished

    def finish(self, submission: Submission) -> None:
        """Remove the oldest outstanding submission."""
        self.outstanding -= submission.count
        self._finished += 1
        if not self.outstanding:
            self.outstanding_commands = None  # an idle connection must not keep a large value

    @property
    def is_writing(self) -> bool:
        """Whether the latest commands go through the log."""
        return self._route is Route.LOG or self._route is None

    @property
    def accepts_write(self) -> bool:
        """Whether a write may start behind the outstanding commands."""
        return not self.outstanding or self._route is Route.LOG

    @property
    def accepts_query(self) -> bool:
        """Whether a cheap query may start behind the outstanding commands."""
        return not self.outstanding or (
            self._route is Route.READ and self.outstanding < READ_BATCH_MAX
        )

    @property
    def is_blocked(self) -> bool:
        """Whether a blocking command, such as LOCK.ACQUIRE with WAIT, is outstanding."""
        return self._route is None and self.outstanding > 0

    @property
    def is_only_blocked(self) -> bool:
        """Whether the only outstanding command is one that may block."""
        return self._route is None and self.outstanding == 1
