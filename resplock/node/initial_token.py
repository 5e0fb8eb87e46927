"""Starts the fencing tokens of a new cluster from the wall clock (`--initial-token clock`).

Pure, and runs on the leader. The start is a log entry, so the nodes agree on it whatever their clocks say.

Invariant: in such a cluster, no leader proposes a client's command before it has applied that entry.
"""

from __future__ import annotations

from resplock import levels, limits
from resplock.node.batches import Batch
from resplock.node.leader import Leader
from resplock.operations import RaiseTokenFloor
from resplock.raft import configurations
from resplock.types import TimestampMs


def propose_floor(leader: Leader, stamp_ms: TimestampMs, unix_ms: int) -> None:
    """Take the next step toward the first token. Call this instead of proposing the backlog."""
    core = leader.core
    if not core.has_applied_committed or core.last_index > core.commit_index:
        return  # the log may already contain the step
    if core.configuration.level < levels.RELEASE_0_6:
        # All initial members support this level, so there is no need to wait until they are connected.
        core.propose_configuration(
            configurations.with_level(core.configuration, levels.RELEASE_0_6)
        )
    # Like any batch, it must wait until the commands that were sent to a previous leader are resolved.
    elif leader.backlog.can_dispatch():
        batch = Batch()
        # The floor is Unix time in microseconds. It is at least 1, because a last token of 0 means that this
        # step is still to be done.
        batch.add(None, [RaiseTokenFloor(min(max(unix_ms * 1000, 1), limits.CLOCK_TOKEN_MAX))])
        leader.propose(batch, stamp_ms)
