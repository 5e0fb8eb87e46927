"""Rank locks by the time that clients waited for them.

I/O layer, for the worker thread only. Waiting is recorded per minute, and rolled up into hours and days once
they are over, so that a ranking adds up about 200 periods at most. `stale_rollups` lists the hours and days
that have changed since their rollup; a ranking reads their parts instead.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

import msgspec

from resplock.server.history.filters import Filter
from resplock.server.history.rows import ContentionRow, Query
from resplock.server.history.store import DAY_MS, DAYS, HOUR_MS, HOURS, MINUTES, Store
from resplock.state.journal.records import EVERYTHING, MINUTE_MS, RANKING, Gap

_TABLES: Final = {DAY_MS: DAYS, HOUR_MS: HOURS, MINUTE_MS: MINUTES}
_PART_MS: Final = {DAY_MS: HOUR_MS, HOUR_MS: MINUTE_MS}
_TRIMMED: Final = {HOUR_MS: EVERYTHING + 1, DAY_MS: 2 * (EVERYTHING + 1)}
"""Two more bits for `Gap.kinds`, for rollups that left out locks. Such a gap affects a ranking only if it
reads hours, or days: the minutes still have those locks."""
_LOCKS_MAX: Final = 2_000
"""The number of locks in a rollup or an answer. An answer has more than were asked for, because the shares of
several nodes add up."""
_HOLDERS_MAX: Final = 16
_ROLLUP_DELAY_MS: Final = 3 * MINUTE_MS
"""A poller's waiting is charged afterward, so a period keeps changing for a while."""


class _Stale(msgspec.Struct, frozen=True, array_like=True):
    length_ms: int
    started_at: int


class _Range(NamedTuple):
    """The periods of one length from `start` up to, but not including, `end`."""

    length_ms: int
    start: int
    end: int


def rank(store: Store, query: Query) -> tuple[list[ContentionRow], int]:
    """Return the totals of the most contended locks, and the kinds of gap that affect them.

    The query's range must consist of whole minutes. Only the first locks come with their holders.
    """
    stale = store.select(_Stale, "SELECT * FROM stale_rollups")
    ranges = list(_cover(DAY_MS, query.from_ms, query.to_ms + 1, stale))
    kinds = RANKING
    for each in ranges:
        # A day is rolled up from hours, so it also lacks what they left out.
        if each.length_ms >= HOUR_MS:
            kinds |= _TRIMMED[HOUR_MS] | _TRIMMED[each.length_ms]
    return _add_up(store, ranges, Filter(query), query.locks_with_holders), kinds


def _cover(length_ms: int, start: int, end: int, stale: list[_Stale]) -> Iterator[_Range]:
    """Cover a time range with the longest periods that are up to date.

    The partial periods at both ends, and the periods with a stale rollup, are covered by shorter ones.
    """
    # The range of the whole periods: `start` rounded up, and `end` rounded down.
    first, last = -(-start // length_ms) * length_ms, end // length_ms * length_ms
    if start >= end:
        return
    if length_ms == MINUTE_MS:
        yield _Range(length_ms, start, end)
        return
    part_ms = _PART_MS[length_ms]
    if first >= last:
        yield from _cover(part_ms, start, end, stale)
        return
    yield from _cover(part_ms, start, first, stale)
    for at in sorted(each.started_at for each in stale if each.length_ms == length_ms):
        if first <= at < last:
            if first < at:
                yield _Range(length_ms, first, at)
            first = at + length_ms
            yield from _cover(part_ms, at, first, stale)
    if first < last:
        yield _Range(length_ms, first, last)
    yield from _cover(part_ms, last, end, stale)


def _add_up(
    store: Store, ranges: list[_Range], conditions: Filter, with_holders: int
) -> list[ContentionRow]:
    """Return the largest totals by lock. with_holders: the number of them that list their holders."""
    source = " UNION ALL ".join(
        f"""SELECT db, part."key" AS name, is_polling, waited_ms, waits, longest_ms, holders
        FROM json_each({conditions.bind(_bounds(ranges, length_ms))}) AS bounds
        CROSS JOIN (SELECT * FROM {table.name} WHERE {conditions.sql}) AS part
        ON started_at BETWEEN json_extract(bounds.value, '$[0]') AND json_extract(bounds.value, '$[1]')"""
        for length_ms, table in _TABLES.items()
    )
    # `totals` has each lock's sums, and `shares` each holder's part of them. The unary plus and `LIMIT -1`
    # keep SQLite from expanding the holders of every row before it has selected the locks.
    lock = "db, name, is_polling"
    return store.select(
        ContentionRow,
        f"""WITH totals AS (
            SELECT {lock}, sum(waited_ms) AS waited_ms, sum(waits) AS waits, max(longest_ms) AS longest_ms
            FROM ({source}) GROUP BY {lock} ORDER BY waited_ms DESC, name LIMIT {_LOCKS_MAX}
        ), shares AS (
            SELECT {lock}, share."key" AS holder, sum(share.value) AS caused_ms,
                row_number() OVER (PARTITION BY {lock} ORDER BY sum(share.value) DESC) AS place
            FROM (SELECT * FROM ({source}) WHERE (+db, +name, +is_polling) IN (
                SELECT {lock} FROM totals ORDER BY waited_ms DESC, name LIMIT {with_holders}) LIMIT -1)
            CROSS JOIN json_each(holders) AS share GROUP BY {lock}, holder
        )
        SELECT 0 AS started_at, db, name AS "key", is_polling, 0 AS part, 0 AS ended_at,
            waited_ms, waits, longest_ms, coalesce(holders, '{{}}') AS holders
        FROM totals LEFT JOIN (
            SELECT {lock}, json_group_object(holder, caused_ms) AS holders
            FROM shares WHERE place <= {_HOLDERS_MAX} GROUP BY {lock}
        ) USING ({lock})""",
        conditions.parameters,
    )


def _bounds(ranges: list[_Range], length_ms: int) -> str:
    """Return the inclusive bounds of the ranges of one period length, as JSON."""
    return str([[each.start, each.end - 1] for each in ranges if each.length_ms == length_ms])


def roll_up(store: Store, now_ms: int) -> bool:
    """Roll up one hour or day that is over, and return whether there was one."""
    due = store.select(
        _Stale,
        f"""SELECT * FROM stale_rollups WHERE started_at + length_ms <= {now_ms - _ROLLUP_DELAY_MS}
        ORDER BY length_ms LIMIT 1""",
    )
    if not due:
        return False
    length_ms, start = due[0].length_ms, due[0].started_at
    table, last = _TABLES[length_ms], start + length_ms - 1
    everything = Filter(Query("ranking"))
    everything.sql = "true"
    rows = _add_up(store, [_Range(_PART_MS[length_ms], start, last + 1)], everything, _LOCKS_MAX)
    rows.sort(key=lambda row: (row.db, row.key))  # Inserting in order fills the pages.
    for row in rows:
        row.started_at, row.ended_at = start, last
    with store.transaction():
        store.connection.execute(f"DELETE FROM {table.name} WHERE started_at = {start}")
        store.insert(table, rows)
        if len(rows) == _LOCKS_MAX:
            store.declare(Gap("contention", _TRIMMED[length_ms], start, last, start))
        store.connection.execute(
            f"DELETE FROM stale_rollups WHERE length_ms = {length_ms} AND started_at = {start}"
        )
    return True
