"""Refuses what not all members of the cluster know yet, because the feature level has not risen.

I/O layer. Otherwise the log would have commands that some nodes cannot read. The error says which nodes hold
the level back.

Scripts call such commands when all nodes apply them, and the error that they get must be the same on every
node: that of the old level. Only the reply to the client says more.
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
    """Raise CommandError if the command came with a later feature level."""
    if command.level > engine.node.core.configuration.level:
        raise _unavailable(engine, command.name, command.level)


def check_query(engine: Engine, name: str, query: Query) -> None:
    """Raise CommandError if the options of a query came with a later feature level.

    `resplock.node.admission` does the same for operations.
    """
    if (level := level_of(query)) > engine.node.core.configuration.level:
        raise _unavailable(engine, f"this form of {name}", level)


def _unavailable(engine: Engine, what: str, level: int) -> CommandError:
    """Return the error for a feature above this node's level.

    A node that has just started may not know the level of the cluster yet, so its clients should retry.
    """
    if not engine.node.is_abreast:
        return CommandError(
            f"this node has just started and waits for the leader to tell whether the cluster has {what}",
            "CLUSTERDOWN",
        )
    return CommandError(engine.node.upgrade.needed(what, level))


def explain(engine: Engine, error: bytes) -> bytes:
    """Return the error of a script; if a later feature level knows what it called, with the level's name."""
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
