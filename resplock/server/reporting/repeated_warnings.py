"""Rate-limited warnings: at most one log line per minute for each kind and subject.

I/O layer. Suppressed occurrences are counted, and the next line includes the count. That line can come long
after the last occurrence, so it also reports that occurrence's age.
"""

from __future__ import annotations

import structlog

from resplock import limits
from resplock.server.clocks import now_ms

logger = structlog.get_logger()

_AT_ONCE_MS = 1_000
"""A line omits `last_seconds_ago` if the last occurrence is more recent than this."""


class _Trouble:
    __slots__ = ("count", "fields", "last_ms", "logged_ms")

    def __init__(self) -> None:
        self.count = 0
        self.fields: dict[str, object] = {}
        self.last_ms = 0
        self.logged_ms = -limits.COMPLAINT_EVERY_MS


class RepeatedWarnings:
    """Counts warnings by kind and subject, and logs them at a limited rate.

    Kinds come from a small fixed set of messages, but subjects are unlimited. Once PEER_COMPLAINTS_MAX pairs
    are tracked, new subjects share one counter per kind.
    """

    def __init__(self) -> None:
        self._troubles: dict[tuple[str, str], _Trouble] = {}

    def warn(self, kind: str, subject: str = "", **fields: object) -> None:
        """Log or count a warning. The logged `count` field is the number of occurrences since the last
        line."""
        key = (kind, subject)
        if key not in self._troubles and len(self._troubles) >= limits.PEER_COMPLAINTS_MAX:
            key = (kind, "")
        trouble = self._troubles.setdefault(key, _Trouble())
        trouble.count += 1
        trouble.fields, trouble.last_ms = fields, now_ms()
        if trouble.last_ms - trouble.logged_ms >= limits.COMPLAINT_EVERY_MS:
            _log(kind, trouble)

    def sweep(self) -> None:
        """Log the suppressed warnings that are due, and drop the entries that have not recurred."""
        stamp_ms = now_ms()
        for key, trouble in list(self._troubles.items()):
            if stamp_ms - trouble.logged_ms < limits.COMPLAINT_EVERY_MS:
                continue
            if trouble.count:
                _log(key[0], trouble)
            else:
                del self._troubles[key]


def _log(kind: str, trouble: _Trouble) -> None:
    trouble.logged_ms = now_ms()
    ago_ms = trouble.logged_ms - trouble.last_ms
    late = {"last_seconds_ago": round(ago_ms / 1000)} if ago_ms >= _AT_ONCE_MS else {}
    logger.warning(kind, count=trouble.count, **trouble.fields, **late)
    trouble.count = 0
