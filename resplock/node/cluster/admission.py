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
from resplock.node.cluster.peers import PeerLink
from resplock.node.cluster.upgrade import Upgrade
from resplock.node.cluster.upgrade_status import join_ids
from resplock.operations import (
    Eval,
    Exec,
    FCall,
    IncrBy,
    NoLeader,
    Operation,
    Result,
    required_level,
)
from resplock.raft.core import RaftCore
from resplock.state.redis import fencing_tokens

_NO_ERRORS: Final[Mapping[int, CommandError]] = MappingProxyType({})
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

    def check_proposal(self, operations: Sequence[Operation]) -> Mapping[int, CommandError]:
        """Return the errors for the operations that must not be logged, by position."""
        return self._errors(operations, self._core.configuration.level)

    def check_forward(
        self, operations: Sequence[Operation], leader: PeerLink
    ) -> Mapping[int, Result]:
        """Return the results for the operations that a follower must not forward to `leader`, by position.

        Until this node knows the feature level, the result is a retryable error.
        """
        # Only 0.3.0 and older announce no release. Such a leader checks nothing, so this node enforces the
        # cluster's level for it. A newer leader only has to be able to decode the command.
        checks_level = bool(leader.release)
        level = leader.level if checks_level else self._core.configuration.level
        errors = self._errors(operations, level)
        if level >= levels.NEWEST or self.knows_level():
            return errors
        results: dict[int, Result] = dict.fromkeys(errors, LEVEL_UNKNOWN)
        if not checks_level:
            for position, operation in enumerate(operations):
                if _crashes_legacy_nodes(operation):
                    results[position] = LEVEL_UNKNOWN
        return results

    def _errors(self, operations: Sequence[Operation], level: int) -> Mapping[int, CommandError]:
        if level >= levels.NEWEST:
            return _NO_ERRORS  # no older release supports this level
        errors = {}
        for position, operation in enumerate(operations):
            if (error := self._check_operation(operation, level)) is not None:
                errors[position] = error
        return errors

    def _check_operation(self, operation: Operation, level: int) -> CommandError | None:
        if (needed := required_level(operation)).level > level:
            return CommandError(self._upgrade.level_required_message(needed.feature, needed.level))
        # At any higher level, no member can run 0.3.0.
        if level == levels.RELEASE_0_3 and _crashes_legacy_nodes(operation):
            if legacy := self._upgrade.legacy_members():
                return CommandError(
                    "INCR of a key with at most one byte after 'redisson_lock_token:' crashes 0.3.0 "
                    f"nodes, and {join_ids(legacy)} may run that release: upgrade all nodes first"
                )
        return None


def _crashes_legacy_nodes(operation: Any) -> bool:
    """Return whether applying the operation may crash a 0.3.0 node.

    The compiled build of 0.3.0 fails on INCR of the fencing token key of a lock whose name has at most one
    byte. A script may call INCR too.
    """
    if type(operation) is IncrBy:
        return fencing_tokens.is_short_token_key(operation.name)
    if type(operation) is Eval or type(operation) is FCall:
        return any(map(fencing_tokens.is_short_token_key, operation.names))
    if type(operation) is Exec:
        return any(map(_crashes_legacy_nodes, operation.steps))
    return False
