"""A low-overhead duration histogram.

Pure. The bucket boundaries are powers of two, in microseconds.
"""

from typing import Final, final

_BITS_MAX: Final = 64


@final
class DurationHistogram:
    """A histogram of the durations of one kind of work."""

    __slots__ = ("_buckets", "calls", "total_ns")

    def __init__(self) -> None:
        self.calls = 0
        self.total_ns = 0
        self._buckets = [0] * _BITS_MAX
        """The number of calls, indexed by the bit length of their duration in microseconds."""

    def record(self, duration_ns: int) -> None:
        """Record one call's duration."""
        self.calls += 1
        self.total_ns += duration_ns
        bits = (duration_ns // 1000).bit_length()
        self._buckets[bits] = self._buckets[bits] + 1  # mypyc compiles `+=` to a generic addition

    def histogram(self) -> dict[int, int]:
        """Return cumulative call counts by exclusive upper bound in microseconds, omitting empty buckets."""
        found, total = {}, 0
        for bits, calls in enumerate(self._buckets):
            if calls:
                total += calls
                found[1 << bits] = total
        return found

    def count_below(self, bound_us: int) -> int:
        """Return the number of calls that took less than `bound_us`, which must be a power of two."""
        return sum(self._buckets[: bound_us.bit_length()])
