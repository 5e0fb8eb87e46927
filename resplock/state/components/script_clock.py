"""The clock that scripts read with TIME: Unix time, but without forward jumps.

Pure and deterministic. Some lock libraries store deadlines as scores and compare them with TIME in a script.
A forward jump of the wall clock must not expire those locks. Once a script has called TIME, this clock
therefore follows backward jumps of Unix time immediately, but slews forward by only 1 ms per
limits.CLOCK_SLEW_INTERVAL_MS, as NTP does. Time without a leader is not a jump; see `SetUnixOffset`. The
clock reverts to Unix time once no key remains that could hold such a deadline.
"""

from typing import NamedTuple

from resplock import limits


class ScriptClock(NamedTuple):
    """The offset of TIME from the replicated clock, as of replicated time `since_ms`."""

    offset_ms: int
    since_ms: int

    def offset_at(self, clock_ms: int, unix_offset_ms: int) -> int:
        """Return the offset at `clock_ms`, slewed toward `unix_offset_ms` and never above it."""
        caught_up_ms = (clock_ms - self.since_ms) // limits.CLOCK_SLEW_INTERVAL_MS
        return min(self.offset_ms + caught_up_ms, unix_offset_ms)
