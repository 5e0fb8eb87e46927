"""The entries of SLOWLOG: the latest slow commands.

Pure. As in Redis, the number of arguments and the length of each argument are truncated.
"""

from collections import deque
from collections.abc import Callable, Sequence

import msgspec

from resplock import limits


class SlowLogEntry(msgspec.Struct, frozen=True):
    """A SLOWLOG entry. `words` is the command and its arguments, truncated."""

    id: int
    unix_s: int
    duration_us: int
    words: tuple[bytes, ...]
    address: str
    client_name: bytes


class SlowLog:
    """The latest slow commands, newest first. Entry IDs keep increasing across a reset."""

    def __init__(self) -> None:
        self._entries: deque[SlowLogEntry] = deque(maxlen=limits.SLOWLOG_ENTRIES_DEFAULT)
        self._next_id = 0

    def __len__(self) -> int:
        return len(self._entries)

    def record(
        self,
        unix_s: int,
        duration_us: int,
        words: Sequence[bytes],
        address: str,
        client_name: bytes,
    ) -> None:
        """Add a command."""
        kept = tuple(truncate_arguments(words))
        entry = SlowLogEntry(self._next_id, unix_s, duration_us, kept, address, client_name)
        self._entries.appendleft(entry)
        self._next_id += 1

    def latest(self, count: int) -> list[SlowLogEntry]:
        """Return the newest `count` commands, or all commands if `count` is negative."""
        entries = list(self._entries)
        return entries if count < 0 else entries[:count]

    def reset(self) -> None:
        """Remove all commands."""
        self._entries.clear()

    @property
    def entries_max(self) -> int:
        """The maximum number of entries. Lowering it drops the oldest."""
        assert self._entries.maxlen is not None
        return self._entries.maxlen

    @entries_max.setter
    def entries_max(self, maximum: int) -> None:
        self._entries = deque(list(self._entries)[:maximum], maxlen=maximum)


def truncate_arguments(
    words: Sequence[bytes], cut: Callable[[bytes, int], bytes] = lambda word, size: word[:size]
) -> list[bytes]:
    """Truncate a command's arguments as Redis does, noting how much was omitted.

    cut: returns the start of a long argument, given the maximum size.
    """
    maximum, bytes_max = limits.SLOWLOG_ARGUMENTS_MAX, limits.SLOWLOG_ARGUMENT_BYTES_MAX
    # The note about omitted arguments takes the last position.
    kept = words if len(words) <= maximum else words[: maximum - 1]
    shown = [
        word
        if len(word) <= bytes_max
        else b"%b... (%d more bytes)" % (start := cut(word, bytes_max), len(word) - len(start))
        for word in kept
    ]
    if len(kept) < len(words):
        shown.append(b"... (%d more arguments)" % (len(words) - len(kept)))
    return shown
