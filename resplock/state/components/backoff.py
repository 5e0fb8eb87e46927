"""Backoff advice: when to retry an acquire, based on observed hold times.

Pure and deterministic: it uses only integers and a bounded map that is stored in snapshots. A TTL is only an
upper bound, so the mean hold time is a better predictor of when a lock becomes free.
"""

from collections import deque
from collections.abc import Iterable
from typing import Final

from resplock import limits
from resplock.operations import BackoffAdvice
from resplock.state.components.memory import MemoryMeter
from resplock.state.components.records import Lock
from resplock.state.components.totals import Totals
from resplock.types import LockName

FREE_LOCK_ADVICE = BackoffAdvice(retry_after_ms=0)
"""The advice for a free lock."""

_WEIGHT_SHIFT: Final = 3
"""The weight of a new sample in the moving average is 1/2^3."""
_INITIAL_MEAN_US: Final = 50_000
"""The mean hold time to assume before the first release."""
_BACKOFF_CAP_MIN_MS: Final = 1_000
_BACKOFF_CAP_MAX_MS: Final = 60_000


class MeanHoldTimes:
    """Exponentially weighted mean hold times, in microseconds: overall and per lock.

    A lock gets its own entry only when a hold time differs greatly from the overall mean. The map therefore
    stays small, and a steady load of short holds never modifies it.

    `by_lock` is in insertion order, which is the same on all replicas and is preserved by snapshots. All
    replicas therefore evict the same entry when the map is full.
    """

    __slots__ = ("_key_bytes", "_memory", "_order", "_totals", "by_lock")

    def __init__(self, totals: Totals, memory: MemoryMeter) -> None:
        self._memory = memory
        self._totals = totals
        self.by_lock: dict[LockName, int] = {}
        self._order: deque[LockName] = deque()
        """The keys of `by_lock`. Asking the dict for its oldest key would scan all of its deleted entries."""
        self._key_bytes = 0
        """The total length of the keys in `by_lock`."""

    def restore(self, items: Iterable[tuple[LockName, int]]) -> None:
        """Add the means from a snapshot's chunk."""
        for name, mean_us in items:
            self.by_lock[name] = mean_us
            self._order.append(name)
            self._key_bytes += len(name)

    def observe(self, name: LockName, held_ms: int) -> None:
        """Record a hold that its owner released after `held_ms`."""
        held_us = held_ms * 1000 + 500  # midpoint of the clock's 1 ms resolution
        overall = self._totals.hold_mean_us
        if overall:
            overall += (held_us - overall) >> _WEIGHT_SHIFT
        else:
            overall = held_us
        self._totals.hold_mean_us = overall
        mean = self.by_lock.get(name)
        if mean is not None:
            self.by_lock[name] = mean + ((held_us - mean) >> _WEIGHT_SHIFT)
        # More than twice or less than half the overall mean. The 2 ms margin keeps short holds out.
        elif held_us > 2 * overall + 2000 or overall > 2 * held_us:
            self._add(name, overall + ((held_us - overall) >> _WEIGHT_SHIFT))

    def _add(self, name: LockName, mean_us: int) -> None:
        by_lock, bytes_max = self.by_lock, self._memory.tracked_key_bytes_max
        by_lock[name] = mean_us
        self._key_bytes += len(name)
        self._order.append(name)
        while len(by_lock) > limits.MEAN_HOLD_TIMES_MAX or self._key_bytes > bytes_max:
            oldest = self._order.popleft()
            self._key_bytes -= len(oldest)
            del by_lock[oldest]

    def mean_ms(self, name: LockName) -> int:
        """Return the lock's mean hold time, or else the overall mean, rounded up to at least 1 ms."""
        mean_us = self.by_lock.get(name) or self._totals.hold_mean_us or _INITIAL_MEAN_US
        return -(-mean_us // 1000)

    def expected_wait_ms(self, name: LockName, lock: Lock, ahead: int, timestamp_ms: int) -> int:
        """Return the expected wait in ms, at least 1, for an owner behind `ahead` waiters.

        Each hold is expected to last for the lock's mean hold time, and the current hold no longer than its
        TTL. A semaphore serves as many waiters concurrently as it has permits.
        """
        mean_ms = self.mean_ms(name)
        first_ms = mean_ms
        # Only a lock-delay or a cooldown hold is in the way, and its end is known.
        if not lock.holds and lock.cooldown_ends_ms:
            first_ms = lock.cooldown_ends_ms - timestamp_ms
        elif deadline_ms := lock.next_deadline_ms:
            first_ms = min(mean_ms, deadline_ms - timestamp_ms)
        queue_ms = mean_ms * ahead // max(lock.limit, 1) if ahead else 0
        return max(first_ms + queue_ms, 1)

    def advice(
        self, name: LockName, lock: Lock, ahead: int, timestamp_ms: int, left_ms: int = 0
    ) -> BackoffAdvice:
        """Return backoff advice for a rejected acquire that has `ahead` waiters in front of it.

        left_ms: the time until the blocking hold, waiter or delay expires; 0 for never. It caps the advised
        wait, because the lock's state changes at that time regardless of the queue length.
        """
        mean_ms = self.mean_ms(name)
        wait_ms = self.expected_wait_ms(name, lock, ahead, timestamp_ms)
        return BackoffAdvice(
            retry_after_ms=min(wait_ms, left_ms) if left_ms else wait_ms,
            initial_ms=min(mean_ms, _BACKOFF_CAP_MIN_MS),
            # The client's exponential backoff grows from one mean hold time to eight, within these limits.
            max_ms=min(max(_BACKOFF_CAP_MIN_MS, 8 * mean_ms), _BACKOFF_CAP_MAX_MS),
        )
