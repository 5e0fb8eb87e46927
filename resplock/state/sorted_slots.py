"""Incremental sorting of very large hash slots, for LOCK.LIST and SCAN.

Pure, and local to a node: none of this state is replicated. A hash tag can put any number of locks into one
slot, and sorting a million names blocks for a second. When a listing reaches such a slot, it therefore gets a
`Sorting` of the slot's current names, and each page sorts one run of them. Locks that are added later need
not be listed, and deleted locks are skipped on lookup.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Callable, Iterator
from heapq import merge
from typing import Any, TypeAlias

from resplock.types import LockName

Key: TypeAlias = Callable[[LockName], int]

CROWDED = 4096
"""Slots with more locks than this are sorted incrementally."""
SORTED_AT_ONCE = 8192
"""The number of names per sorted run, about 2 ms of work."""
SCAN_NUMBER_MAX = 15
"""The highest ID of a sorting in `Scans`. It must exceed _SORTINGS_MAX."""
_SORTINGS_MAX = 4
"""The maximum number of concurrent sortings. The oldest is evicted, and its listing must sort again."""


class Sorting:
    """An incremental merge sort of lock names, by name or by `key`."""

    __slots__ = ("_key", "_names", "_runs")

    def __init__(self, names: list[LockName], key: Key | None = None) -> None:
        self._names = names
        self._key = key
        self._runs: list[list[LockName]] = []

    def sort_more(self) -> bool:
        """Sort the next run of names. Return whether all runs are sorted."""
        if self._names:
            self._runs.append(sorted(self._names[-SORTED_AT_ONCE:], key=self._key))
            del self._names[-SORTED_AT_ONCE:]
        return not self._names

    def all(self) -> Iterator[LockName]:
        """Iterate over all names in order. Sorting must be complete."""
        assert not self._names, "not sorted yet"
        return merge(*self._runs, key=self._key)

    def after(self, last: Any) -> Iterator[LockName]:
        """Iterate in order over the names after `last`, a name or key. Sorting must be complete."""
        assert not self._names, "not sorted yet"
        key = self._key
        runs = [_from(run, bisect_right(run, last, key=key)) for run in self._runs]
        return merge(*runs, key=key)


def _from(run: list[LockName], begin: int) -> Iterator[LockName]:
    for position in range(begin, len(run)):
        yield run[position]


class Sortings:
    """The sortings that LOCK.LIST uses, by the ID that is embedded in its cursors."""

    __slots__ = ("_last", "_sortings")

    def __init__(self) -> None:
        self._sortings: OrderedDict[int, Sorting] = OrderedDict()
        self._last = 0

    def get(self, number: int) -> Sorting | None:
        """Return a sorting, or None if the ID is unknown because it is stale or came from another node."""
        return self._sortings.get(number)

    def add(self, names: list[LockName]) -> tuple[int, Sorting]:
        """Start a sorting, and return (ID, sorting)."""
        if len(self._sortings) >= _SORTINGS_MAX:
            self._sortings.popitem(last=False)
        self._last += 1
        sorting = self._sortings[self._last] = Sorting(names)
        return self._last, sorting

    def drop(self, number: int) -> None:
        """Drop a sorting, because its listing has reached the end of the slot."""
        self._sortings.pop(number, None)


class Scans:
    """The sortings that SCAN uses, by an ID that is small enough to fit in its cursors.

    IDs are reused. If a scan finds a newer sorting of the same slot under its ID, it can safely use that one.
    """

    __slots__ = ("_last", "_sortings")

    def __init__(self) -> None:
        self._sortings: OrderedDict[int, tuple[int, Sorting]] = OrderedDict()
        self._last = 0

    def get(self, number: int, slot: int) -> Sorting | None:
        """Return the sorting with this ID, or None if it was dropped or belongs to another slot."""
        of_slot, sorting = self._sortings.get(number, (-1, None))
        return sorting if of_slot == slot else None

    def begin(self, slot: int, names: list[LockName], key: Key) -> tuple[int, Sorting]:
        """Start a sorting for this slot, and return (ID, sorting). The ID is never 0."""
        if len(self._sortings) >= _SORTINGS_MAX:
            self._sortings.popitem(last=False)
        self._last = self._last % SCAN_NUMBER_MAX + 1
        sorting = Sorting(names, key)
        self._sortings[self._last] = slot, sorting
        return self._last, sorting

    def end(self, number: int) -> None:
        """Drop a sorting, because its scan has reached the end of the slot."""
        self._sortings.pop(number, None)
