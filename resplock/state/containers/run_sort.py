"""A merge sort in short steps, because sorting a million names at once blocks for a second. Pure."""

from collections.abc import Iterator
from heapq import merge

from resplock.types import LockName

RUN_LENGTH = 8192
"""The number of names per sorted run, about 2 ms of work."""


class IncrementalSort:
    """An incremental merge sort of lock names."""

    __slots__ = ("_names", "_runs")

    def __init__(self, names: list[LockName]) -> None:
        self._names = names
        self._runs: list[list[LockName]] = []

    def sort_next_run(self) -> bool:
        """Sort the next run of names. Return whether all runs are sorted."""
        if self._names:
            self._runs.append(sorted(self._names[-RUN_LENGTH:]))
            del self._names[-RUN_LENGTH:]
        return not self._names

    def all(self) -> Iterator[LockName]:
        """Iterate over all names in order. Sorting must be complete."""
        assert not self._names, "not sorted yet"
        return merge(*self._runs)
