"""The replicated clock, which the leader uses to timestamp log entries.

Pure.
"""

from typing import final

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
