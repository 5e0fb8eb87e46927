"""Limits the replies to the queries that a follower has forwarded, or that the leader has started.

Pure. The leader evaluates all confirmed queries in one turn, which must not stall its event loop. It also
closes a link with more than `limits.PEER_UNSENT_BYTES_MAX` unsent. A fixed number of queries would have to
allow for 1 MiB each, and would throttle small reads over distant links, so a node
estimates each reply from its own state. If a follower's state lags and its estimate is too low, the leader
sends the excess queries back (`Node.link_congested`).
"""

from itertools import islice
from typing import Any, Final, final

from resplock import limits
from resplock import operations as ops
from resplock.node.batches import Client
from resplock.state.store import lock_bytes
from resplock.state.table import LockTable
from resplock.state.views.lock_info import ITEM_BYTES

_QUERY_BYTES: Final = 2048
"""The least that a query counts. It also limits the number of queries in one turn of the leader."""
_NUMERIC_QUERIES: Final = frozenset(
    {
        *(ops.CheckFencingToken, ops.GetBackoff, ops.StrLen, ops.Exists, ops.GetType, ops.GetTtl),
        *(ops.CountElements, ops.HasElements, ops.HStrLen, ops.ZScore, ops.ZRank, ops.ZCount),
    }
)
"""Common queries whose reply is short, however large their keys are."""


@final
class QueryWindow:
    """The estimated sizes of the outstanding replies, by message serial number or read ID."""

    def __init__(self) -> None:
        self._sizes: dict[int, int] = {}
        self._total_bytes = 0

    @property
    def has_room(self) -> bool:
        return self._total_bytes < limits.QUERY_WINDOW_BYTES

    def add(self, serial: int, queries: list[ops.Query], table: LockTable) -> None:
        size = self._sizes[serial] = sum([_estimate_bytes(query, table) for query in queries])
        self._total_bytes += size

    def fill(self, serial: int, pending: list[tuple[Client, ops.Query]], table: LockTable) -> int:
        """Add the first pending queries until the window is full, and return their number."""
        count, before = 0, self._total_bytes
        while count < len(pending) and self.has_room:
            self._total_bytes += _estimate_bytes(pending[count][1], table)
            count += 1
        self._sizes[serial] = self._total_bytes - before
        return count

    def remove(self, serial: int) -> None:
        self._total_bytes -= self._sizes.pop(serial, 0)

    def clear(self) -> None:
        self._sizes.clear()
        self._total_bytes = 0


def _estimate_bytes(query: Any, table: LockTable) -> int:
    """Estimate the size of a query's keys and reply."""
    if type(query) is ops.SortRo and query.get_patterns:
        return limits.VALUES_BYTES_MAX  # the values of any keys
    size = _listed_bytes(query, table) if type(query) is ops.GetLock else 0
    for name in ops.keys_read_by(query):
        if type(query) in _NUMERIC_QUERIES or (lock := table.locks.get(name)) is None:
            size += len(name)
        elif (collection := table.collections.get(name)) is None:
            size += lock_bytes(name, lock)
        elif isinstance(query, ops.HGet):
            # HMGET can repeat a field, so the size of the hash does not bound its reply.
            for field in query.fields:
                element = collection.elements.get(field)
                size += len(field)
                if element is not None and isinstance(element.value, bytes):
                    size += len(element.value)
            return min(max(size, _QUERY_BYTES), limits.HMGET_BYTES_MAX)
        elif isinstance(query, ops.RandomElements) and (count := query.count or 0) < 0:
            size += -count * collection.size_bytes // len(collection)  # elements can repeat
        else:
            size += collection.size_bytes
    return min(max(size, _QUERY_BYTES), limits.VALUES_BYTES_MAX)


def _listed_bytes(query: ops.GetLock, table: LockTable) -> int:
    """Estimate the part of a LOCK.GET reply that its key's size omits: waiters, and elements as holders."""
    collection = table.collections.get(query.name)
    size = 0 if collection is None else ITEM_BYTES * len(collection)
    if query.waiters:
        listed = islice(table.queues.waiters(query.name), limits.WAITERS_LISTED_MAX)
        size += sum([ITEM_BYTES + len(waiter.owner) for waiter in listed])
    return size
