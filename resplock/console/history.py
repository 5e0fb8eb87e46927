"""Stores the recent events of each lock.

Pure. Messages are stored raw and parsed on demand, because a busy cluster sends thousands per second.

Invariant: at most `EVENTS_MAX` events are stored. The lock that has been idle longest is evicted first.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from urllib.parse import unquote_to_bytes

import msgspec

from resplock.resp.quoting import readable

EVENTS_MAX = 200_000
EVENTS_PER_LOCK_MAX = 100

CHANNELS = b"__lock__:"
"""The prefix of lock event channels. The lock's key follows it."""
_RENEWED = b"event=renewed "


class LockEvent(msgspec.Struct):
    """One event, or a run of consecutive renewals."""

    at_ms: int
    """When the console received the event, in Unix milliseconds."""
    event: str
    owner: str
    version: int
    reason: str
    count: int


class _Heard(msgspec.Struct):
    at_ms: int
    message: bytes
    count: int = 1


class History:
    """The recent lock events of one database."""

    def __init__(self, database: int) -> None:
        self._wanted = b" db=%d " % database
        self._locks: OrderedDict[bytes, deque[_Heard]] = OrderedDict()
        self._count = 0

    def add(self, channel: bytes, message: bytes, now_ms: int) -> None:
        """Store a message from the channel `__lock__:<key>`."""
        if self._wanted not in message:
            return
        key = channel[len(CHANNELS) :]
        events = self._locks.get(key)
        if events is None:
            events = self._locks[key] = deque()
        else:
            self._locks.move_to_end(key)
            if message == events[-1].message and message.startswith(_RENEWED):
                events[-1].count += 1
                events[-1].at_ms = now_ms
                return
        events.append(_Heard(now_ms, message))
        self._count += 1
        if len(events) > EVENTS_PER_LOCK_MAX:
            events.popleft()
            self._count -= 1
        while self._count > EVENTS_MAX:
            _, forgotten = self._locks.popitem(last=False)
            self._count -= len(forgotten)

    def of(self, key: bytes) -> list[LockEvent]:
        """Return the events of a lock, newest first."""
        return [_read(heard) for heard in reversed(self._locks.get(key, ()))]


def _read(heard: _Heard) -> LockEvent:
    fields = dict(pair.partition(b"=")[::2] for pair in heard.message.split(b" "))
    return LockEvent(
        heard.at_ms,
        fields[b"event"].decode(),
        readable(unquote_to_bytes(fields[b"owner"])),
        int(fields[b"version"]),
        readable(unquote_to_bytes(fields[b"reason"])),
        heard.count,
    )
