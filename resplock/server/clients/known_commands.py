"""Rejects commands that require a higher feature level than the cluster has reached.

I/O layer. During a rolling upgrade, such commands would put entries in the log that older nodes cannot
decode. The error names the nodes that hold the level back.

Scripts run on every replica, so a script that calls such a command must get the same error everywhere: the
error of the old level. Only the reply to the client is extended with an explanation.
"""

from __future__ import annotations

import re
from typing import Final

from resplock import levels
from resplock.errors import CommandError
from resplock.operations import Query
from resplock.redis.data_types import level_of, level_of_command
from resplock.redis.unsupported import IN_SCRIPTS_SINCE_0_5, NOT_ALLOWED_IN_SCRIPTS, REFERENCE
from resplock.resp.commands import Command
from resplock.server.engine import Engine

_REFUSED_IN_SCRIPT: Final = re.compile(
    rb"resplock [^:\r\n]+: no ([A-Z]+), see " + re.escape(REFERENCE.encode())
)
_UNDECLARED: Final = b"access a key that it did not declare in KEYS"


def check_command(engine: Engine, command: Command) -> None:
    """Raise CommandError if the command requires a higher feature level."""
    if command.level > engine.node.core.configuration.level:
        raise _unavailable(engine, command.name, command.level)


def check_query(engine: Engine, name: str, query: Query) -> None:
    """Raise CommandError if a query's options require a higher feature level.

    `resplock.node.admission` does the same for operations.
    """
    if (level := level_of(query)) > engine.node.core.configuration.level:
        raise _unavailable(engine, f"this form of {name}", level)


def _unavailable(engine: Engine, what: str, level: int) -> CommandError:
    """Return the error for a feature above this node's level.

    A node that has not caught up since it started may not know the cluster's level, so its error is
    retryable.
    """
    if not engine.node.is_abreast:
        return CommandError(
            "this node has just started and is waiting for the leader to confirm that the cluster "
            f"supports {what}",
            "CLUSTERDOWN",
        )
    return CommandError(engine.node.upgrade.needed(what, level))


def explain(engine: Engine, error: bytes) -> bytes:
    """Return a script's error, naming the required feature level if a higher one would allow the call."""
    present = engine.node.table.feature_level
    if present >= levels.NEWEST or not engine.node.is_abreast:
        return error
    if refused := _REFUSED_IN_SCRIPT.search(error):
        level = level_of_command(refused[1])
        if level > present:
            why = engine.node.upgrade.needed(f"{refused[1].decode()} in a script", level).encode()
            return error[: refused.start()] + why + error[refused.end() :]
    elif present < levels.RELEASE_0_3 and _UNDECLARED in error:
        why = engine.node.upgrade.needed("that", levels.RELEASE_0_3).encode()
        return error.replace(_UNDECLARED, _UNDECLARED + b"; " + why, 1)
    elif present < levels.RELEASE_0_5 and NOT_ALLOWED_IN_SCRIPTS in error:
        # This error does not name the command, so list all that the level allows.
        *others, last = [name.decode() for name in IN_SCRIPTS_SINCE_0_5]
        what = f"if it is {', '.join(others)} or {last}, it"
        why = engine.node.upgrade.needed(what, levels.RELEASE_0_5).encode()
        return error.replace(NOT_ALLOWED_IN_SCRIPTS, NOT_ALLOWED_IN_SCRIPTS + b"; " + why, 1)
    return error
