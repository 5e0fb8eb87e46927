"""The audit log: one line for each administrative command, and for failed logins.

I/O layer; it only logs. Audit lines are written at every log level. They contain the user, the client address
and the command, with passwords redacted.
"""

from typing import Protocol

import structlog

from resplock.resp.command import Command
from resplock.resp.quoting import escape_text, truncate
from resplock.resp.redaction import redact
from resplock.server.reporting.logs import AUDIT
from resplock.server.reporting.slowlog import truncate_arguments

logger = structlog.get_logger()


class Caller(Protocol):
    """The client that has sent a command."""

    @property
    def address(self) -> str: ...

    @property
    def user_name(self) -> bytes: ...


def record(caller: Caller, command: Command, argv: list[bytes]) -> None:
    """Log a command that is about to run."""
    words = [escape_text(word) for word in truncate_arguments(redact(command, argv), truncate)]
    logger.info(
        AUDIT,
        command=" ".join(words),
        user=escape_text(caller.user_name),
        address=caller.address,
    )


def record_failed_login(caller: Caller, user: bytes) -> None:
    """Log a failed authentication attempt."""
    logger.info(AUDIT, command="AUTH", failed=True, user=escape_text(user), address=caller.address)
