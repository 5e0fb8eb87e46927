"""Backoff advice: when to retry an acquire, based on observed hold times.

Pure and deterministic: it uses only integers and a bounded map that is stored in snapshots. A TTL is only an
upper bound, so the mean hold time is a better predictor of when a lock becomes free.
"""

from __future__ import annotations

from resplock import limits
from resplock.operations import Advice
from resplock.state.records import Lock, Totals
from resplock.types import LockName

FREE = Advice(retry_after_ms=0)
"""The advice for a free lock."""

_WEIGHT_SHIFT = 3
"""The weight of a new sample in the moving average is 1/2^3."""
_INITIAL_US = 50_000
"""The mean hold time to assume before the first release."""
_MAX_MS_LEAST = 1_000
_MAX_MS_MOST = 60_000


class HoldMeans:
    """Exponentially weighted mean hold times, in microseconds: overall and per lock.

    A lock gets its own entry only when a hold time differs greatly from the overall mean. The map therefore
    stays small, and a steady load of short holds never modifies it.

    `means` is in insertion order, which is the same on all replicas and is preserved by snapshots. All
    replicas therefore evict the same entry when the map is full.
    """

    __slots__ = ("_totals", "means")

    def __init__(self, totals: Totals) -> None:
        self._totals = totals
        self.means: dict[LockName, int] = {}

    def observe(self, name: LockName, held_ms: int) -> None:
        """Record a hold that its owner released after `held_ms`."""
        held_us = held_ms * 1000 + 500  # midpoint of the clock's 1 ms resolution
        overall = self._totals.hold_mean_us
        if overall:
            overall += (held_us - overall) >> _WEIGHT_SHIFT
        else:
            overall = held_us
        self._totals.hold_mean_us = overall
        mean = self.means.get(name)
        if mean is not None:
            self.means[name] = mean + ((held_us - mean) >> _WEIGHT_SHIFT)
        elif held_us > 2 * overall + 2000 or overall > 2 * held_us:
            self._add(name, overall + ((held_us - overall) >> _WEIGHT_SHIFT))

    def _add(self, name: LockName, mean_us: int) -> None:
        if len(self.means) >= limits.HOLD_MEANS_MAX:
            del self.means[next(iter(self.means))]
        self.means[name] = mean_us

    def mean_ms(self, name: LockName) -> int:
        """Return the lock's mean hold time, or else the overall mean, rounded up to at least 1 ms."""
        mean_us = self.means.get(name) or self._totals.hold_mean_us or _INITIAL_US
        return -(-mean_us // 1000)

    def wait_ms(self, name: LockName, lock: Lock, ahead: int, stamp_ms: int) -> int:
        """Return the expected wait in ms, at least 1, for an owner behind `ahead` waiters.

        Each hold is expected to last for the lock's mean hold time, and the current hold no longer than its
        TTL. A semaphore serves as many waiters concurrently as it has permits.
        """
        mean_ms = self.mean_ms(name)
        first_ms = mean_ms
        if not lock.holds and lock.reopens_ms:
            first_ms = lock.reopens_ms - stamp_ms
        elif lock.next_deadline_ms:
            first_ms = min(mean_ms, lock.next_deadline_ms - stamp_ms)
        return max(first_ms + mean_ms * ahead // max(lock.limit, 1), 1)

    def advice(
        self, name: LockName, lock: Lock, ahead: int, stamp_ms: int, left_ms: int = 0
    ) -> Advice:
        """Return backoff advice for a rejected acquire that has `ahead` waiters in front of it.

        left_ms: the time until the blocking hold, waiter or delay expires; 0 for never. It caps the advised
        wait, because the lock's state changes at that time regardless of the queue length.
        """
        mean_ms = self.mean_ms(name)
        wait_ms = self.wait_ms(name, lock, ahead, stamp_ms)
        return Advice(
            retry_after_ms=min(wait_ms, left_ms) if left_ms else wait_ms,
            initial_ms=min(mean_ms, _MAX_MS_LEAST),
            max_ms=min(max(_MAX_MS_LEAST, 8 * mean_ms), _MAX_MS_MOST),
        )
