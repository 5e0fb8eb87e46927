"""Decides when to raise the feature level after a rolling upgrade.

Pure; the leader makes the decision. Each peer announces the newest level that it supports in its handshake.
That applies only to its current process, so a node that is down blocks the raise: it might come back with its
old release. Once all members support a newer level, the leader waits for `NodeSettings.upgrade_after_ms`,
during which a rollback is still possible, or for an operator's `RaiseLevel`. It then raises the level
permanently, with a configuration change.
"""

from __future__ import annotations

from typing import final

from resplock import levels
from resplock.node.upgrade_status import UpgradeStatus
from resplock.raft.core import RaftCore
from resplock.types import NodeId


@final
class Upgrade:
    """Tracks the levels that connected peers support, and since when all members support a newer one."""

    __slots__ = ("_after_ms", "_core", "_now_ms", "_ready_since_ms", "known", "newest", "releases")

    def __init__(self, core: RaftCore, newest: int, after_ms: int) -> None:
        """newest: the newest level that this node supports.
        after_ms: how long all members must have supported a level before it is raised; negative to wait for
        an operator.
        """
        self._core = core
        self.newest = newest
        self._after_ms = after_ms
        self.known: dict[NodeId, int] = {}
        self.releases: dict[NodeId, str] = {}
        """The release of each connected peer; empty for 0.3.0 and older."""
        self._now_ms = 0
        self._ready_since_ms: int | None = None

    def hurry(self) -> None:
        """Raise the level without delay, because a new cluster has no upgrade to roll back."""
        self._after_ms = 0

    def linked(self, peer: NodeId, level: int, release: str) -> None:
        """Record a connected peer's newest supported level and its release."""
        self.known[peer] = level
        self.releases[peer] = release

    def unlinked(self, peer: NodeId) -> None:
        """Forget a disconnected peer's level, because it may come back with a different release."""
        self.known.pop(peer, None)
        self.releases.pop(peer, None)

    @property
    def agreed(self) -> int:
        """The newest level that all members support; 0 while any member is disconnected."""
        common = min([self.newest, *[self.known.get(id, 0) for id in self.peers()]])
        return levels.newest_up_to(common)

    def look(self, now_ms: int) -> bool:
        """Return whether the leader must raise the level to `agreed` now. Must be called on every tick."""
        self._now_ms = now_ms
        is_ready = self.agreed > self._core.configuration.level
        if self._older():
            self._ready_since_ms = None
        elif is_ready and self._ready_since_ms is None:
            self._ready_since_ms = now_ms
        since_ms = self._ready_since_ms
        return is_ready and since_ms is not None and 0 <= self._after_ms <= now_ms - since_ms

    def former_releases(self) -> tuple[NodeId, ...]:
        """Return the other members that may run 0.3.0 or older, which includes all disconnected ones."""
        return tuple([id for id in self.peers() if not self.releases.get(id)])

    def needed(self, what: str, level: int) -> str:
        """Return the error text for a feature, `what`, that needs a higher level than the current one."""
        outlook = self.outlook()
        if outlook is None:
            why = "`resplock status` shows which nodes run an older release"
        elif outlook.is_held_back or self._core.is_leader:
            why = str(outlook)
        else:
            why = "all nodes support it, and `resplock status` shows when it takes effect"
        return f"{what} needs feature level {level}: {why}"

    def stop(self) -> None:
        """Reset the delay after a loss of leadership."""
        self._ready_since_ms = None

    def status(self) -> UpgradeStatus | None:
        """Return what the next level is waiting for; None if there is none or this node is not the leader."""
        return self.outlook() if self._core.is_leader else None

    def outlook(self) -> UpgradeStatus | None:
        """Return what the next level is waiting for, as far as this node knows; None if there is none.

        Only the leader knows the remaining delay.
        """
        if self.newest <= self._core.configuration.level:
            return None
        unlinked = tuple([id for id in self.peers() if id not in self.known])
        wait_ms = None
        if self._after_ms >= 0 and self._ready_since_ms is not None:
            wait_ms = max(self._ready_since_ms + self._after_ms - self._now_ms, 0)
        return UpgradeStatus(self.newest, unlinked, self._older(), wait_ms)

    def _older(self) -> tuple[NodeId, ...]:
        """Return the connected members that do not support the newest level."""
        return tuple(id for id in self.peers() if 0 < self.known.get(id, 0) < self.newest)

    def peers(self) -> list[NodeId]:
        """Return the other members, learners included, sorted."""
        configuration = self._core.configuration
        members = configuration.voters + configuration.learners
        return sorted([member.id for member in members if member.id != self._core.id])
