"""The replicated clock, which the leader uses to timestamp log entries, and the cluster's Unix time.

Pure.
"""

from typing import final

from resplock import limits
from resplock.operations import SetUnixOffset
from resplock.types import TimestampMs


@final
class ReplicatedClock:
    """The leader's clock: the replicated time at its election plus the monotonic time elapsed since.

    Time without a leader does not count, so an outage never shortens a TTL.
    """

    __slots__ = ("_base_ms", "_since_ms", "term")

    def __init__(self) -> None:
        self._base_ms = 0
        self._since_ms = 0
        self.term = 0
        """The term for which the clock was started; 0 while this node is not the leader."""

    def start(self, term: int, stamp_ms: int, now_ms: int) -> None:
        """Start the clock at `stamp_ms`, for the leader of `term`."""
        assert not self.term, "the clock of an earlier term is still running"
        self.term, self._base_ms, self._since_ms = term, stamp_ms, now_ms

    def stop(self) -> None:
        """Stop the clock, because this node is no longer the leader."""
        self.term = 0

    def read(self, now_ms: int) -> TimestampMs:
        """Return the replicated time that corresponds to the local monotonic time `now_ms`."""
        return TimestampMs(self._base_ms + now_ms - self._since_ms)


@final
class UnixClock:
    """The Unix time that PXAT uses, as this node knows it: the replicated clock plus the logged offset.

    A leader reports both in its heartbeats, once the offset agrees with its wall clock. Between reports, they
    run on the local monotonic clock. They continue without a leader, and so measure the outage.
    """

    __slots__ = ("_offset_ms", "_shift_ms", "term")

    def __init__(self) -> None:
        self.term = 0
        """The term of the last report; 0 if there was none, and only the wall clock is known."""
        self._shift_ms = 0
        """The replicated clock minus the local monotonic clock."""
        self._offset_ms = 0

    def on_report(self, term: int, clock_ms: int, offset_ms: int, now_ms: int) -> None:
        """Record the clock and the offset of the leader of `term`, which may be this node."""
        shift_ms = clock_ms - now_ms
        if term != self.term or shift_ms > self._shift_ms:
            self._shift_ms = shift_ms
        # The report was delayed, or the local clock is fast. Only the latter lasts, so follow it slowly.
        elif shift_ms < self._shift_ms - limits.UNIX_TIME_ERROR_MS:
            self._shift_ms -= 1
        self.term, self._offset_ms = term, offset_ms

    @property
    def epoch_ms(self) -> int | None:
        """The Unix time at which the local monotonic clock was 0; None before the first report."""
        return self._shift_ms + self._offset_ms if self.term else None

    def with_outage(self, offset_ms: int, clock_ms: int, now_ms: int) -> SetUnixOffset:
        """Return the operation for a new offset, with the time that the replicated clock has missed."""
        if not self.term:  # after a restart, the wall clock is the best evidence
            return SetUnixOffset(offset_ms, limits.INTEGER_MAX)
        return SetUnixOffset(offset_ms, max(now_ms + self._shift_ms - clock_ms, 0), self._offset_ms)
