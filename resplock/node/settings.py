"""The settings of a node.

Pure.
"""

import msgspec

from resplock import levels, limits
from resplock.node.messages import MemoryLimit


class NodeSettings(msgspec.Struct, frozen=True):
    """The settings of one node. None of them affects the result of `apply`."""

    snapshot_entries: int = 0
    """The number of commands between snapshots; 0 to derive it from the size of the state."""
    election_timeout_ms: int = limits.ELECTION_TIMEOUT_MS_DEFAULT
    redirects: bool = False
    """Whether to reply -MOVED with the leader's address instead of forwarding commands."""
    retry_safe_prefix: bytes = b""
    """The key prefix under which `SET NX` is idempotent (see `idempotent_set`); empty to disable."""
    leader_priority: int = limits.LEADER_PRIORITY_DEFAULT
    """The initial `--leader-priority`; see `resplock.node.cluster.leader_priority`."""
    newest_level: int = levels.NEWEST
    """The newest feature level that this node supports."""
    upgrade_after_ms: int = 0
    """How long all members must have supported a newer feature level before it is raised. If negative, the
    level is raised only at an operator's request.
    """

    consistency_check_interval_ms: int = limits.CONSISTENCY_CHECK_INTERVAL_MS
    """The interval between consistency checks while this node is the leader; 0 for no periodic checks."""
    memory_limit: MemoryLimit | None = None
    """The initial `maxmemory`; None to announce nothing. It reaches `apply` only through the log; see
    `memory_limits`."""
    log_interval_bytes_max: int = limits.MEMORY_LIMIT_BYTES_MAX
    """The most bytes to log between two snapshots, so that the log fits on the disk. A stuck node also
    receives only about this much after the entry that it cannot apply."""

    @property
    def tick_ms(self) -> int:
        """The length of a Raft tick, which is the interval between heartbeats."""
        return max(self.election_timeout_ms // limits.HEARTBEATS_PER_ELECTION_TIMEOUT, 1)

    @property
    def outage_ms(self) -> int:
        """The time without contact that counts as an outage. It allows for a failover with a split vote."""
        return max(limits.NODE_GONE_MS, 4 * self.election_timeout_ms)
