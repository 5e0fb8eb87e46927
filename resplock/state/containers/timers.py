"""The next deadline of each lock or waiter: a coarse timer wheel in front of a small exact heap.

Pure and derived: rebuilt from the records on restore. Most holds are released long before they expire, so
adding and removing a timer must be cheap and leave no garbage. Distant deadlines are kept unsorted in one
dict per 256 ms bucket, and a bucket moves into the heap only when it is due.

A bucket's values are offsets below 256, which Python interns.

Invariants:

- A name is in the wheel or the heap, under its deadline, if and only if `deadline_of(name)` is not 0. The
  heap may also contain stale entries that do not match `deadline_of`; they are dropped at the top.
- `_bucket_heap` contains each bucket's number exactly once. An empty bucket is kept until it is due.
  Otherwise, repeatedly acquiring and releasing a bucket's only lock would add its number to `_bucket_heap`
  each time.
- `_nonempty_buckets` is the number of nonempty buckets.
"""

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from typing import Final, final

from resplock import limits
from resplock.state.containers.untracked import untracked
from resplock.types import LockName

_BUCKET_BITS: Final = 8
"""A bucket of the wheel spans 2^8 ms."""
_OFFSET_MASK: Final = (1 << _BUCKET_BITS) - 1
_PREPARE_AHEAD_BUCKETS: Final = 2
"""How many buckets ahead of its time `prepare` starts moving a large bucket into the heap."""
_SMALL_BUCKET_SHIFT: Final = 3
"""A bucket smaller than 1/2^3 of the heap is pushed name by name. A larger one rebuilds the heap."""


def _no_deadline(_: object) -> int:
    return 0


@final
class Timers[Name: (LockName, int)]:
    """Timers that track at most one deadline per name."""

    __slots__ = (
        "_bucket_heap",
        "_buckets",
        "_deadline_of",
        "_first_wheel_bucket",
        "_heap",
        "_nonempty_buckets",
        "_recent_bucket",
        "_recent_number",
    )

    def __init__(self, deadline_of: Callable[[Name], int]) -> None:
        """Create empty timers. deadline_of: returns a name's current deadline in ms, or 0 for none."""
        self._deadline_of: Callable[[Name], int] = deadline_of
        self._buckets: dict[int, dict[Name, int]] = {}  # by number; name -> ms within the bucket
        self._nonempty_buckets = 0
        self._bucket_heap: list[int] = []  # a heap of the buckets' numbers
        self._heap: list[tuple[int, Name]] = []  # a heap
        self._first_wheel_bucket = 0  # buckets below this number were moved to the heap
        self._recent_number = -1
        self._recent_bucket: dict[Name, int] = {}
        """The latest result of `_bucket`. Consecutive timers usually share a bucket."""

    def detach(self) -> None:
        """Drop `deadline_of`, which refers to the owner of these timers. They cannot be used afterward."""
        self._deadline_of = _no_deadline

    def __bool__(self) -> bool:
        """Return whether any timer may be pending. Stale heap entries can briefly keep this True."""
        return self._nonempty_buckets > 0 or bool(self._heap)

    def add(self, name: Name, deadline_ms: int) -> None:
        """Add a timer for `deadline_ms`, which must be positive."""
        bucket_number = deadline_ms >> _BUCKET_BITS
        if bucket_number < self._first_wheel_bucket:
            heappush(self._heap, (deadline_ms, name))
            return
        bucket = self._bucket(bucket_number)
        if not bucket:
            self._nonempty_buckets += 1
        bucket[name] = deadline_ms & _OFFSET_MASK

    def _bucket(self, number: int) -> dict[Name, int]:
        """Return a bucket that has not moved to the heap, and create it if needed."""
        if number != self._recent_number:
            bucket = self._buckets.get(number)
            if bucket is None:
                bucket = self._buckets[number] = untracked({})
                heappush(self._bucket_heap, number)
            self._recent_number, self._recent_bucket = number, bucket
        return self._recent_bucket

    def remove(self, name: Name, deadline_ms: int) -> None:
        """Remove the timer for `deadline_ms`. `deadline_of` must already reflect the change."""
        bucket_number = deadline_ms >> _BUCKET_BITS
        if bucket_number < self._first_wheel_bucket:
            # The timer is in the heap. Unless it is at the top, as at an expiry, `due` drops it as stale.
            if self._heap and self._heap[0] == (deadline_ms, name):
                heappop(self._heap)
            return
        bucket = self._bucket(bucket_number)
        try:
            del bucket[name]
        except KeyError:
            return  # `prepare` has moved the timer to the heap
        if not bucket:
            self._nonempty_buckets -= 1

    def due(self, timestamp_ms: int) -> tuple[int, Name] | None:
        """Return the earliest (deadline, name) that is due by `timestamp_ms` without removing it, or None."""
        self._move_due_buckets(timestamp_ms)
        near = self._heap
        while near and near[0][0] <= timestamp_ms:
            deadline_ms, name = near[0]
            if self._deadline_of(name) == deadline_ms:
                return near[0]
            heappop(near)
        return None

    @property
    def earliest_ms(self) -> int:
        """A lower bound on the time of the next deadline or `prepare` work; 0 if there are no timers.

        For distant deadlines it is rounded down to a bucket boundary, and stale entries can also make it
        early.
        """
        near = self._heap[0][0] if self._heap else 0
        far = 0
        if self._nonempty_buckets:
            bucket_number = self._bucket_heap[0]
            if len(self._buckets[bucket_number]) > limits.DEADLINES_PRESORTED_PER_TICK:
                # Wake the caller early enough for `prepare` to spread out a large bucket.
                bucket_number -= _PREPARE_AHEAD_BUCKETS
            far = max(bucket_number << _BUCKET_BITS, 1)  # 0 would mean no timers
        return min(near, far) if near and far else near or far

    def prepare(self, now_ms: int) -> bool:
        """Move some deadlines of the next 500 ms or so into the heap, and return whether any were moved.

        Calling this every few milliseconds spreads out the work that `due` would otherwise do in one step
        when many deadlines coincide. It does not affect the result of `due`, so `now_ms` can be approximate.
        """
        current = now_ms >> _BUCKET_BITS
        for bucket_number in range(current, current + _PREPARE_AHEAD_BUCKETS + 1):
            bucket = self._buckets.get(bucket_number)
            if bucket and len(bucket) > limits.DEADLINES_PRESORTED_PER_TICK:
                start_ms = bucket_number << _BUCKET_BITS
                for _ in range(limits.DEADLINES_PRESORTED_PER_TICK):
                    name, offset_ms = bucket.popitem()
                    heappush(self._heap, (start_ms + offset_ms, name))
                return True
        return False

    def _move_due_buckets(self, timestamp_ms: int) -> None:
        current = timestamp_ms >> _BUCKET_BITS
        if current < self._first_wheel_bucket:
            return
        self._first_wheel_bucket = current + 1
        while self._bucket_heap and self._bucket_heap[0] <= current:
            bucket_number = heappop(self._bucket_heap)
            names = self._buckets.pop(bucket_number)
            if names:
                self._nonempty_buckets -= 1
                self._push_bucket(bucket_number << _BUCKET_BITS, names)
            names.clear()  # `_recent_bucket` must not keep them alive

    def _push_bucket(self, start_ms: int, names: dict[Name, int]) -> None:
        near = self._heap
        if len(names) < len(near) >> _SMALL_BUCKET_SHIFT:
            for name, offset_ms in names.items():
                heappush(near, (start_ms + offset_ms, name))
        else:
            near += [(start_ms + offset_ms, name) for name, offset_ms in names.items()]
            heapify(near)
