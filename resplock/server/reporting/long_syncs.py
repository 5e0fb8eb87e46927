"""Logs and counts the syncs that take `limits.LONG_SYNC_MS` or more.

I/O layer; it only logs. A sync is reported when it has ended.
"""

from resplock.server.reporting.throttled_warnings import ThrottledWarnings


class LongSyncs:
    """The long syncs of this process."""

    def __init__(self) -> None:
        self.count = 0
        self._warnings = ThrottledWarnings()

    def record(self, duration_ms: int) -> None:
        self.count += 1
        self._warnings.warn(
            "slow disk: a sync of the log took long (see ResplockDiskStalls in docs/runbooks.md)",
            duration_ms=duration_ms,
        )

    def poll(self) -> None:
        """Log the syncs that the rate limit has held back."""
        self._warnings.sweep()
