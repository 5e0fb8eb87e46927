"""The time of a log entry, and comparisons of deadlines and TTLs, in which 0 means never.

Pure.
"""

from typing import Any, final


@final
class EntryTime:
    """A log entry's time, on the replicated clock (for expiry) and as Unix time (for display).

    The entry's holds share these two objects. The compiled build would copy an `int` for each of them.
    """

    def __init__(self, clock_ms: int, unix_ms: int) -> None:
        self.clock_ms: Any = clock_ms
        self.unix_ms: Any = unix_ms


def earlier_deadline(one_ms: int, other_ms: int) -> int:
    """Return the earlier of two deadlines, where 0 means never."""
    return min(one_ms, other_ms) if one_ms and other_ms else one_ms or other_ms


def longer_time(one_ms: int, other_ms: int) -> int:
    """Return the longer of two TTLs, or the later of two deadlines, where 0 means never."""
    return max(one_ms, other_ms) if one_ms and other_ms else 0
