"""Decide which of a lock object's holds a caller sees and may release.

Like threading.Lock and asyncio.Lock, one lock object can serve several threads or tasks. Each has its own
hold; with a single shared hold, a caller that had lost the lock would release the next holder's lock.

- The caller is the thread or task that calls a method, even if another task awaits the result, as with
  `asyncio.create_task(lock.acquire())`.
- A `with` block or generator keeps the hold that it acquired, on whichever thread or task it continues. If a
  thread leaves it suspended and moves on, the hold is *handed off*: it no longer counts as that thread's, and
  other threads can read it. See `call_sites`.
- A caller sees the hold that it acquired. Unless the lock is thread-local, a caller that has acquired nothing
  sees the oldest unreleased hold, so one task can release a lock that another acquired. The newest hold would
  be wrong: if the oldest was lost, the newest may belong to an unrelated caller.
- A caller whose last `acquire` did not succeed cannot release another caller's hold. The exception is a hold
  that a helper acquired after that failure: a thread pool job, or a thread or task that has since finished.
- Holds belong to the process that acquired them. A forked child cannot see or affect its parent's holds.
"""

import asyncio
import itertools
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import Any

from resplock.client.call_sites import CallSite, stack
from resplock.client.process import process_key
from resplock.client.protocol.commands import Fields
from resplock.client.protocol.hold import Hold

type Caller = threading.Thread | asyncio.Task[Any]

_RECORDS_MAX = 100
"""The maximum number of unreleased holds that are kept for callers without a hold of their own."""

_sequence = itertools.count()
"""Orders grants and failed attempts."""


class Attempt:
    """A caller's last `acquire`, remembered until it succeeds."""

    __slots__ = ("is_pool_job", "last_reply", "sequence")

    def __init__(self, *, is_pool_job: bool) -> None:
        self.is_pool_job = is_pool_job
        self.last_reply: Fields | None = None
        """The server's last reply, which names the holder if the attempt was rejected."""
        self.sequence = next(_sequence)

    def finish(self, last_reply: Fields | None) -> None:
        """Record the end of the attempt."""
        self.last_reply, self.sequence = last_reply, next(_sequence)

    def is_superseded_by(self, record: HoldRecord[Any]) -> bool:
        """Return whether a helper acquired the hold after this attempt, presumably for the same caller."""
        is_helper = record.is_pool_job or record.has_caller_exited
        return is_helper and record.sequence > self.sequence


class HoldRecord[LostT]:
    """One caller's hold, kept until its release, and the hold's `lost` flag, which outlives it."""

    __slots__ = (
        "_caller",
        "_process",
        "_was_handed_off",
        "hold",
        "is_block",
        "is_pool_job",
        "lost",
        "sequence",
        "site",
    )

    def __init__(self, caller: Caller | None, hold: Hold, lost: LostT) -> None:
        self._caller = None if caller is None else weakref.ref(caller)
        self.hold: Hold | None = hold
        self.lost = lost
        self.site: CallSite | None = None
        """The unfinished `with` block or generator that owns the hold, if any."""
        self.is_block = False
        """Whether `site` is a `with` block. A generator that calls `acquire` is not."""
        self.is_pool_job = False
        """Whether a thread pool job acquired the hold."""
        self.sequence = next(_sequence)
        self._was_handed_off = False
        """The last value of `is_handed_off` before `site` was dropped."""
        self._process = hold.process

    @property
    def is_from_this_process(self) -> bool:
        """Whether the hold was acquired in this process, and not inherited through a fork."""
        return self._process == process_key()

    @property
    def is_open(self) -> bool:
        """Whether the hold was acquired in this process and has not been given up."""
        hold = self.hold
        return hold is not None and not hold.is_ended and self.is_from_this_process

    @property
    def is_handed_off(self) -> bool:
        """Whether the acquiring thread left the hold's block or generator suspended, and moved on."""
        site = self.site
        if site is None:
            return self._was_handed_off
        return (site.is_generator or site.is_pool_job) and site.is_abandoned

    @property
    def has_caller_exited(self) -> bool:
        """Whether the thread or task that acquired the hold has finished."""
        caller = None if self._caller is None else self._caller()
        if caller is None:
            return True
        if asyncio.isfuture(caller):
            return caller.done()
        try:
            return not caller.is_alive()  # eventlet's threads are not instances of threading.Thread
        except RuntimeError:  # a finished greenlet or C thread
            return True

    def drop_site(self) -> None:
        """Drop the reference to the site's frames."""
        self._was_handed_off = self.is_handed_off
        self.site, self.is_block = None, False


class HoldRegistry[LostT]:
    """Maps the callers (threads or tasks) and the `with` blocks of one lock object to their holds."""

    def __init__(self, caller: Callable[[], Caller | None], *, is_shared: bool) -> None:
        """Create an empty registry.

        caller: returns the current thread or task, or None outside a task.
        is_shared: whether a caller that has acquired nothing sees another caller's hold.
        """
        self.caller = caller
        self.is_shared = is_shared
        self._by_caller: dict[weakref.ref[Any], HoldRecord[LostT]] = {}
        self._by_frame: dict[FrameType, HoldRecord[LostT]] = {}
        self._attempts: dict[weakref.ref[Any], Attempt] = {}
        self._sweep_at_size = _RECORDS_MAX
        """The total size of the three dicts at which obsolete entries are next removed."""
        self._all: list[HoldRecord[LostT]] = []
        """The unreleased records and the newest record, in grant order."""

    # --- acquiring and releasing -----------------------------------------------------------------

    def start_attempt(self, caller: Caller | None, site: CallSite) -> Attempt:
        """Record an `acquire`. It counts as failed until `add`, so that no kind of failure is missed."""
        attempt = Attempt(is_pool_job=site.is_pool_job)
        if caller is not None:
            self._attempts[weakref.ref(caller)] = attempt
        if self._size >= self._sweep_at_size:
            self._sweep()
        return attempt

    def add(self, caller: Caller | None, record: HoldRecord[LostT], site: CallSite) -> None:
        """Record the caller's new hold. Its previous hold is abandoned and no longer renewed."""
        record.is_pool_job = site.is_pool_job
        previous = self.previous(caller)
        if previous is not None and previous.hold is not None:
            previous.hold.end()
            self.close(previous)
        if previous is not None and (block := previous.site) is not None:
            self._detach(previous)  # the lock was reacquired inside its block
            self._attach(record, block, is_block=True)
        elif site.is_generator:
            self._attach(record, site, is_block=False)
        self._all.append(record)
        if caller is not None:
            reference = weakref.ref(caller)
            self._by_caller[reference] = record
            self._attempts.pop(reference, None)
        if len(self._all) > 1:
            self._prune()

    def close(self, record: HoldRecord[LostT]) -> None:
        """Record that a hold is gone. A block keeps its record until it exits."""
        record.hold = None
        if not record.is_block:
            self._detach(record)

    def enter_block(self, caller: Caller | None, site: CallSite) -> None:
        """Give the hold that the caller has just acquired to the `with` block at `site`."""
        if (record := self._lookup(caller)) is not None:
            self._detach(record)
            self._attach(record, site, is_block=True)

    def exit_block(
        self, caller: Caller | None, frame: FrameType | None
    ) -> HoldRecord[LostT] | None:
        """Return the record that the block in `frame` must release. It may be inherited through a fork."""
        record = None if frame is None else self._by_frame.get(frame)
        if record is None or not record.is_block:
            record = self._block_entered_elsewhere(caller)
        # If the block's own hold is already gone, fall back to what `release` would find.
        if record is not None:
            self._detach(record)
            if record.hold is not None or record.is_handed_off or not record.is_from_this_process:
                return record
        return self.to_release(caller)

    def _block_entered_elsewhere(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        """Find the block for an `__exit__` that is called by another function than its `__enter__`."""
        # In order: the caller's own hold, a block whose entering function has returned, and any open block.
        own = self._lookup(caller)
        if own is not None and (own.is_block or own.is_open) and not own.is_handed_off:
            return own
        blocks = [(each, each.site) for each in self._all[:] if each.is_block and each.is_open]
        for record, site in blocks:
            if site is not None and site.is_abandoned and not site.is_generator:
                return record
        if own is None and blocks:
            return blocks[0][0]
        # A block that was inherited through a fork is returned, so that its exit does nothing.
        last = own or self._last
        return None if last is None or last.is_from_this_process else last

    # --- lookups ---------------------------------------------------------------------------------

    def previous(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        """Return the record that a new acquisition by the caller would replace."""
        # A fast path for the first acquisition.
        if not self._all:
            return None
        own = self._own(caller)
        return self._enclosing() if own is None or own.is_handed_off else own

    def to_release(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        """Return the record that the caller may release."""
        return self._find(caller, is_release=True)

    def visible(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        """Return the record that the caller can read and extend."""
        return self._find(caller, is_release=False)

    def failed_attempt(self, caller: Caller | None) -> Attempt | None:
        """Return the caller's last `acquire` if it has not succeeded."""
        return None if caller is None else self._attempts.get(weakref.ref(caller))

    def open_records(self) -> list[HoldRecord[LostT]]:
        """Return the records of all unreleased holds, oldest first."""
        return [record for record in self._all[:] if record.is_open]

    def _find(self, caller: Caller | None, *, is_release: bool) -> HoldRecord[LostT] | None:
        """Apply the rules of the module docstring. is_release: whether the hold is to be released."""
        last_own = self._own(caller)
        own = None if last_own is None or last_own.is_handed_off else last_own
        if own is not None and own.hold is not None:
            return own
        if (enclosing := self._enclosing()) is not None:
            return enclosing
        records, attempt = self.open_records(), self.failed_attempt(caller)
        # The caller's last acquire failed, so it gets only a hold that a helper has acquired since.
        if attempt is not None and (is_release or not attempt.is_pool_job):
            candidates = filter(attempt.is_superseded_by, records if self.is_shared else [])
            return next((each for each in candidates if each.site is None), own)
        # A thread-local lock never releases another thread's hold, and a caller that has lost its own hold
        # must keep seeing that loss.
        if (is_release and not self.is_shared) or (own and own.lost and not own.is_pool_job):
            return last_own
        for record in records:
            if record.is_handed_off or (self.is_shared and _may_take_over(own, record)):
                return record
        # No hold is open. The last record still has the `lost` flag.
        return last_own or (_unless_inherited(self._last) if self.is_shared else None)

    def _enclosing(self) -> HoldRecord[LostT] | None:
        """Return the record of the innermost block or generator on the current call stack."""
        if self._by_frame:
            for frame in stack():
                record = _unless_inherited(self._by_frame.get(frame))
                if record is not None and (record.hold is not None or record.is_handed_off):
                    return record
        return None

    def _own(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        return _unless_inherited(self._lookup(caller))

    def _lookup(self, caller: Caller | None) -> HoldRecord[LostT] | None:
        return None if caller is None else self._by_caller.get(weakref.ref(caller))

    @property
    def _last(self) -> HoldRecord[LostT] | None:
        return self._all[-1] if self._all else None

    # --- bookkeeping -----------------------------------------------------------------------------

    def _attach(self, record: HoldRecord[LostT], site: CallSite, *, is_block: bool) -> None:
        record.site, record.is_block = site, is_block
        if site.frame is not None:
            self._by_frame[site.frame] = record

    def _detach(self, record: HoldRecord[LostT]) -> None:
        if (site := record.site) is not None:
            if site.frame is not None and self._by_frame.get(site.frame) is record:
                self._by_frame.pop(site.frame, None)
            record.drop_site()

    def _prune(self) -> None:
        """Drop the records of ended holds, except the newest."""
        for record in self._all[:-1]:
            if not record.is_open:
                with suppress(ValueError):  # another thread already removed it
                    self._all.remove(record)
        del self._all[:-_RECORDS_MAX]

    @property
    def _size(self) -> int:
        return len(self._by_caller) + len(self._by_frame) + len(self._attempts)

    def _sweep(self) -> None:
        """Drop garbage-collected callers, and blocks that were released but will never be exited."""
        for entries in (self._by_caller, self._attempts):
            for reference in entries.copy():
                if reference() is None:
                    entries.pop(reference, None)
        for record in self._by_frame.copy().values():
            site = record.site
            if record.hold is None and site is not None and site.is_abandoned:
                self._detach(record)
        self._sweep_at_size = max(_RECORDS_MAX, 2 * self._size)


def _may_take_over[LostT](own: HoldRecord[LostT] | None, other: HoldRecord[LostT]) -> bool:
    """Return whether a caller whose last acquisition was `own` may use `other`, another caller's hold.

    A caller that has released its own hold must not end a running caller's hold by calling `release` again.
    Thread pool jobs are exempt, because a job's thread does not identify the code that submitted it.
    """
    return own is None or other.has_caller_exited or (own.is_pool_job and other.is_pool_job)


def _unless_inherited[LostT](record: HoldRecord[LostT] | None) -> HoldRecord[LostT] | None:
    return record if record is not None and record.is_from_this_process else None
