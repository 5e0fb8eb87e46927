"""A fixed-window rate limiter with one-second windows.

Pure. Beyond the limit, each lock has an allowance for renewals and releases. Each connection also has one for
preparatory commands, because a lock library may first have to connect, test an idle connection or load its
script.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final

from resplock.types import LockName

_LOCK_ALLOWANCE: Final = 5
"""The extra commands allowed per lock per second. A lock with a 1 s TTL is renewed three times per second,
and a script that is not loaded yet is called twice.
"""
_CONNECTION_ALLOWANCE: Final = 10
"""The extra preparatory commands allowed per connection per second. Some libraries send eight on connect."""


class RateLimit:
    """Allows up to `limit` events per second, plus the per-lock and per-connection allowances."""

    __slots__ = ("_count", "_second", "_used_by_connection", "_used_by_lock", "limit")

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._second = self._count = 0
        self._used_by_lock: Counter[LockName] = Counter()
        """The allowance that each lock has used in the current second."""
        self._used_by_connection: Counter[int] = Counter()
        """The allowance that each connection has used in the current second, by connection ID."""

    def try_acquire(self, timestamp_ms: int) -> bool:
        """Count one event at `timestamp_ms`. Return False if it exceeds the limit."""
        second = timestamp_ms // 1000
        if second != self._second:
            self._second, self._count = second, 0
            self._used_by_lock.clear()
            self._used_by_connection.clear()
        self._count += 1
        return self._count <= self.limit

    def use_lock_allowance(self, locks: Iterable[LockName]) -> bool:
        """Charge an over-limit command to each lock's allowance. Return whether the command may run."""
        names = set(locks)
        if not names or any(self._used_by_lock[lock] >= _LOCK_ALLOWANCE for lock in names):
            return False
        self._used_by_lock.update(names)
        return True

    def use_connection_allowance(self, connection_id: int) -> bool:
        """Charge an over-limit preparatory command to its connection. Return whether the command may run."""
        self._used_by_connection[connection_id] += 1
        return self._used_by_connection[connection_id] <= _CONNECTION_ALLOWANCE
