"""Subscribes to lock events on behalf of one user.

While the event rate is low, the subscription covers all locks. A busy cluster sends more events than a page
can show, so the subscription then narrows to recently viewed locks. It also narrows for a user who lacks
permission for all channels.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import aclosing

import msgspec

from resplock.console.client import Client, Rejected
from resplock.console.history import History, LockEvent

NARROW_ABOVE_PER_S = 5000
"""The number of events per second above which the subscription narrows."""
_WIDEN_BELOW_PER_S = NARROW_ABOVE_PER_S // 2
VIEWED_MAX = 20
"""The number of recently viewed locks that a narrowed subscription covers."""
_RECONNECT_S = 0.5
_DENIED_RETRY_S = 30.0
"""The delay before subscribing again after a subscription was denied."""


class EventLog(msgspec.Struct):
    """The received events of one lock, and the state of the subscription."""

    events: list[LockEvent]
    """The events, newest first."""
    since_ms: int
    """When the current subscription started; 0 if there is none. Earlier events may be missing."""
    refusal: str
    """The error with which the cluster denied the subscription; empty if it did not."""


class LockEvents:
    """One user's lock event subscription, and the events received so far."""

    def __init__(self, client: Client, database: int) -> None:
        self._client = client
        self._history = History(database)
        self._viewed: dict[bytes, None] = {}
        """The recently viewed locks, most recent last."""
        self._is_busy = False
        self._may_subscribe_all = True
        """Whether the user may subscribe to all locks, which requires permission for all channels."""
        self._keys: frozenset[bytes] | None = frozenset()
        """The locks that the current subscription covers; None for all."""
        self._must_resubscribe = asyncio.Event()
        """Set when the subscription must be replaced to cover different locks."""
        self._since_ms = 0
        self._denial = ""

    def set_event_rate(self, events_per_s: int) -> None:
        """Narrow or widen the subscription according to the cluster's event rate, with hysteresis."""
        is_busy = events_per_s > (_WIDEN_BELOW_PER_S if self._is_busy else NARROW_ABOVE_PER_S)
        if is_busy != self._is_busy:
            self._is_busy = is_busy
            self._must_resubscribe.set()

    def for_lock(self, key: bytes) -> EventLog:
        """Return the events of a lock, and mark the lock as recently viewed."""
        self._viewed.pop(key, None)
        self._viewed[key] = None
        if len(self._viewed) > VIEWED_MAX:
            del self._viewed[next(iter(self._viewed))]
        is_covered = self._keys is None or key in self._keys
        if not is_covered:
            self._must_resubscribe.set()
        return EventLog(self._history.of(key), self._since_ms if is_covered else 0, self._denial)

    async def listen(self) -> None:
        """Record events until the connection is lost or the subscription must change.

        Raises Unreachable or AuthFailed.
        """
        self._must_resubscribe.clear()
        covers_all = self._may_subscribe_all and not self._is_busy
        self._keys = None if covers_all else frozenset(self._viewed)
        if self._keys == frozenset():
            await self._must_resubscribe.wait()
            return
        try:
            await self._record_events()
        except Rejected as error:
            if self._keys is None:
                self._may_subscribe_all = False
                return
            self._denial = str(error)
            await asyncio.sleep(_DENIED_RETRY_S)
        finally:
            self._since_ms = 0
        if not self._must_resubscribe.is_set():
            await asyncio.sleep(_RECONNECT_S)

    async def _record_events(self) -> None:
        async with aclosing(self._client.events(self._keys)) as events:
            async for event in events:
                now_ms = time.time_ns() // 1_000_000
                if event is not None:
                    self._history.add(*event, now_ms)
                elif not self._since_ms:
                    self._since_ms, self._denial = now_ms, ""
                if self._must_resubscribe.is_set():
                    return
