"""A fixed-window rate limiter with one-second windows. Pure."""


class RateLimit:
    """Allows up to `limit` events per second."""

    __slots__ = ("_count", "limit", "second")

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.second = self._count = 0

    def try_acquire(self, timestamp_ms: int) -> bool:
        """Count one event at `timestamp_ms`. Return False if it exceeds the limit."""
        second = timestamp_ms // 1000
        if second != self.second:
            self.second, self._count = second, 0
        self._count += 1
        return self._count <= self.limit
