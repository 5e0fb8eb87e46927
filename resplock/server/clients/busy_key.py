"""Handles RESTORE with an invalid payload. As in Redis, BUSYKEY takes precedence over the payload error.

I/O layer. The command cannot be proposed, so a query checks whether the key exists.
"""

from collections.abc import Sequence
from typing import Final

from resplock.errors import CommandError
from resplock.node.submissions import Submission
from resplock.operations import Exists, Number, Restore, Result
from resplock.redis.payloads import STRING, encode_payload
from resplock.resp.commands import Command
from resplock.server.clients.connection import Connection
from resplock.server.engine import Engine

_EMPTY_PAYLOAD: Final = encode_payload(STRING, [b""])


def check_busy_key(
    connection: Connection, engine: Engine, command: Command, argv: list[bytes], error: CommandError
) -> bool:
    """Reply BUSYKEY if the key exists, otherwise `error`, which RESTORE's binder raised.

    Return False without replying if Redis would not check the key either.
    """
    if not command.matches_arity(argv):
        return False
    try:
        # Bind again with a valid TTL and payload, to get the key and the options.
        restore = command.bind([*argv[:2], b"0", _EMPTY_PAYLOAD, *argv[4:]], connection.session.db)
    except CommandError:
        return False  # invalid option
    if not isinstance(restore, Restore) or restore.replaces:
        return False
    engine.submit_query(_KeyCheck(connection.start_submission(), error), Exists((restore.name,)))
    return True


class _KeyCheck:
    """The engine client for the existence check. Converts the result to RESTORE's reply."""

    sender: Final = b""

    def __init__(self, submission: Submission, error: CommandError) -> None:
        self.submission = submission
        self._error = error

    def deliver(self, results: Sequence[Result]) -> None:
        result = results[0]
        if isinstance(result, Number):
            busy = CommandError("Target key name already exists.", "BUSYKEY")
            result = busy if result.value else self._error
        self.submission.deliver([result])

    def abort(self) -> None:
        self.submission.abort()
