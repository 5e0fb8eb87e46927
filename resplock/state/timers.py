"""The next deadline of each lock or waiter: a coarse timer wheel in front of a small exact heap.

Pure and derived: rebuilt from the records on restore. Most holds are released long before they expire, so
adding and removing a timer must be cheap and leave no garbage. Distant deadlines are kept unsorted in one
dict per 256 ms bucket, and a bucket moves into the heap only when it is due.

Buckets are dicts because the garbage collector skips a dict of bytes and integers, but traverses every set
(50 ms for a million locks). Their values are offsets below 256, which Python interns.

Invariants:

- A name is in the wheel or the heap, under its deadline, if and only if `deadline_of(name)` is not 0. The
  heap may also contain stale entries that do not match `deadline_of`; they are dropped at the top.
- `_order` contains each bucket's number exactly once. An empty bucket is kept until it is due. Otherwise,
  repeatedly acquiring and releasing a bucket's only lock would add its number to `_order` each time.
- `_filled` is the number of nonempty buckets.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from typing import Generic, TypeVar, final

from resplock import limits
from resplock.types import LockName

_BUCKET_BITS = 8
"""A bucket of the wheel spans 2^8 ms."""
_WITHIN = (1 << _BUCKET_BITS) - 1
_PREPARED_AHEAD = 2
"""How many buckets ahead of its time `prepare` starts moving a large bucket into the heap."""
_FEW_BITS = 3
"""A bucket smaller than 1/2^3 of the heap is pushed name by name. A larger one rebuilds the heap."""


Name = TypeVar("Name", LockName, int)


@final
class Timers(Generic[Name]):
    """Timers that track at most one deadline per name."""

    __slots__ = ("_buckets", "_deadline_of", "_filled", "_near", "_near_end", "_order")

    def __init__(self, deadline_of: Callable[[Name], int]) -> None:
        """Create empty timers. deadline_of: returns a name's current deadline in ms, or 0 for none."""
        self._deadline_of: Callable[[Name], int] = deadline_of
        self._buckets: dict[int, dict[Name, int]] = {}  # by number; name -> ms within the bucket
        self._filled = 0
        self._order: list[int] = []  # a heap of the buckets' numbers
        self._near: list[tuple[int, Name]] = []  # a heap
        self._near_end = 0  # buckets below this number were moved to the heap

    def __bool__(self) -> bool:
        """Return whether any timer may be pending. Stale heap entries can briefly keep this True."""
        return self._filled > 0 or bool(self._near)

    def add(self, name: Name, deadline_ms: int) -> None:
        """Add a timer for `deadline_ms`, which must be positive."""
        number = deadline_ms >> _BUCKET_BITS
        if number < self._near_end:
            heappush(self._near, (deadline_ms, name))
            return
        bucket = self._buckets.get(number)
        if not bucket:
            self._filled += 1
            if bucket is None:
                bucket = self._buckets[number] = {}
                heappush(self._order, number)
        bucket[name] = deadline_ms & _WITHIN

    def remove(self, name: Name, deadline_ms: int) -> None:
        """Remove the timer for `deadline_ms`. `deadline_of` must already reflect the change."""
        bucket = self._buckets.get(deadline_ms >> _BUCKET_BITS)
        if bucket:
            bucket.pop(name, None)
            if not bucket:
                self._filled -= 1

    def due(self, stamp_ms: int) -> tuple[int, Name] | None:
        """Return the earliest (deadline, name) that is due by `stamp_ms` without removing it, or None."""
        self._open_buckets(stamp_ms)
        near = self._near
        while near and near[0][0] <= stamp_ms:
            deadline_ms, name = near[0]
            if self._deadline_of(name) == deadline_ms:
                return near[0]
            heappop(near)
        return None

    @property
    def soonest_ms(self) -> int:
        """A lower bound on the time of the next deadline or `prepare` work; 0 if there are no timers.

        For distant deadlines it is rounded down to a bucket boundary, and stale entries can also make it
        early.
        """
        near = self._near[0][0] if self._near else 0
        far = 0
        if self._filled:
            number = self._order[0]
            if len(self._buckets[number]) > limits.ENDS_PREPARED:
                number -= _PREPARED_AHEAD
            far = max(number << _BUCKET_BITS, 1)
        return min(near, far) if near and far else near or far

    def prepare(self, now_ms: int) -> bool:
        """Move some deadlines of the next 500 ms or so into the heap, and return whether any were moved.

        Calling this every few milliseconds spreads out the work that `due` would otherwise do in one step
        when many deadlines coincide. It does not affect the result of `due`, so `now_ms` can be approximate.
        """
        current = now_ms >> _BUCKET_BITS
        for number in range(current, current + _PREPARED_AHEAD + 1):
            bucket = self._buckets.get(number)
            if bucket and len(bucket) > limits.ENDS_PREPARED:
                begin_ms = number << _BUCKET_BITS
                for _ in range(limits.ENDS_PREPARED):
                    name, within_ms = bucket.popitem()
                    heappush(self._near, (begin_ms + within_ms, name))
                return True
        return False

    def _open_buckets(self, stamp_ms: int) -> None:
        current = stamp_ms >> _BUCKET_BITS
        if current < self._near_end:
            return
        self._near_end = current + 1
        while self._order and self._order[0] <= current:
            number = heappop(self._order)
            names = self._buckets.pop(number)
            if names:
                self._filled -= 1
                self._put_near(number << _BUCKET_BITS, names)

    def _put_near(self, begin_ms: int, names: dict[Name, int]) -> None:
        near = self._near
        if len(names) < len(near) >> _FEW_BITS:
            for name, within_ms in names.items():
                heappush(near, (begin_ms + within_ms, name))
        else:
            near += [(begin_ms + within_ms, name) for name, within_ms in names.items()]
            heapify(near)
