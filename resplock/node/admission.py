"""Keeps commands out of the log that some member of the cluster could not apply.

Pure. During a rolling upgrade, some members run an older release. A command that such a member cannot apply
would crash it, and again at every restart, because the command stays in the log. The leader therefore checks
all commands before it proposes them, including forwarded ones. Connections need no check of their own.

Only the leader is sure to know the feature level: a follower's log may be empty or behind. So a follower
forwards every command that its leader can decode. The exception is a 0.3.0 leader, which checks nothing.

Invariant: every command that this node proposes is supported by the feature level in effect at its index.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, final

from resplock import levels
from resplock.errors import CommandError
from resplock.node.peers import Peer
from resplock.node.upgrade import Upgrade
from resplock.node.upgrade_status import listed
from resplock.operations import (
    AcquireHold,
    CallFunction,
    Evaluate,
    Execute,
    Increment,
    NoLeader,
    Operation,
    Result,
    SetIf,
)
from resplock.raft.core import RaftCore
from resplock.redis.data_types import level_of
from resplock.state.redis import fencing_tokens

_NONE: Final[Mapping[int, CommandError]] = MappingProxyType({})
_NAMES: Final[Mapping[type[Any], str]] = MappingProxyType(
    {SetIf: "SET with IFEQ or IFNE", AcquireHold: "LOCK.ACQUIRE with SLOT or ATLEAST"}
)
"""The names, for error messages, of operations that are only one variant of a command."""
LEVEL_UNKNOWN: Final = NoLeader(
    "this node has just started and does not know the cluster's feature level yet"
)


@final
class Admission:
    """Rejects commands that members running an older release could not apply."""

    __slots__ = ("_core", "_upgrade", "knows_level")

    def __init__(self, core: RaftCore, upgrade: Upgrade, knows_level: Callable[[], bool]) -> None:
        self._core = core
        self._upgrade = upgrade
        self.knows_level = knows_level
        """Returns whether this node's log has caught up since startup, so that its configuration has the
        cluster's feature level.
        """

    def refused(self, operations: Sequence[Operation]) -> Mapping[int, CommandError]:
        """Return the errors for the operations that must not be logged, by position."""
        return self._errors(operations, self._core.configuration.level)

    def not_forwarded(self, operations: Sequence[Operation], leader: Peer) -> Mapping[int, Result]:
        """Return the results for the operations that a follower must not forward to `leader`, by position.

        Until this node knows the feature level, the result is a retryable error.
        """
        checks_level = bool(leader.release)
        level = leader.level if checks_level else self._core.configuration.level
        errors = self._errors(operations, level)
        if level >= levels.NEWEST or self.knows_level():
            return errors
        results: dict[int, Result] = dict.fromkeys(errors, LEVEL_UNKNOWN)
        if not checks_level:
            for position, operation in enumerate(operations):
                if _ends_former_releases(operation):
                    results[position] = LEVEL_UNKNOWN
        return results

    def _errors(self, operations: Sequence[Operation], level: int) -> Mapping[int, CommandError]:
        if level >= levels.NEWEST:
            return _NONE  # no older release supports this level
        errors = {}
        for position, operation in enumerate(operations):
            if (error := self._refusal(operation, level)) is not None:
                errors[position] = error
        return errors

    def _refusal(self, operation: Operation, level: int) -> CommandError | None:
        if (needed := level_of(operation)) > level:
            what = _NAMES.get(type(operation), "this command")
            return CommandError(self._upgrade.needed(what, needed))
        if type(operation) is Execute:
            for step in operation.steps:
                if (error := self._refusal(step, level)) is not None:
                    return error
        if level == levels.RELEASE_0_3 and _ends_former_releases(operation):
            if former := self._upgrade.former_releases():
                return CommandError(
                    "INCR of a key with at most one byte after 'redisson_lock_token:' crashes 0.3.0 "
                    f"nodes, and {listed(former)} may run that release: upgrade all nodes first"
                )
        return None


def _ends_former_releases(operation: Any) -> bool:
    """Return whether applying the operation may crash a 0.3.0 node.

    The compiled build of 0.3.0 fails on INCR of the fencing token key of a lock whose name has at most one
    byte. A script may call INCR too.
    """
    if type(operation) is Increment:
        return fencing_tokens.is_of_short_name(operation.name)
    if type(operation) is Evaluate or type(operation) is CallFunction:
        return any(map(fencing_tokens.is_of_short_name, operation.names))
    if type(operation) is Execute:
        return any(map(_ends_former_releases, operation.steps))
    return False
