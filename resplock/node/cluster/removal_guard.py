"""Keeps a removal from leaving the cluster without a quorum of consistent voters.

Pure, and runs on the leader. A majority defines the correct state. Without this guard, removing consistent
voters would prevent the repair of a diverged one, or even make its state the correct one.

The guard covers only divergence that a consistency check has found. A diverged node reports itself to each
new leader, which therefore waits for one election timeout before it removes a voter.
"""

from collections.abc import Callable
from typing import final

import msgspec

from resplock.node.cluster.upgrade_status import join_ids
from resplock.raft.configurations import member_ids
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration
from resplock.types import NodeId


class Divergence(msgspec.Struct, frozen=True):
    """What a leader knows about members whose states differ."""

    diverged: frozenset[NodeId]
    """The members whose state is known to be wrong."""
    disputed: frozenset[NodeId]
    """The members that differ from each other, while no majority agrees."""


@final
class RemovalGuard:
    """Decides whether a configuration change may remove a voter."""

    __slots__ = ("_core", "_divergence", "_elected_tick")

    def __init__(self, core: RaftCore, divergence: Callable[[], Divergence]) -> None:
        self._core = core
        self._divergence = divergence
        self._elected_tick = 0

    def on_elected(self) -> None:
        """Start the wait for the reports of diverged members."""
        self._elected_tick = self._core.now

    def must_wait(self, target: Configuration) -> bool:
        """Return whether `target` removes a voter, and diverged members may not have reported yet."""
        core = self._core
        # The leader of the first term has run every check itself.
        is_new_leader = core.term > 1 and core.now < self._elected_tick + core.config.election_ticks
        return is_new_leader and bool(self._removed_voters(target))

    def objection(self, target: Configuration) -> str:
        """Return why `target` must not be proposed, or an empty string if it may be."""
        known = self._divergence()
        if self._removed_voters(target) <= known.diverged:
            return ""
        voters = member_ids(target.voters)
        suspects = tuple([id for id in voters if id in known.diverged or id in known.disputed])
        if not suspects or 2 * len(suspects) < len(voters):
            return ""
        return (
            f"too few consistent voters would remain, because the state of {join_ids(suspects)} has "
            "diverged. First repair the cluster with RAFT.COMPARE, or with RAFT.COMPARE TRUST if no "
            "majority agrees"
        )

    def _removed_voters(self, target: Configuration) -> set[NodeId]:
        """Return the voters that leave. A wiped voter is not among them: it is replaced by a learner."""
        remaining = member_ids(target.voters + target.learners)
        return {id for id in member_ids(self._core.configuration.voters) if id not in remaining}
