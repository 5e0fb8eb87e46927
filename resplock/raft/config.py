"""Settings and limits of the Raft core.

Pure. Time is counted in ticks; the runtime chooses their length.
"""

from dataclasses import dataclass
from typing import final

from resplock.errors import ConfigError
from resplock.limits import (
    APPEND_BYTES_TARGET,
    CLOCK_DRIFT_PERCENT,
    INFLIGHT_BYTES_MAX,
    INFLIGHT_MESSAGES_MAX,
)
from resplock.types import NodeId

UNCOMMITTED_BYTES_MAX = 64 << 20
"""A leader rejects proposals while at least this many bytes of its own term's entries are unapplied."""
TAIL_BYTES_MAX = 8 << 20
"""Size limit of the in-memory log tail. Entries that are not yet written and applied may exceed it."""
COMMITTED_BYTES_MAX = 16 * 1024
"""Size limit of the committed entries in one `Ready`; a larger entry is delivered alone. This is a few
hundred commands, so a server with a long apply backlog still handles heartbeats and elections between Readys.
"""
READS_PENDING_MAX = 65_536
"""Maximum number of pending linearizable reads. Further reads are rejected."""


@final
@dataclass(frozen=True)
class RaftConfig:
    """One server's Raft settings. Raises ConfigError if they are inconsistent."""

    id: NodeId
    uuid: str = ""
    """The UUID of this server's data directory, as in `Member.uuid`. A server with a wiped directory gets a
    new UUID, and is no longer the member with its ID. If empty, members are matched by ID alone.
    """
    election_ticks: int = 10
    """Election timeouts are drawn from [election_ticks, 2 * election_ticks) (thesis 3.4)."""
    heartbeat_ticks: int = 1
    pre_vote: bool = True
    """Whether to run a pre-vote before each election (thesis 9.6)."""
    check_quorum: bool = True
    """Whether a leader steps down after an election timeout without replies from a quorum (thesis 6.2), and
    voters in contact with a leader ignore candidates (thesis 4.2.3). Liveness needs both rules together:
    otherwise a voter could stay loyal to a leader that cannot commit.
    """
    lease: bool = False
    """Whether to use leader leases (see `lease`): as a leader, serve reads without a ReadIndex round; as a
    voter, promise not to vote for another server. A lease needs promises from a quorum.
    """
    tick_ms: int = 50
    """The tick length. Used only for lease calculations."""
    previous_promise_ms: int = 0
    """The `promise_ms` of this server's previous run, which it must honor after a restart; 0 if none."""
    append_bytes_max: int = APPEND_BYTES_TARGET
    inflight_bytes_max: int = INFLIGHT_BYTES_MAX
    inflight_messages_max: int = INFLIGHT_MESSAGES_MAX
    uncommitted_bytes_max: int = UNCOMMITTED_BYTES_MAX
    tail_bytes_max: int = TAIL_BYTES_MAX
    committed_bytes_max: int = COMMITTED_BYTES_MAX
    reads_pending_max: int = READS_PENDING_MAX

    def __post_init__(self) -> None:
        if not self.id:
            raise ConfigError("a node ID is required")
        if not 0 < self.heartbeat_ticks < self.election_ticks:
            raise ConfigError(
                f"heartbeat_ticks is {self.heartbeat_ticks}, election_ticks {self.election_ticks}: the "
                "heartbeat interval must be positive and shorter than the election timeout"
            )
        if self.lease and not self.check_quorum:
            raise ConfigError(
                "a leader lease requires check_quorum: without it, voters do not honor the lease"
            )
        if self.lease and self.lease_ms <= self.heartbeat_ticks * self.tick_ms:
            raise ConfigError(
                f"election_ticks is {self.election_ticks}: too short for a leader lease"
            )

    @property
    def promise_ms(self) -> int:
        """The minimum time, on its own clock, for which a voter ignores candidates after a heartbeat."""
        # Two ticks do not count: the first may fire immediately, and the second one early.
        return (self.election_ticks - 2) * self.tick_ms

    @property
    def lease_ms(self) -> int:
        """The lease duration on the leader's clock, counted from when the heartbeats were sent."""
        # Shorter than the promise, because a voter's clock may run faster than the leader's.
        return self.promise_ms * 100 // (100 + CLOCK_DRIFT_PERCENT)

    @property
    def previous_promise_ticks(self) -> int:
        """The number of ticks after startup during which `previous_promise_ms` applies; 0 if none."""
        # Round up, and add the two ticks that may pass early (see `promise_ms`).
        return -(-self.previous_promise_ms // self.tick_ms) + 2 if self.previous_promise_ms else 0
