"""The cost of the state machine's caches while they are full and evicting.

The fastest of a few runs would miss a cost that builds up between two resizes, such as skipping the deleted
entries at the start of a dict. These cases therefore average over one replacement of all entries.
"""

import time
from collections.abc import Callable
from typing import NamedTuple
from unittest import mock

from resplock import levels, limits
from resplock.resp.commands import find
from resplock.state.table import LockTable
from resplock.types import Index, TimestampMs, lock_name


class Cache(NamedTuple):
    """A bounded cache. `limit` is the name of its capacity in `resplock.limits`."""

    name: str
    limit: str
    add: Callable[[LockTable, int], None]
    """Adds the nth entry."""
    count: Callable[[LockTable], int]
    degree: int = 0
    """The exponent of the capacity in the documented cost; see spec/resource-rules.md."""


def _commands(*lines: str) -> Callable[[LockTable, int], None]:
    def add(table: LockTable, number: int) -> None:
        commands = [line.format(n=number).encode().split() for line in lines]
        operations = [find(argv).bind(argv, 0) for argv in commands]
        table.apply(Index(1 + number * len(lines)), TimestampMs(1), operations)

    return add


def _add_hold_time(table: LockTable, number: int) -> None:
    table.totals.hold_mean_us = 1_000  # so that every hold is unusual enough to be tracked
    table.hold_times.observe(lock_name(0, b"orders/%d" % number), 100)


HOLD_TIMES = Cache(
    "mean hold times",
    "MEAN_HOLD_TIMES_MAX",
    _add_hold_time,
    lambda table: len(table.hold_times.by_lock),
)
CACHES = (
    HOLD_TIMES,
    Cache("watched keys", "WATCHED_MAX", _commands("WATCH {n}"), lambda table: len(table.watched)),
    *(
        Cache(
            f"replies of {name}",
            "REQUESTS_MAX",
            _commands(f"LOCK.ACQUIRE k {owner} REQUEST {{n}}", f"LOCK.RELEASE k {owner}"),
            lambda table: len(table.reply_cache),
        )
        for name, owner in (("one owner", "me"), ("many owners", "{n}"))
    ),
    Cache(
        "scripts",
        "SCRIPTS_MAX",
        _commands("EVAL return({n}) 0"),
        lambda table: len(table.scripts.sources()),
        degree=1,
    ),
)


def evicting_us(cache: Cache, capacity: int) -> float:
    """Return the mean CPU time of adding an entry to a full cache of this capacity."""
    with mock.patch.object(limits, cache.limit, capacity):
        table = LockTable()
        table.raise_level(levels.NEWEST)
        for number in range(capacity):
            cache.add(table, number)
        assert cache.count(table) == capacity, f"{cache.name}: the cache is not full"
        start_ns = time.process_time_ns()
        for number in range(capacity, 2 * capacity):
            cache.add(table, number)
        taken_ns = time.process_time_ns() - start_ns
        assert cache.count(table) <= capacity, f"{cache.name}: the cache does not evict"
    return taken_ns / capacity / 1000
