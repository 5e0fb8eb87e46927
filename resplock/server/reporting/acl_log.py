"""The entries of ACL LOG: recently denied commands and logins.

Pure. As in Redis, identical denials within a minute of each other are merged into one entry.
"""

from collections import deque
from dataclasses import dataclass

from resplock import limits

_MERGE_WINDOW_MS = 60_000
_MERGE_SEARCH_DEPTH = 10
"""The number of recent entries that are searched for one to merge a denial into."""


@dataclass
class AclLogEntry:
    """An ACL LOG entry: denials with the same reason, context, subject and user."""

    id: int
    reason: str
    """`command`, `key`, `channel` or `auth`."""
    context: str
    """`toplevel`, or `multi` between MULTI and EXEC."""
    subject: bytes
    """The denied command, key or channel."""
    user: bytes
    client: str
    """The CLIENT LIST line of the most recently denied client."""
    first_ms: int
    """The Unix time of the first denial; `last_ms` is that of the latest."""
    last_ms: int
    count: int = 1


class AclLog:
    """The latest denials, newest first."""

    def __init__(self) -> None:
        self._entries: deque[AclLogEntry] = deque(maxlen=limits.ACL_LOG_ENTRIES_MAX)
        self._next_id = 0
        self.totals = dict.fromkeys(("auth", "cmd", "key", "channel"), 0)
        """The total number of denials by reason, keyed by the names that INFO uses."""

    def add(
        self, reason: str, context: str, subject: bytes, user: bytes, client: str, unix_ms: int
    ) -> None:
        """Record a denial."""
        self.totals["cmd" if reason == "command" else reason] += 1
        kind = reason, context, subject, user
        for entry in list(self._entries)[:_MERGE_SEARCH_DEPTH]:
            same = entry.reason, entry.context, entry.subject, entry.user
            if same == kind and abs(unix_ms - entry.last_ms) <= _MERGE_WINDOW_MS:
                entry.count += 1
                entry.client, entry.last_ms = client, unix_ms
                self._entries.remove(entry)
                self._entries.appendleft(entry)
                return
        self._entries.appendleft(
            AclLogEntry(self._next_id, *kind, client, first_ms=unix_ms, last_ms=unix_ms)
        )
        self._next_id += 1

    @property
    def entries_max(self) -> int:
        """The maximum number of entries. Lowering it drops the oldest."""
        assert self._entries.maxlen is not None
        return self._entries.maxlen

    @entries_max.setter
    def entries_max(self, maximum: int) -> None:
        self._entries = deque(list(self._entries)[:maximum], maxlen=maximum)

    def latest(self, count: int) -> list[AclLogEntry]:
        """Return the newest `count` entries."""
        return list(self._entries)[:count]

    def reset(self) -> None:
        """Remove all entries, but keep the totals."""
        self._entries.clear()
