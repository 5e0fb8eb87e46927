"""The client's view of a hold (one acquisition of a lock): its deadline and its loss.

Invariant: the local deadline is never later than the moment at which the server may grant the lock to another
owner. The server starts a TTL when it executes the command, so the client measures from when it sent the
command, on the monotonic clock, and subtracts a margin for clock drift. A command that shortens the hold
moves the deadline as soon as it is sent.

The maximum hold time ends a hold like any other loss, but does not move the deadline: the server keeps the
lock until its TTL ends, so that the holder has time to stop.

A hold belongs to the process that acquired it. In a forked child it is not held, so nothing renews or watches
it there, and its state never changes.
"""

import math
import threading
from collections.abc import Callable
from enum import Enum, auto
from typing import override

from resplock.client.process import process_key
from resplock.client.protocol.effects import Mutex

MARGIN_FRACTION = 0.02
"""The fraction of the TTL that is subtracted for clock drift. Clock rates under NTP differ by 0.1%."""
MARGIN_S = 0.002
RENEW_AFTER_FRACTION = 1 / 3
"""A hold is renewed after this fraction of its shortest possible TTL."""
_CHECK_INTERVAL_MIN_S = 0.05
_CHECK_INTERVAL_MAX_S = 10.0


class HoldState(Enum):
    """Whether a hold is still valid and, if not, how it ended."""

    HELD = auto()
    LOST = auto()
    ENDED = auto()
    """Released or abandoned by the holder."""


class Hold:
    """One acquisition of a lock, from the grant to its release or loss. Thread-safe."""

    def __init__(
        self,
        *,
        title: str,
        token: bytes,
        version: int,
        ttl_s: float,
        sent_at: float,
        clock: Callable[[], float],
        mutex: Mutex,
        slot: int | None = None,
        waiters: int = 0,
        max_hold_s: float = math.inf,
    ) -> None:
        """Start a hold. `ttl_s` is 0 if it does not expire, and `sent_at` is a local time before the
        grant."""
        self.title = title
        self.token = token
        self.version = version
        self.slot = slot
        """The semaphore slot, if any."""
        self.waiters = waiters
        """The last known length of the lock's queue."""
        self.ttl_s = ttl_s
        self.mutex = mutex
        """Locked while a command that changes the TTL is in flight."""
        self.reason: str | None = None
        """Why the hold was lost."""
        self.on_end: Callable[[], None] = _noop
        """Called once when the hold is lost or ended, in the thread that detects the change."""
        self.on_shortened: Callable[[], None] = _noop
        """Called when the deadline moves earlier."""
        self.process = process_key()
        """The process that acquired the hold."""
        self._clock = clock
        self._state = HoldState.HELD
        self._mutex = threading.Lock()
        self._min_in_doubt_ttl_s = math.inf
        """The shortest TTL of any unacknowledged renewal, which the server may still execute at any time."""
        self._limit = (math.inf, math.inf)
        """From `limit_ttl`: the last send time, and the shortest TTL."""
        self.renewals_sent = 0
        """How many commands that change the TTL have been started."""
        self.has_named_owner = False
        """Whether the application chose the owner. See `named_owners`."""
        self.release_wait_s = math.inf
        """How long the release may block, if that is less than its retries would take."""
        self._deadline_ttl_s = ttl_s or math.inf
        """The TTL that the deadline was computed from."""
        self.deadline = _deadline(sent_at, ttl_s) if ttl_s else math.inf
        """The local time until which the hold is guaranteed to last."""
        self.granted_at = clock()
        """When the client accepted the first grant of this fencing token."""
        self._max_hold_s = max_hold_s

    # --- time ------------------------------------------------------------------------------------

    def renewed(self, sent_at: float, ttl_s: float) -> None:
        """Recompute the deadline after the server acknowledged a renewal that was sent at `sent_at`."""
        if ttl_s:
            # A shorter renewal that is still in doubt may be executed after this one.
            self._deadline_ttl_s = min(ttl_s, self._min_in_doubt_ttl_s)
            self._move(_deadline(sent_at, self._deadline_ttl_s))

    def renewal_in_doubt(self, sent_at: float, ttl_s: float) -> Callable[[], None]:
        """Account for an in-flight renewal to `ttl_s`, and return a function to call when its reply arrives.

        Until then, the server may execute the renewal at any time, even after a later one with a longer TTL.
        """
        before = self._min_in_doubt_ttl_s, self._deadline_ttl_s, self.deadline
        limit = self._limit
        self.renewals_sent += 1

        def on_reply() -> None:
            self._min_in_doubt_ttl_s, self._deadline_ttl_s, self.deadline = before
            if self._limit is not limit:  # it was set in the meantime, and still applies
                self.renewal_in_doubt(*self._limit)

        self._min_in_doubt_ttl_s = min(self._min_in_doubt_ttl_s, ttl_s)
        if _deadline(sent_at, ttl_s) < self.deadline:
            self._deadline_ttl_s = ttl_s
            self._move(_deadline(sent_at, ttl_s))
        return on_reply

    def limit_ttl(self, sent_at: float, ttl_s: float) -> None:
        """Account for a renewal to `ttl_s` whose reply this hold will never see."""
        if ttl_s < math.inf:
            self._limit = (sent_at, min(ttl_s, self._limit[1]))
            self.renewal_in_doubt(sent_at, ttl_s)

    @property
    def min_in_doubt_ttl_s(self) -> float:
        """The shortest TTL of any renewal that may still arrive, or infinity."""
        return self._min_in_doubt_ttl_s

    def _move(self, deadline: float) -> None:
        is_earlier, self.deadline = deadline < self.deadline, deadline
        if is_earlier:
            self.on_shortened()

    @property
    def remaining_s(self) -> float:
        """The seconds until the deadline; negative if it has passed."""
        return self.deadline - self._clock()

    @property
    def lost_at(self) -> float:
        """The local time at which the hold is lost: its deadline, or the end of its maximum hold time."""
        return min(self.deadline, self.granted_at + self._max_hold_s)

    @property
    def time_left_s(self) -> float:
        """The seconds until `lost_at`; negative if it has passed."""
        return self.lost_at - self._clock()

    @property
    def renew_at(self) -> float:
        """The local time at which the next renewal is due."""
        if self.deadline == math.inf:
            return math.inf
        ttl_s = min(self.ttl_s, self._deadline_ttl_s)
        # Count back from the deadline, with its margin restored, so that an extension delays the renewal.
        return self.deadline - ttl_s * (1 - RENEW_AFTER_FRACTION) + margin_s(ttl_s)

    @property
    def check_interval_s(self) -> float:
        """The interval of periodic checks: the renewal interval, within limits."""
        interval_s = (self.ttl_s or math.inf) * RENEW_AFTER_FRACTION
        return min(max(interval_s, _CHECK_INTERVAL_MIN_S), _CHECK_INTERVAL_MAX_S)

    # --- release and loss ------------------------------------------------------------------------

    @property
    def is_held(self) -> bool:
        """Whether the hold is still valid. Marks the hold as lost if `lost_at` has passed."""
        if self._state is not HoldState.HELD or self.is_inherited:
            return False
        if self.lost_at <= self._clock():
            if self.deadline < self.granted_at + self._max_hold_s:
                self.lose("it was not renewed in time")
            else:
                self.lose(f"its maximum hold time of {self._max_hold_s:g} s has passed")
        return self._state is HoldState.HELD

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child's copy of its parent's hold."""
        return self.process != process_key()

    @property
    def is_ended(self) -> bool:
        """Whether the holder has given up the hold. The server may not have released it yet."""
        return self._state is HoldState.ENDED

    @property
    def is_lost(self) -> bool:
        """Whether the hold ended before the holder gave it up."""
        if self.is_held:
            return False
        if self._state is HoldState.HELD:  # inherited: the parent's later renewals are unknown here
            return self.time_left_s <= 0
        return self._state is HoldState.LOST

    def lose(self, reason: str) -> None:
        """Mark the hold as lost, unless it has already ended."""
        self._finish(HoldState.LOST, reason)

    def end(self) -> None:
        """Mark the hold as given up by its holder, after which it cannot be lost."""
        self._finish(HoldState.ENDED, None)

    def _finish(self, state: HoldState, reason: str | None) -> None:
        if self.is_inherited:
            return  # the callbacks are the parent's, and one of its threads may have held the mutex
        with self._mutex:
            if self._state is not HoldState.HELD:
                return
            self._state = state
            self.reason = reason
        # Drop the callbacks, which refer back to this hold.
        on_end, self.on_end, self.on_shortened = self.on_end, _noop, _noop
        on_end()


def margin_s(ttl_s: float) -> float:
    """Return the safety margin for clock drift, in seconds, to subtract from a TTL."""
    return ttl_s * MARGIN_FRACTION + MARGIN_S


def _deadline(sent_at: float, ttl_s: float) -> float:
    return sent_at + ttl_s - margin_s(ttl_s)


def _noop() -> None:
    pass


class LostBase:
    """A flag for one acquisition of a lock: false until the lock is lost, and then permanently true.

    Each truth test checks the clock, so a process that was paused past the lock's deadline sees the loss
    immediately, before any background thread or task has run.
    """

    def __init__(self, hold: Hold | None) -> None:
        """Track `hold`, which is None if the lock has not been acquired."""
        self._hold = hold

    def __bool__(self) -> bool:
        return self._hold is not None and self._hold.is_lost

    def is_set(self) -> bool:
        """Return whether the lock was lost, like `threading.Event.is_set`."""
        return bool(self)

    @property
    def name(self) -> str | None:
        """The name of the lock, or None if it had not been acquired."""
        return None if self._hold is None else self._hold.title

    @property
    def version(self) -> int | None:
        """The fencing token of this acquisition, or None if the lock had not been acquired."""
        return None if self._hold is None else self._hold.version

    @property
    def overdue_s(self) -> float:
        """The seconds since the lock's local deadline passed, or 0 if it has not passed."""
        return 0.0 if self._hold is None else max(-self._hold.remaining_s, 0.0)

    @property
    def reason(self) -> str | None:
        """Why the lock was lost, or None if it was not lost."""
        if self._hold is None or not self:
            return None
        if self._hold.reason is None and self._hold.is_inherited:
            return "it belongs to the parent process, whose renewals this process cannot see"
        return self._hold.reason

    def _wait_limit_s(self, timeout_s: float | None) -> float | None:
        """Return how long `wait` may block. In a forked child, no timer wakes it at the deadline."""
        hold = self._hold
        if hold is None or not hold.is_inherited or hold.is_ended or hold.deadline == math.inf:
            return timeout_s
        left_s = max(hold.time_left_s, 0.0) + MARGIN_S
        return left_s if timeout_s is None else min(left_s, timeout_s)

    @override
    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self.reason or 'not lost'}>"
