"""Incremental sorting of very large hash slots, for LOCK.LIST and SCAN.

Pure, and local to a node: none of this state is replicated. A hash tag can put any number of locks into one
slot, and sorting a million names blocks for a second. When a listing reaches such a slot, it therefore gets a
`IncrementalSort` of the slot's current names, and each page sorts one run of them. Locks that are added later
need not be listed, and deleted locks are skipped on lookup.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Callable, Iterator
from heapq import merge
from typing import Any, TypeAlias

from resplock.types import LockName

Key: TypeAlias = Callable[[LockName], int]

LARGE_SLOT_THRESHOLD = 4096
"""Slots with more locks than this are sorted incrementally."""
RUN_LENGTH = 8192
"""The number of names per sorted run, about 2 ms of work."""
SCAN_SORT_ID_MAX = 15
"""The highest ID of a sorting in `ScanSorts`. It must exceed _SORTINGS_MAX."""
_SORTS_MAX = 4
"""The maximum number of concurrent sortings. The oldest is evicted, and its listing must sort again."""


class IncrementalSort:
    """An incremental merge sort of lock names, by name or by `key`."""

    __slots__ = ("_key", "_names", "_runs")

    def __init__(self, names: list[LockName], key: Key | None = None) -> None:
        self._names = names
        self._key = key
        self._runs: list[list[LockName]] = []

    def sort_next_run(self) -> bool:
        """Sort the next run of names. Return whether all runs are sorted."""
        if self._names:
            self._runs.append(sorted(self._names[-RUN_LENGTH:], key=self._key))
            del self._names[-RUN_LENGTH:]
        return not self._names

    def all(self) -> Iterator[LockName]:
        """Iterate over all names in order. Sorting must be complete."""
        assert not self._names, "not sorted yet"
        return merge(*self._runs, key=self._key)

    def after(self, last: Any) -> Iterator[LockName]:
        """Iterate in order over the names after `last`, a name or key. Sorting must be complete."""
        assert not self._names, "not sorted yet"
        key = self._key
        runs = [_iterate_from(run, bisect_right(run, last, key=key)) for run in self._runs]
        return merge(*runs, key=key)


def _iterate_from(run: list[LockName], start: int) -> Iterator[LockName]:
    for position in range(start, len(run)):
        yield run[position]


class ListSorts:
    """The sortings that LOCK.LIST uses, by the ID that is embedded in its cursors.

    IDs restart after an election or a snapshot install, so an old cursor can name another listing's sorting.
    That sorting is newer, and therefore safe to use if it is of the same slot.
    """

    __slots__ = ("_last_id", "_sorts")

    def __init__(self) -> None:
        self._sorts: OrderedDict[int, tuple[int, IncrementalSort]] = OrderedDict()
        self._last_id = 0

    def get(self, sort_id: int, slot: int) -> IncrementalSort | None:
        """Return the sorting with this ID, or None if the ID is unknown or belongs to another slot."""
        sorted_slot, sort = self._sorts.get(sort_id, (-1, None))
        return sort if sorted_slot == slot else None

    def add(self, slot: int, names: list[LockName]) -> tuple[int, IncrementalSort]:
        """Start a sorting for this slot, and return (ID, sorting)."""
        if len(self._sorts) >= _SORTS_MAX:
            self._sorts.popitem(last=False)
        self._last_id += 1
        sort = IncrementalSort(names)
        self._sorts[self._last_id] = slot, sort
        return self._last_id, sort

    def drop(self, sort_id: int) -> None:
        """Drop a sorting, because its listing has reached the end of the slot."""
        self._sorts.pop(sort_id, None)


class ScanSorts:
    """The sortings that SCAN uses, by an ID that is small enough to fit in its cursors.

    IDs are reused. If a scan finds a newer sorting of the same slot under its ID, it can safely use that one.
    """

    __slots__ = ("_last_id", "_sorts")

    def __init__(self) -> None:
        self._sorts: OrderedDict[int, tuple[int, IncrementalSort]] = OrderedDict()
        self._last_id = 0

    def get(self, sort_id: int, slot: int) -> IncrementalSort | None:
        """Return the sorting with this ID, or None if it was dropped or belongs to another slot."""
        sorted_slot, sort = self._sorts.get(sort_id, (-1, None))
        return sort if sorted_slot == slot else None

    def add(self, slot: int, names: list[LockName], key: Key) -> tuple[int, IncrementalSort]:
        """Start a sorting for this slot, and return (ID, sorting). The ID is never 0."""
        if len(self._sorts) >= _SORTS_MAX:
            self._sorts.popitem(last=False)
        self._last_id = self._last_id % SCAN_SORT_ID_MAX + 1
        sort = IncrementalSort(names, key)
        self._sorts[self._last_id] = slot, sort
        return self._last_id, sort

    def drop(self, sort_id: int) -> None:
        """Drop a sorting, because its scan has reached the end of the slot."""
        self._sorts.pop(sort_id, None)
