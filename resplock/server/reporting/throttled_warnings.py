"""Rate-limited warnings: at most one log line per minute for each kind and subject.

I/O layer. Suppressed occurrences are counted, and the next line includes the count. That line can come long
after the last occurrence, so it also reports that occurrence's age.
"""

import structlog

from resplock import limits
from resplock.server.clocks import now_ms

logger = structlog.get_logger()

_RECENT_MS = 1_000
"""A line omits `last_seconds_ago` if the last occurrence is more recent than this."""


class _WarningState:
    __slots__ = ("count", "fields", "last_ms", "logged_ms")

    def __init__(self) -> None:
        self.count = 0
        self.fields: dict[str, object] = {}
        self.last_ms = 0
        self.logged_ms = -limits.WARNING_INTERVAL_MS
        """When the last line was logged. The initial value makes the first one due immediately."""


class ThrottledWarnings:
    """Counts warnings by kind and subject, and logs them at a limited rate.

    Kinds come from a small fixed set of messages, but subjects are unlimited. Once PEER_WARNINGS_MAX pairs
    are tracked, new subjects share one counter per kind.
    """

    def __init__(self) -> None:
        self._states: dict[tuple[str, str], _WarningState] = {}

    def warn(self, kind: str, subject: str = "", **fields: object) -> None:
        """Log or count a warning. The logged `count` field is the number of occurrences since the last
        line."""
        key = (kind, subject)
        if key not in self._states and len(self._states) >= limits.PEER_WARNINGS_MAX:
            key = (kind, "")
        state = self._states.setdefault(key, _WarningState())
        state.count += 1
        state.fields, state.last_ms = fields, now_ms()
        if state.last_ms - state.logged_ms >= limits.WARNING_INTERVAL_MS:
            _log(kind, state)

    def sweep(self) -> None:
        """Log the suppressed warnings that are due, and drop the entries that have not recurred."""
        timestamp_ms = now_ms()
        for key, state in list(self._states.items()):
            if timestamp_ms - state.logged_ms < limits.WARNING_INTERVAL_MS:
                continue
            if state.count:
                _log(key[0], state)
            else:
                del self._states[key]


def _log(kind: str, state: _WarningState) -> None:
    state.logged_ms = now_ms()
    ago_ms = state.logged_ms - state.last_ms
    late = {"last_seconds_ago": round(ago_ms / 1000)} if ago_ms >= _RECENT_MS else {}
    logger.warning(kind, count=state.count, **state.fields, **late)
    state.count = 0
