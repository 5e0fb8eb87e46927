"""Leader lease: serve reads without a ReadIndex round while no other leader is possible (thesis 6.4.1).

Pure. The lease is optional because its safety depends on clock rates (but never on absolute time).

After hearing from a leader, a voter ignores candidates for an election timeout, even if its term changes. It
does the same after startup, because it may have heard from a leader just before. Each heartbeat reply states
the duration of this *promise*, since the voter's settings may differ from the leader's. If a quorum replies
to heartbeats sent at time t, with promises at least as long as the leader's own, then no other server can be
elected until the leader's minimum election timeout after t, measured on the quorum's fastest clock.

- Voters count ticks. The promise lasts at least `election_ticks - 2` full ticks, because the first tick may
  fire immediately and the second one early (see `Node.tick`). A late tick only lengthens the promise.
- The leader uses the replicated clock, which follows its monotonic clock even while the process is suspended.
  The clock is read before the heartbeat is sent.
- Clock rates may differ by up to `CLOCK_DRIFT_PERCENT`.

The lease is checked when the `Ready` is built: after the read was submitted and before its reply, as
linearizability requires. The caller must therefore read the clock after the request, and set it before
calling `ready`. A leadership transfer revokes the lease for the rest of the term, because voters waive their
promise for the transferee.
"""

from collections import deque

from resplock.types import TimestampMs


class Lease:
    """Tracks the time until which the leader knows that no other server can be elected."""

    __slots__ = ("_expires_ms", "_is_revoked", "_lease_ms", "_rounds", "_started_ms")

    def __init__(self, lease_ms: int) -> None:
        self._lease_ms = lease_ms
        self._rounds: deque[tuple[int, int]] = deque()  # (round, clock when it was sent)
        self._started_ms = 0
        self._expires_ms = 0
        self._is_revoked = True

    def start_term(self, clock_ms: TimestampMs) -> None:
        """Start a new term, with no lease yet. `clock_ms` may lag until `Node` first advances the clock."""
        self._rounds.clear()
        self._started_ms = self._expires_ms = clock_ms
        self._is_revoked = False

    def revoke(self) -> None:
        """Revoke the lease for the rest of the term."""
        self._is_revoked = True
        self._rounds.clear()

    def record_round(self, round: int, clock_ms: TimestampMs) -> None:
        """Record the send time of a heartbeat round. At most one round per millisecond is kept."""
        # A round at `_started_ms` is left out too, because the clock may not have been advanced yet.
        last_ms = self._rounds[-1][1] if self._rounds else self._started_ms
        if clock_ms > last_ms and not self._is_revoked:
            self._rounds.append((round, clock_ms))

    def confirm(self, round: int) -> None:
        """Extend the lease, after a quorum replied to `round` or a later round with sufficient promises."""
        while self._rounds and self._rounds[0][0] <= round:
            self._expires_ms = self._rounds.popleft()[1] + self._lease_ms

    def is_valid(self, clock_ms: TimestampMs) -> bool:
        """Return whether the lease is valid at `clock_ms`."""
        return not self._is_revoked and clock_ms < self._expires_ms
