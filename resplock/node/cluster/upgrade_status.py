"""Describes, for operators, what the next feature level is waiting for.

Pure.
"""

from typing import override

import msgspec

from resplock.types import NodeId


class UpgradeStatus(msgspec.Struct, frozen=True):
    """The leader's view of the progress toward the next feature level."""

    level: int
    """The newest level that this leader supports, which is not yet in effect."""
    disconnected: tuple[NodeId, ...]
    """The members that block the level because they are disconnected."""
    outdated: tuple[NodeId, ...]
    """The members that block the level because their release does not support it."""
    wait_ms: int | None
    """The time until the level is raised automatically; None while it is blocked or needs an operator."""

    @property
    def is_blocked(self) -> bool:
        return bool(self.disconnected or self.outdated)

    @override
    def __str__(self) -> str:
        reasons = []
        if self.disconnected:
            reasons.append(f"{join_ids(self.disconnected)} to be connected")
        if self.outdated:
            reasons.append(f"{join_ids(self.outdated)} to run a release that supports it")
        if reasons:
            return f"feature level {self.level} is waiting for {', and for '.join(reasons)}"
        if self.wait_ms is None:
            return f"feature level {self.level} is waiting for RAFT.UPGRADE"
        wait = _format_duration(self.wait_ms)
        return f"feature level {self.level} takes effect in {wait}, or with RAFT.UPGRADE"


def join_ids(ids: tuple[NodeId, ...]) -> str:
    """Join node IDs with "and", for use in a message."""
    return " and ".join(ids)


def _format_duration(wait_ms: int) -> str:
    """Format a duration in the largest unit (hours, minutes, seconds) that gives a value of at least 2."""
    seconds = -(-wait_ms // 1000)
    for unit, length in (("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * length:
            return f"{round(seconds / length)} {unit}"
    return f"{seconds} seconds"
