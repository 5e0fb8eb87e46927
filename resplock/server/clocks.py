"""The process's monotonic clock and wall clock, and the cluster's Unix time."""

import time
from time import clock_gettime_ns
from typing import Final

_MONOTONIC: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def now_ms() -> int:
    """Return the time of a monotonic clock that keeps running while the machine is suspended.

    A lease that runs out during a suspend is therefore expired when the machine resumes.
    """
    return now_ns() // 1_000_000


def now_ns() -> int:
    """Return the time of `now_ms` in nanoseconds."""
    return clock_gettime_ns(_MONOTONIC)


def unix_ms() -> int:
    """Return the wall-clock time, in milliseconds since the epoch. It can jump, so TTLs never run on it."""
    return time.time_ns() // 1_000_000


def cluster_unix_us(epoch_ms: int | None) -> int:
    """Return the Unix time that PXAT uses, in microseconds, given `UnixClock.epoch_ms`."""
    return time.time_ns() // 1000 if epoch_ms is None else epoch_ms * 1000 + now_ns() // 1000
