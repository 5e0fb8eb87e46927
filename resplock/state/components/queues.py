"""The wait queues of all locks.

Pure. Snapshots store the waiters (`WaitQueues.entries`). Everything else is derived, and rebuilt on restore.

A queue is a sorted list with one integer (`sort_key`) per waiter: higher priority first, then lower log
index. Waiters almost always join at the tail and leave from the head, both in amortized O(1). Finding a
waiter or its position is a binary search. Removal from the middle also moves a few kilobytes, which takes
about a microsecond.

Invariants (verified by `check`):

- a waiter is in the queue of each of its locks exactly once, and is indexed there by its owner;
- an owner has at most one waiter per queue;
- the indexes by owner, by REQUEST ID, by client and by deadline agree with the waiters.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator, Sequence
from typing import Any, Final

from resplock.operations import ClientId
from resplock.state.components.memory import MemoryMeter, waiter_bytes
from resplock.state.components.records import QueueEntry
from resplock.state.components.reply_cache import request_key
from resplock.state.containers.multimap import ClientMultiMap, MultiMap
from resplock.state.containers.timers import Timers
from resplock.types import LockName

_INDEX_BITS: Final = 61
"""More than any log index needs. Keys of the default priority stay unboxed in the compiled build."""
_INDEX_MASK: Final = (1 << _INDEX_BITS) - 1
_TRIM_THRESHOLD = 512
"""The minimum number of stale keys at the head of a queue's list before the list is trimmed."""


class WaitQueue:
    """The wait queue of one lock."""

    __slots__ = ("_keys", "_stale_count", "by_owner")

    def __init__(self) -> None:
        self._keys: list[int] = []  # sorted `sort_key`s; the first `_stale_count` are stale
        self._stale_count = 0
        self.by_owner: dict[bytes, int] = {}
        """The log index of each owner's waiter."""

    def __len__(self) -> int:
        return len(self.by_owner)

    def add(self, waiter: QueueEntry) -> None:
        key = sort_key(waiter.options.priority, waiter.index)
        order = self._keys
        if order and key < order[-1]:
            insort(order, key, lo=self._stale_count)
        else:
            order.append(key)
        self.by_owner[waiter.owner] = waiter.index

    def remove(self, waiter: QueueEntry) -> None:
        position = self._position(waiter)
        # Deleting the head would shift the whole list, so it is only marked stale, and trimmed in bulk.
        if position == self._stale_count:
            self._stale_count += 1
            if self._stale_count >= _TRIM_THRESHOLD and 2 * self._stale_count >= len(self._keys):
                del self._keys[: self._stale_count]
                self._stale_count = 0
        else:
            del self._keys[position]
        del self.by_owner[waiter.owner]

    def front(self) -> int:
        """Return the log index of the waiter at the head."""
        return self._keys[self._stale_count] & _INDEX_MASK

    def position(self, waiter: QueueEntry) -> int:
        """Return the number of waiters ahead of `waiter`, which must be in the queue."""
        return self._position(waiter) - self._stale_count

    def count_ahead(self, priority: int) -> int:
        """Return the number of waiters that would be ahead of a new waiter with this priority."""
        return (
            # The first possible key of the next lower priority: equal priorities are ahead too.
            bisect_left(self._keys, sort_key(priority - 1, 0), lo=self._stale_count)
            - self._stale_count
        )

    def indexes(self) -> Iterator[int]:
        """Yield the log indexes of the waiters, from head to tail."""
        order = self._keys
        for position in range(self._stale_count, len(order)):
            yield order[position] & _INDEX_MASK

    def indexes_ahead(self, waiter: QueueEntry) -> Iterator[int]:
        """Yield the log indexes of the waiters ahead of `waiter`, nearest first. It must be in the queue."""
        for position in range(self._position(waiter) - 1, self._stale_count - 1, -1):
            yield self._keys[position] & _INDEX_MASK

    def _position(self, waiter: QueueEntry) -> int:
        key = sort_key(waiter.options.priority, waiter.index)
        position = bisect_left(self._keys, key, self._stale_count)
        assert self._keys[position] == key, "entry is missing from its queue"
        return position


def sort_key(priority: int, index: int) -> int:
    """Return a waiter's sort key. Smaller keys are closer to the head of the queue."""
    return index - (priority << _INDEX_BITS)


def log_index_of(key: int) -> int:
    """Extract the waiter's log index from a `sort_key`."""
    return key & _INDEX_MASK


class WaitQueues:
    """All waiters, and the queue of each lock that has any."""

    __slots__ = ("_by_lock", "_by_request", "_memory", "by_client", "by_owner", "entries", "timers")

    def __init__(self, memory: MemoryMeter) -> None:
        self._memory = memory
        self.entries: dict[int, QueueEntry] = {}
        """All waiters, keyed and ordered by log index."""
        self._by_lock: dict[LockName, WaitQueue] = {}
        self.by_owner: MultiMap[bytes, int] = MultiMap()
        self._by_request: MultiMap[bytes, int] = MultiMap()
        """By `request_key`. Waiters for different locks can share an ID."""
        self.by_client: ClientMultiMap[int] = ClientMultiMap()
        """Each client's waiters that are removed when its connection closes."""
        self.timers: Timers[int] = Timers(self.ends_ms)

    def __len__(self) -> int:
        """Return the number of waiters."""
        return len(self.entries)

    @property
    def lock_count(self) -> int:
        """The number of locks that have a queue."""
        return len(self._by_lock)

    def add(self, waiter: QueueEntry) -> None:
        """Add a waiter. `entries` stays ordered only if its index is the highest; `undo` sorts it again."""
        self.entries[waiter.index] = waiter
        for name in waiter.names:
            queue = self._by_lock.get(name)
            if queue is None:
                queue = self._by_lock[name] = WaitQueue()
            queue.add(waiter)
        self.by_owner.add(waiter.owner, waiter.index)
        self.track(waiter)

    def remove(self, waiter: QueueEntry) -> None:
        """Remove a waiter from the queues of its locks."""
        del self.entries[waiter.index]
        for name in waiter.names:
            queue = self._by_lock[name]
            queue.remove(waiter)
            if not queue:
                del self._by_lock[name]
        self.by_owner.remove(waiter.owner, waiter.index)
        self.untrack(waiter)

    def replace(self, old: QueueEntry, new: QueueEntry) -> None:
        """Replace waiter `old` with `new`, which must have the same index, priority, locks and owner."""
        self.entries[new.index] = new
        self.untrack(old)
        self.track(new)

    def undo(self, changes: Sequence[tuple[QueueEntry | None, QueueEntry | None]]) -> None:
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
            self.entries = dict(sorted(self.entries.items()))

    def track(self, waiter: QueueEntry) -> None:
        """Add a waiter to the memory estimate, the timers and the indexes by client and REQUEST ID."""
        index = waiter.index
        self._memory.used_bytes += waiter_bytes(waiter)
        self.timers.add(index, waiter.ends_ms)
        for client in waiter.clients:
            self.by_client.add(client, index)
        if request := waiter.request:
            self._by_request.add(request_key(waiter.owner, request), index)

    def untrack(self, waiter: QueueEntry) -> None:
        index = waiter.index
        self._memory.used_bytes -= waiter_bytes(waiter)
        self.timers.remove(index, waiter.ends_ms)
        for client in waiter.clients:
            self.by_client.remove(client, index)
        if request := waiter.request:
            self._by_request.remove(request_key(waiter.owner, request), index)

    def has_request(self, owner: bytes, request: bytes) -> bool:
        """Return whether one of an owner's waiters has this REQUEST ID."""
        # Most owners have no waiter, which spares building the key.
        if not self.entries or not self.by_owner.count(owner):
            return False
        return self._by_request.count(request_key(owner, request)) > 0

    def front(self, name: LockName) -> QueueEntry | None:
        """Return the waiter at the head of a lock's queue, or None if the queue is empty."""
        queue = self._by_lock.get(name)
        return self.entries[queue.front()] if queue is not None else None

    def find_waiter(self, names: tuple[LockName, ...], owner: bytes) -> QueueEntry | None:
        """Return the owner's waiter from the first of these locks that has one, or None."""
        for name in names:
            queue = self._by_lock.get(name)
            index = queue.by_owner.get(owner) if queue is not None else None
            if index is not None:
                return self.entries[index]
        return None

    def count(self, name: LockName) -> int:
        """Return the length of a lock's queue."""
        queue = self._by_lock.get(name)
        return len(queue) if queue is not None else 0

    def position(self, name: LockName, waiter: QueueEntry) -> int:
        """Return the number of waiters ahead of `waiter` in the lock's queue."""
        return self._by_lock[name].position(waiter)

    def count_ahead(self, name: LockName, priority: int) -> int:
        """Return the number of waiters that would be ahead of a new waiter with this priority."""
        queue = self._by_lock.get(name)
        return queue.count_ahead(priority) if queue is not None else 0

    def waiters(self, name: LockName) -> Iterator[QueueEntry]:
        """Yield the lock's waiters, from head to tail."""
        queue = self._by_lock.get(name)
        if queue is not None:
            for index in queue.indexes():
                yield self.entries[index]

    def waiters_ahead(self, name: LockName, waiter: QueueEntry) -> Iterator[QueueEntry]:
        """Yield the waiters ahead of `waiter` in the lock's queue, nearest first."""
        for index in self._by_lock[name].indexes_ahead(waiter):
            yield self.entries[index]

    def ends_ms(self, index: int) -> int:
        """Return when a wait ends, or 0 if it is gone. `timers` uses it to recognize stale entries."""
        waiter = self.entries.get(index)
        return waiter.ends_ms if waiter is not None else 0

    def check(self) -> None:
        """Assert the invariants by recomputing all derived state. Slow; for tests only."""
        by_lock: dict[LockName, list[tuple[int, int, bytes]]] = {}
        by_owner: dict[bytes, list[int]] = {}
        by_request: dict[bytes, list[int]] = {}
        by_client: dict[ClientId, list[int]] = {}
        for index, waiter in self.entries.items():
            assert index == waiter.index, "queue entry is stored under the wrong index"
            assert waiter.names, "queue entry belongs to no queue"
            assert waiter.deadline_ms > 0, "queue entry has no deadline"
            for name in waiter.names:
                key = (-waiter.options.priority, index, waiter.owner)
                by_lock.setdefault(name, []).append(key)
            by_owner.setdefault(waiter.owner, []).append(index)
            if waiter.request:
                by_request.setdefault(request_key(waiter.owner, waiter.request), []).append(index)
            for client in waiter.clients:
                by_client.setdefault(client, []).append(index)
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
        _check_index(self.by_owner, by_owner)
        _check_index(self._by_request, by_request)
        _check_index(self.by_client, by_client)


def _check_index(
    groups: MultiMap[bytes, int] | MultiMap[ClientId, int], expected: dict[Any, list[int]]
) -> None:
    assert groups.keys == expected.keys(), "waiter index has extra or missing keys"
    for key, indexes in expected.items():
        assert groups.sorted_members(key) == sorted(indexes), "waiter index is incorrect"
