"""Tracks a connection's *outstanding* commands: those that have started, but have no reply yet.

Pure. RESP matches replies to commands by position. The log keeps writes in order, and the read path keeps
queries in order, but neither knows of the other. So only commands of one route are outstanding at a time.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, final

from resplock.resp.commands import Route
from resplock.server.clients.parts.output import READ_BATCH_MAX

_LOG: Final = Route.LOG
"""A module-level `Final` alias, which the compiled build loads faster than an enum attribute."""


@final
class ReplyOrder:
    """The outstanding commands of one connection."""

    def __init__(self) -> None:
        self.outstanding = 0
        self.outstanding_commands: bytes | Sequence[list[bytes]] | None = None
        """All outstanding commands, raw or parsed, if they arrived in one read; otherwise None.

        They are checked again when the user's permissions change.
        """
        self._route: Route | None = _LOG

    def start(self, route: Route | None, count: int) -> None:
        """Add outstanding commands. A `route` of None stands for a write that may block."""
        self._route = route
        self.outstanding += count

    def finish(self, count: int) -> None:
        """Remove the oldest outstanding commands."""
        self.outstanding -= count

    @property
    def accepts_write(self) -> bool:
        """Whether a write may start behind the outstanding commands."""
        return not self.outstanding or self._route is _LOG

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
