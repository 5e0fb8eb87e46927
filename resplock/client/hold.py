"""The client's view of a hold (one acquisition of a lock): its deadline, its loss, and its caller.

Invariant: the local deadline is never later than the moment at which the server may grant the lock to another
owner. The server starts a TTL when it executes the command, so the client measures from when it sent the
command, on the monotonic clock, and subtracts a margin for clock drift. A command that shortens the hold
moves the deadline as soon as it is sent.

Like threading.Lock and asyncio.Lock, one lock object can serve several threads or tasks. Each has its own
hold; with a single shared hold, a caller that had lost the lock would release the next holder's lock.

- The caller is the thread or task that calls a method, even if another task awaits the result, as with
  `asyncio.wait_for(lock.acquire(), 3)` before Python 3.12.
- A caller sees the hold that it acquired. Unless the lock is thread-local, a caller that has acquired nothing
  sees the oldest unreleased hold, so one task can release a lock that another acquired. The newest hold would
  be wrong: if the oldest was lost, the newest may belong to an unrelated caller.
- Holds belong to the process that acquired them. A forked child cannot see or affect its parent's holds.
"""

from __future__ import annotations

import asyncio
import math
import os
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from typing import Any, Generic, TypeVar, Union

from resplock.client.effects import Mutex

MARGIN_FRACTION = 0.02
"""The fraction of the TTL that is subtracted for clock drift. Clock rates under NTP differ by 0.1%."""
MARGIN_S = 0.002
RENEW_AFTER_FRACTION = 1 / 3
"""A hold is renewed after this fraction of its shortest possible TTL."""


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
    ) -> None:
        """Start a hold. `ttl_s` is 0 if it does not expire, and `sent_at` is a local time before the
        grant."""
        self.title = title
        self.token = token
        self.version = version
        self.slot = slot
        """The semaphore slot, if any."""
        self.ttl_s = ttl_s
        self.mutex = mutex
        """Locked while a command that changes the TTL is in flight."""
        self.reason: str | None = None
        """Why the hold was lost."""
        self.on_end: Callable[[], None] = _noop
        """Called once when the hold is lost or ended, in the thread that detects the change."""
        self.on_shortened: Callable[[], None] = _noop
        """Called when the deadline moves earlier."""
        self._clock = clock
        self._state = HoldState.HELD
        self._mutex = threading.Lock()
        self._min_in_doubt_ttl_s = math.inf
        """The shortest TTL of any unacknowledged renewal, which the server may still execute at any time."""
        self._deadline_ttl_s = ttl_s or math.inf
        """The TTL that the deadline was computed from."""
        self.deadline = _deadline(sent_at, ttl_s) if ttl_s else math.inf
        """The local time until which the hold is guaranteed to last."""

    # --- time ------------------------------------------------------------------------------------

    def renewed(self, sent_at: float, ttl_s: float) -> None:
        """Recompute the deadline after the server acknowledged a renewal that was sent at `sent_at`."""
        if ttl_s:
            self._deadline_ttl_s = min(ttl_s, self._min_in_doubt_ttl_s)
            self._move(_deadline(sent_at, self._deadline_ttl_s))

    def renewal_in_doubt(self, sent_at: float, ttl_s: float) -> Callable[[], None]:
        """Account for an in-flight renewal to `ttl_s`, and return a function to call when its reply arrives.

        Until then, the server may execute the renewal at any time, even after a later one with a longer TTL.
        """
        before = self._min_in_doubt_ttl_s, self._deadline_ttl_s, self.deadline

        def on_reply() -> None:
            self._min_in_doubt_ttl_s, self._deadline_ttl_s, self.deadline = before

        self._min_in_doubt_ttl_s = min(self._min_in_doubt_ttl_s, ttl_s)
        if _deadline(sent_at, ttl_s) < self.deadline:
            self._deadline_ttl_s = ttl_s
            self._move(_deadline(sent_at, ttl_s))
        return on_reply

    def _move(self, deadline: float) -> None:
        is_earlier, self.deadline = deadline < self.deadline, deadline
        if is_earlier:
            self.on_shortened()

    @property
    def remaining_s(self) -> float:
        """The seconds until the deadline; negative if it has passed."""
        return self.deadline - self._clock()

    @property
    def renew_at(self) -> float:
        """The local time at which the next renewal is due."""
        if self.deadline == math.inf:
            return math.inf
        ttl_s = min(self.ttl_s, self._deadline_ttl_s)
        return self.deadline - ttl_s * (1 - RENEW_AFTER_FRACTION) + margin_s(ttl_s)

    # --- release and loss ------------------------------------------------------------------------

    @property
    def is_held(self) -> bool:
        """Whether the hold is still valid. Marks the hold as lost if its deadline has passed."""
        if self._state is HoldState.HELD and self.deadline <= self._clock():
            self.lose("it was not renewed in time")
        return self._state is HoldState.HELD

    @property
    def is_ended(self) -> bool:
        """Whether the holder has given up the hold. The server may not have released it yet."""
        return self._state is HoldState.ENDED

    @property
    def is_lost(self) -> bool:
        """Whether the hold ended before the holder gave it up."""
        return not self.is_held and self._state is HoldState.LOST

    def lose(self, reason: str) -> None:
        """Mark the hold as lost, unless it has already ended."""
        self._finish(HoldState.LOST, reason)

    def end(self) -> None:
        """Mark the hold as given up by its holder, after which it cannot be lost."""
        self._finish(HoldState.ENDED, None)

    def _finish(self, state: HoldState, reason: str | None) -> None:
        with self._mutex:
            if self._state is not HoldState.HELD:
                return
            self._state = state
            self.reason = reason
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
        return self._hold.reason if self._hold is not None and self else None

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self.reason or 'not lost'}>"


LostT = TypeVar("LostT")
Caller = Union[threading.Thread, "asyncio.Task[Any]"]

_RECORDS_MAX = 100
"""The maximum number of unreleased holds that are kept for callers without a hold of their own."""


_fork_generation = 0
"""The fork generation: the number of forks between the original process and this one."""


def _count_fork() -> None:
    global _fork_generation
    _fork_generation += 1


os.register_at_fork(after_in_child=_count_fork)


class HoldRecord(Generic[LostT]):
    """One caller's hold, kept until its release, and the hold's `lost` flag, which outlives it."""

    __slots__ = ("_caller", "_fork_generation", "hold", "lost")

    def __init__(self, caller: Caller | None, hold: Hold, lost: LostT) -> None:
        self._caller = None if caller is None else weakref.ref(caller)
        self.hold: Hold | None = hold
        self.lost = lost
        self._fork_generation = _fork_generation

    @property
    def is_from_this_process(self) -> bool:
        """Whether the hold was acquired in this process, and not inherited through a fork."""
        return self._fork_generation == _fork_generation

    @property
    def is_open(self) -> bool:
        """Whether the hold was acquired in this process and has not been given up."""
        return self.is_from_this_process and self.hold is not None and not self.hold.is_ended

    @property
    def has_caller_exited(self) -> bool:
        """Whether the thread or task that acquired the hold has finished."""
        caller = None if self._caller is None else self._caller()
        if isinstance(caller, threading.Thread):
            return not caller.is_alive()
        return caller is None or caller.done()


class HoldRegistry(Generic[LostT]):
    """Maps the callers (threads or tasks) of one lock object to their holds."""

    def __init__(self, caller: Callable[[], Caller | None], *, is_shared: bool) -> None:
        """Create an empty registry.

        caller: returns the current thread or task, or None outside a task.
        is_shared: whether a caller that has acquired nothing sees another caller's hold.
        """
        self.caller = caller
        self._is_shared = is_shared
        self._by_caller: dict[weakref.ref[Any], HoldRecord[LostT]] = {}
        self._sweep_at_size = _RECORDS_MAX
        """The size of `_by_caller` at which garbage-collected callers are next removed."""
        self._all: list[HoldRecord[LostT]] = []
        """The unreleased records and the newest record, in grant order."""

    def add(self, caller: Caller | None, hold: Hold, lost: LostT) -> None:
        """Record the caller's new hold. Its previous hold is abandoned and no longer renewed."""
        earlier = self.own(caller)
        if earlier is not None and earlier.hold is not None:
            earlier.hold.end()
            earlier.hold = None
        record = HoldRecord(caller, hold, lost)
        self._all.append(record)
        if caller is not None:
            self._by_caller[weakref.ref(caller)] = record
        if len(self._all) > 1:
            self._prune()

    def _prune(self) -> None:
        """Drop the records of ended holds, except the newest, and of garbage-collected callers."""
        for record in self._all[:-1]:
            if not record.is_open:
                with suppress(ValueError):  # another thread already removed it
                    self._all.remove(record)
        del self._all[:-_RECORDS_MAX]
        if len(self._by_caller) >= self._sweep_at_size:
            for caller in tuple(self._by_caller):
                if caller() is None:
                    self._by_caller.pop(caller, None)
            self._sweep_at_size = max(_RECORDS_MAX, 2 * len(self._by_caller))

    def own(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        """Return the record of the caller's own acquisition in this process, if any."""
        record = self._lookup(caller) if self._all else None
        return _unless_inherited(record) if _fork_generation else record

    def of(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        """Return the record that the caller sees and may release.

        In a shared registry, a caller that has cleanly released its own hold sees another caller's hold only
        after that caller has finished.
        """
        own = self.own(caller)
        if not self._is_shared or (own is not None and (own.hold is not None or own.lost)):
            return own
        for record in self._all:
            if record.is_open and (own is None or record.has_caller_exited):
                return record
        return own or _unless_inherited(self._last)

    def is_forked_copy(self, caller: Caller | None) -> bool:
        """Return whether the caller's hold was inherited from the parent process through a fork."""
        record = (self._lookup(caller) or self._last) if _fork_generation else None
        return record is not None and not record.is_from_this_process

    @property
    def _last(self) -> HoldRecord[LostT] | None:
        return self._all[-1] if self._all else None

    def _lookup(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        return None if caller is None else self._by_caller.get(weakref.ref(caller))


def _unless_inherited(record: HoldRecord[LostT] | None) -> HoldRecord[LostT] | None:
    return record if record is not None and record.is_from_this_process else None
