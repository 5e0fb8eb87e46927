"""Rejects commands that require a higher feature level than the cluster has reached.

I/O layer. During a rolling upgrade, such commands would put entries in the log that older nodes cannot
decode. The error names the nodes that hold the level back.

Scripts run on every replica, so a script that calls such a command must get the same error everywhere: the
error of the old level. Only the reply to the client is extended with an explanation.
"""

from __future__ import annotations

import re
from typing import Final

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.operations import Query, required_level
from resplock.redis.data_types import required_level_for_command
from resplock.redis.unsupported import IN_SCRIPTS_SINCE_0_5, NOT_ALLOWED_IN_SCRIPTS, REFERENCE_PATH
from resplock.resp.commands import Command
from resplock.script.extended import ADDED_FIELDS
from resplock.server.clients.parts.transaction import Transaction
from resplock.server.engine import Engine

_REJECTED_IN_SCRIPT: Final = re.compile(
    rb"resplock [^:\r\n]+: no ([A-Z]+), see " + re.escape(REFERENCE_PATH.encode())
)
_UNDECLARED: Final = b"access a key that it did not declare in KEYS"
_ADDED_NAMES: Final = "|".join(sorted(name.partition(".")[2] for name in ADDED_FIELDS))
_EXTENDED_LUA: Final = {
    f"(?:'cjson'|the operator '\\^'|{'|'.join(sorted(ADDED_FIELDS))}) is not supported": "it",
    f"attempt to call (?:field|method) '(?:{_ADDED_NAMES})' \\(a nil value\\)": (
        "if it is a function of Lua's libraries, it"
    ),
    "a global function is not supported: write `local function`": "`function t.f()`",
    f"the script has more than {limits.SCRIPT_TOKENS_MAX} tokens": (
        f"a script of up to {limits.LONG_SCRIPT_TOKENS_MAX} tokens"
    ),
    f"the script is longer than {limits.SCRIPT_SOURCE_BYTES_MAX} bytes": (
        f"a script of up to {limits.LONG_SCRIPT_SOURCE_BYTES_MAX} bytes"
    ),
}
"""Patterns for the errors that the extended Lua dialect avoids, and the feature that each one calls for."""


def check_command(engine: Engine, command: Command) -> None:
    """Raise CommandError if the command requires a higher feature level."""
    if command.level > engine.node.core.configuration.level:
        raise _unavailable(engine, command.name, command.level)


def check_query(engine: Engine, name: str, query: Query) -> None:
    """Raise CommandError if a query's options require a higher feature level.

    `resplock.node.cluster.admission` does the same for operations.
    """
    current = engine.node.core.configuration.level
    if current < levels.NEWEST and (level := required_level(query).level) > current:
        raise _unavailable(engine, f"this form of {name}", level)


def check_level(engine: Engine, feature: str, level: int) -> None:
    """Raise CommandError if the cluster is below the feature level that `feature` requires."""
    if level > engine.node.core.configuration.level:
        raise _unavailable(engine, feature, level)


def check_transaction(engine: Engine, transaction: Transaction) -> None:
    """Below level 19, fail only a transaction's scripts with an empty key, as earlier releases do.

    Otherwise, the leader would reject the whole transaction. A node that has just started leaves the
    decision to the leader, because the cluster may have reached that level.
    """
    if engine.node.core.configuration.level < levels.RELEASE_0_9 and engine.node.is_caught_up:
        transaction.fail_empty_key_scripts(
            lambda: _unavailable(engine, "a script with an empty key", levels.RELEASE_0_9)
        )


def _unavailable(engine: Engine, feature: str, level: int) -> CommandError:
    """Return the error for a feature above this node's level.

    A node that has not caught up since it started may not know the cluster's level, so its error is
    retryable.
    """
    if not engine.node.is_caught_up:
        return CommandError(
            "this node has just started and is waiting for the leader to confirm that the cluster "
            f"supports {feature}",
            "CLUSTERDOWN",
        )
    return CommandError(engine.node.upgrade.level_required_message(feature, level))


def explain_script_error(engine: Engine, error: bytes) -> bytes:
    """Return a script's error, naming the required feature level if a higher one would allow the call."""
    current = engine.node.table.feature_level
    if current >= levels.NEWEST or not engine.node.is_caught_up:
        return error
    if current < levels.RELEASE_0_6:
        for pattern, feature in _EXTENDED_LUA.items():
            if found := re.search(rb"user_script:\d+: " + pattern.encode(), error):
                reason = engine.node.upgrade.level_required_message(
                    feature, levels.RELEASE_0_6
                ).encode()
                return error[: found.end()] + b"; " + reason + error[found.end() :]
    if rejected := _REJECTED_IN_SCRIPT.search(error):
        level = required_level_for_command(rejected[1])
        if level > current:
            reason = engine.node.upgrade.level_required_message(
                f"{rejected[1].decode()} in a script", level
            ).encode()
            return error[: rejected.start()] + reason + error[rejected.end() :]
    elif current < levels.RELEASE_0_3 and _UNDECLARED in error:
        reason = engine.node.upgrade.level_required_message("that", levels.RELEASE_0_3).encode()
        return error.replace(_UNDECLARED, _UNDECLARED + b"; " + reason, 1)
    elif current < levels.RELEASE_0_5 and NOT_ALLOWED_IN_SCRIPTS in error:
        # This error does not name the command, so list all that the level allows.
        *others, last = [name.decode() for name in IN_SCRIPTS_SINCE_0_5]
        feature = f"if it is {', '.join(others)} or {last}, it"
        reason = engine.node.upgrade.level_required_message(feature, levels.RELEASE_0_5).encode()
        return error.replace(NOT_ALLOWED_IN_SCRIPTS, NOT_ALLOWED_IN_SCRIPTS + b"; " + reason, 1)
    return error
