"""The wait queues of all locks.

Pure. Snapshots store the waiters (`Queues.places`). Everything else is derived, and rebuilt on restore.

A queue is a sorted list with one integer (`sort_key`) per waiter: higher priority first, then lower log
index. Waiters almost always join at the tail and leave from the head, both in amortized O(1). Finding a
waiter or its position is a binary search. Removal from the middle also moves a few kilobytes, which takes
about a microsecond.

Invariants (verified by `check`):

- a waiter is in the queue of each of its locks exactly once, and is indexed there by its owner;
- an owner has at most one waiter per queue;
- the indexes by owner, by client and by deadline agree with the waiters.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator, Sequence
from typing import Any

from resplock.limits import PRIORITY_MAX
from resplock.operations import ClientId
from resplock.state.groups import ClientGroups, Groups
from resplock.state.records import Place
from resplock.state.timers import Timers
from resplock.types import LockName

_INDEX_BITS = 64
_INDEX_MASK = (1 << _INDEX_BITS) - 1
_TRIM_AT = 512
"""The minimum number of stale keys at the head of a queue's list before the list is trimmed."""


class Queue:
    """The wait queue of one lock."""

    __slots__ = ("_gone", "_order", "by_owner")

    def __init__(self) -> None:
        self._order: list[int] = []  # sorted `sort_key`s; the first `_gone` are stale
        self._gone = 0
        self.by_owner: dict[bytes, int] = {}
        """The log index of each owner's waiter."""

    def __len__(self) -> int:
        return len(self.by_owner)

    def add(self, place: Place) -> None:
        number = sort_key(place.options.priority, place.index)
        order = self._order
        if order and number < order[-1]:
            insort(order, number, lo=self._gone)
        else:
            order.append(number)
        self.by_owner[place.owner] = place.index

    def remove(self, place: Place) -> None:
        position = self._position(place)
        if position == self._gone:
            self._gone += 1
            if self._gone >= _TRIM_AT and 2 * self._gone >= len(self._order):
                del self._order[: self._gone]
                self._gone = 0
        else:
            del self._order[position]
        del self.by_owner[place.owner]

    def front(self) -> int:
        """Return the log index of the waiter at the head."""
        return self._order[self._gone] & _INDEX_MASK

    def position(self, place: Place) -> int:
        """Return the number of waiters ahead of `place`, which must be in the queue."""
        return self._position(place) - self._gone

    def ahead_of(self, priority: int) -> int:
        """Return the number of waiters that would be ahead of a new waiter with this priority."""
        return bisect_left(self._order, sort_key(priority - 1, 0), lo=self._gone) - self._gone

    def indexes(self) -> Iterator[int]:
        """Yield the log indexes of the waiters, from head to tail."""
        order = self._order
        for position in range(self._gone, len(order)):
            yield order[position] & _INDEX_MASK

    def indexes_ahead(self, place: Place) -> Iterator[int]:
        """Yield the log indexes of the waiters ahead of `place`, nearest first. It must be in the queue."""
        for position in range(self._position(place) - 1, self._gone - 1, -1):
            yield self._order[position] & _INDEX_MASK

    def _position(self, place: Place) -> int:
        number = sort_key(place.options.priority, place.index)
        position = bisect_left(self._order, number, lo=self._gone)
        assert self._order[position] == number, "entry is missing from its queue"
        return position


def sort_key(priority: int, index: int) -> int:
    """Return a waiter's sort key. Smaller keys are closer to the head of the queue."""
    return (PRIORITY_MAX - priority) << _INDEX_BITS | index


def index_in(key: int) -> int:
    """Extract the waiter's log index from a `sort_key`."""
    return key & _INDEX_MASK


class Queues:
    """All waiters, and the queue of each lock that has any."""

    __slots__ = ("_by_lock", "by_client", "by_owner", "places", "timers")

    def __init__(self) -> None:
        self.places: dict[int, Place] = {}
        """All waiters, keyed and ordered by log index."""
        self._by_lock: dict[LockName, Queue] = {}
        self.by_owner: Groups[bytes, int] = Groups()
        self.by_client: ClientGroups[int] = ClientGroups()
        """Each client's waiters that are removed when its connection closes."""
        self.timers: Timers[int] = Timers(self.ends_ms)

    def __len__(self) -> int:
        """Return the number of waiters."""
        return len(self.places)

    @property
    def locks(self) -> int:
        """The number of locks that have a queue."""
        return len(self._by_lock)

    def add(self, place: Place) -> None:
        """Add a waiter. `places` stays ordered only if its index is the highest; `undo` sorts it again."""
        self.places[place.index] = place
        for name in place.names:
            queue = self._by_lock.get(name)
            if queue is None:
                queue = self._by_lock[name] = Queue()
            queue.add(place)
        self.by_owner.add(place.owner, place.index)
        self.track(place)

    def remove(self, place: Place) -> None:
        """Remove a waiter from the queues of its locks."""
        del self.places[place.index]
        for name in place.names:
            queue = self._by_lock[name]
            queue.remove(place)
            if not queue:
                del self._by_lock[name]
        self.by_owner.remove(place.owner, place.index)
        self.untrack(place)

    def replace(self, old: Place, new: Place) -> None:
        """Replace waiter `old` with `new`, which must have the same index, priority, locks and owner."""
        self.places[new.index] = new
        self.untrack(old)
        self.track(new)

    def undo(self, changes: Sequence[tuple[Place | None, Place | None]]) -> None:
        """Roll back changes to waiters, given as (before, after) pairs in their original order."""
        for before, after in reversed(changes):
            if before is None:
                assert after is not None, "change has neither an old nor a new entry"
                self.remove(after)
            elif after is None:
                self.add(before)
            else:
                self.replace(after, before)
        if any(after is None for _, after in changes):
            self.places = dict(sorted(self.places.items()))

    def track(self, place: Place) -> None:
        self.timers.add(place.index, place.ends_ms)
        if (client := place.client) is not None:
            self.by_client.add(client, place.index)

    def untrack(self, place: Place) -> None:
        self.timers.remove(place.index, place.ends_ms)
        if (client := place.client) is not None:
            self.by_client.remove(client, place.index)

    def front(self, name: LockName) -> Place | None:
        """Return the waiter at the head of a lock's queue, or None if the queue is empty."""
        queue = self._by_lock.get(name)
        return self.places[queue.front()] if queue is not None else None

    def place_of(self, names: Sequence[LockName], owner: bytes) -> Place | None:
        """Return the owner's waiter from the first of these locks that has one, or None."""
        for name in names:
            queue = self._by_lock.get(name)
            index = queue.by_owner.get(owner) if queue is not None else None
            if index is not None:
                return self.places[index]
        return None

    def count(self, name: LockName) -> int:
        """Return the length of a lock's queue."""
        queue = self._by_lock.get(name)
        return len(queue) if queue is not None else 0

    def position(self, name: LockName, place: Place) -> int:
        """Return the number of waiters ahead of `place` in the lock's queue."""
        return self._by_lock[name].position(place)

    def ahead_of(self, name: LockName, priority: int) -> int:
        """Return the number of waiters that would be ahead of a new waiter with this priority."""
        queue = self._by_lock.get(name)
        return queue.ahead_of(priority) if queue is not None else 0

    def waiters(self, name: LockName) -> Iterator[Place]:
        """Yield the lock's waiters, from head to tail."""
        queue = self._by_lock.get(name)
        if queue is not None:
            for index in queue.indexes():
                yield self.places[index]

    def waiters_ahead(self, name: LockName, place: Place) -> Iterator[Place]:
        """Yield the waiters ahead of `place` in the lock's queue, nearest first."""
        for index in self._by_lock[name].indexes_ahead(place):
            yield self.places[index]

    def ends_ms(self, index: int) -> int:
        place = self.places.get(index)
        return place.ends_ms if place is not None else 0

    def check(self) -> None:
        """Assert the invariants by recomputing all derived state. Slow; for tests only."""
        by_lock: dict[LockName, list[tuple[int, int, bytes]]] = {}
        by_owner: dict[bytes, list[int]] = {}
        by_client: dict[ClientId, list[int]] = {}
        for index, place in self.places.items():
            assert index == place.index, "queue entry is stored under the wrong index"
            assert place.names, "queue entry belongs to no queue"
            assert place.deadline_ms > 0, "queue entry has no deadline"
            for name in place.names:
                key = (-place.options.priority, index, place.owner)
                by_lock.setdefault(name, []).append(key)
            by_owner.setdefault(place.owner, []).append(index)
            if place.client is not None:
                by_client.setdefault(place.client, []).append(index)
        assert by_lock.keys() == self._by_lock.keys(), (
            "queues do not match the locks that have waiters"
        )
        for name, keys in by_lock.items():
            queue = self._by_lock[name]
            assert [index for _, index, _ in sorted(keys)] == list(queue.indexes()), (
                "queue is out of order"
            )
            assert {owner: index for _, index, owner in keys} == queue.by_owner, (
                "queue's owner index is incorrect"
            )
            assert len(keys) == len(queue), "owner has two entries in one queue"
        _check_groups(self.by_owner, by_owner)
        _check_groups(self.by_client, by_client)


def _check_groups(
    groups: Groups[bytes, int] | Groups[ClientId, int], expected: dict[Any, list[int]]
) -> None:
    assert groups.keyed == expected.keys(), "waiter index has extra or missing keys"
    for key, indexes in expected.items():
        assert groups.members_of(key) == sorted(indexes), "waiter index is incorrect"
