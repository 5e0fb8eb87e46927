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

_SHARE: Final = 5
"""The extra commands allowed per lock per second. A lock with a 1 s TTL is renewed three times per second,
and a script that is not loaded yet is called twice.
"""
_PREPARATION_SHARE: Final = 10
"""The extra preparatory commands allowed per connection per second. Some libraries send eight on connect."""


class RateLimit:
    """Allows up to `most` events per second, plus the per-lock and per-connection allowances."""

    __slots__ = ("_count", "_prepared", "_second", "_spared", "most")

    def __init__(self, most: int) -> None:
        self.most = most
        self._second = self._count = 0
        self._spared: Counter[LockName] = Counter()
        """The allowance that each lock has used in the current second."""
        self._prepared: Counter[int] = Counter()
        """The allowance that each connection has used in the current second, by connection ID."""

    def take(self, stamp_ms: int) -> bool:
        """Count one event at `stamp_ms`. Return False if it exceeds the limit."""
        second = stamp_ms // 1000
        if second != self._second:
            self._second, self._count = second, 0
            self._spared.clear()
            self._prepared.clear()
        self._count += 1
        return self._count <= self.most

    def spare(self, locks: Iterable[LockName]) -> bool:
        """Charge an over-limit command to each lock's allowance. Return whether the command may run."""
        wanted = set(locks)
        if not wanted or any(self._spared[lock] >= _SHARE for lock in wanted):
            return False
        self._spared.update(wanted)
        return True

    def spare_preparation(self, connection_id: int) -> bool:
        """Charge an over-limit preparatory command to its connection. Return whether the command may run."""
        self._prepared[connection_id] += 1
        return self._prepared[connection_id] <= _PREPARATION_SHARE
