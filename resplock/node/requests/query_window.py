"""Limits the replies that a follower awaits for its forwarded queries.

Pure. The leader replies to all queries of a turn together, and closes a link with more than
`limits.PEER_UNSENT_BYTES_MAX` unsent. The follower would then repeat the same queries. A fixed number of
queries would have to allow for 1 MiB each, and would throttle small reads over distant links, so the follower
estimates each reply from its own state. A wrong estimate affects only flow control.
"""

from __future__ import annotations

from typing import Final, final

from resplock import limits
from resplock import operations as ops
from resplock.state.store import lock_bytes
from resplock.state.table import LockTable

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
    """The estimated sizes of the outstanding replies, by message serial number."""

    def __init__(self) -> None:
        self._sizes: dict[int, int] = {}
        self._total_bytes = 0

    @property
    def has_room(self) -> bool:
        return self._total_bytes < limits.QUERY_WINDOW_BYTES

    def add(self, serial: int, queries: list[ops.Query], table: LockTable) -> None:
        size = self._sizes[serial] = sum([_estimate_bytes(query, table) for query in queries])
        self._total_bytes += size

    def remove(self, serial: int) -> None:
        self._total_bytes -= self._sizes.pop(serial)

    def clear(self) -> None:
        self._sizes.clear()
        self._total_bytes = 0


def _estimate_bytes(query: ops.Query, table: LockTable) -> int:
    """Estimate the size of a query's keys and reply."""
    size = 0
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
        else:
            size += collection.size_bytes
    return min(max(size, _QUERY_BYTES), limits.VALUES_BYTES_MAX)
