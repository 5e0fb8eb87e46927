"""Probes of the limits on storing and searching the lock history."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import click

from resplock import limits
from resplock.cli import options
from resplock.server.history import merge, ranking, search, worker
from resplock.server.history.filters import Filter
from resplock.server.history.rows import Answer, ContentionRow, GapRow, Progress, Query
from resplock.server.history.store import MINUTES, RELEASED_HOLDS, Store
from resplock.state.journal.records import RELEASED, Gap
from tests.unit.limits.probes.harness import (
    Session,
    each,
    new_directory,
    probe,
    succeeds,
)
from tests.unit.server.history.replica import Replica, cycles


@contextmanager
def running() -> Iterator[Replica]:
    with patch.object(limits, "HISTORY_OPEN_CLOSE_MS", 50_000):
        replica = Replica(new_directory())
        try:
            yield replica
        finally:
            replica.recorder.stop()


def store_after(*lines: str) -> closing[Store]:
    """Return the history file of a node that has applied these commands, and has run for another second."""
    with running() as replica:
        replica.run(*lines)
        replica.run(after_ms=1_000)
    return closing(Store(replica.file.parent, replica.origin, replica.max_bytes))


def found(store: Store, deadline: float = float("inf"), **filters: Any) -> list[Any]:
    return search.find_page(store, RELEASED_HOLDS, Query("holds", **filters), deadline)[0]


# --- writing -------------------------------------------------------------------------------------


@probe("HISTORY_SAMPLE_RATE_MAX")
def sample_rate(n: int) -> bool:
    parameters = [click.command()(option(lambda: None)).params[0] for option in options.SHARED]
    [rate] = [parameter for parameter in parameters if parameter.name == "history_sample_rate"]
    return succeeds(click.BadParameter, rate.type, str(n))


@probe("HISTORY_QUEUED_BYTES_MAX", is_threshold=True)
def queued_bytes(n: int) -> bool:
    stalled = worker.Worker(new_directory(), "uuid", 1, 1 << 20)
    with patch.object(worker, "_OTHER_RECORD_BYTES", n):  # the cost of an empty batch
        for _ in range(2):
            stalled.write(worker.Batch(Progress(), Progress()))
    return not stalled.problems


@probe("server.history.worker._ROWS_PER_STATEMENT", 5)
def inserts_in_one_statement(n: int) -> bool:
    with (
        patch.object(worker, "_insert_holds", wraps=worker._insert_holds) as insert,
        store_after(*cycles(n)) as store,
    ):
        assert len(found(store)) == n
    return insert.call_count == 1


@probe("server.history.store._PRUNE_ROWS", 5, is_threshold=True)
def prunes_in_one_step(n: int) -> bool:
    with store_after(*cycles(n)) as store:
        has_more = store.expire(1 << 60)
        assert not (has_more and store.expire(1 << 60))
        assert not found(store)
    return not has_more


@probe("server.history.recorder._CLOSED_MAX", 20)
def closed_connections(n: int) -> bool:
    with running() as replica:
        for address in each("host:@", n):
            replica.recorder.on_connection_closed(SimpleNamespace(address=address, created_ms=0))
        assert address in replica.recorder._closed
        return "host:0" in replica.recorder._closed


@probe("server.history.recorder._LONG_WAITS_LOGGED_MAX")
def logs_long_waits_separately(n: int) -> bool:
    with running() as replica, patch.object(replica.recorder, "_warnings") as warnings:
        replica.recorder.journal.waits.long_waits += [
            (key.encode(), 1, None) for key in each("\0k@", n)
        ]
        replica.recorder._log_long_waits()
    return sum(bool(call.args[1]) for call in warnings.warn.call_args_list) == n


# --- searching -----------------------------------------------------------------------------------


@probe("HISTORY_QUERIES_MAX")
def concurrent_queries(n: int) -> bool:
    server = Session().server
    server.context.run_in_background = lambda query: query.close()
    for _ in range(n):
        client = server.connect()
        client.call(b"LOCK.WAITS")
    return not client.received.startswith(b"-BUSY")


def filter_of_patterns(n: int) -> Filter:
    """Return the filter for a user with `n` key patterns, after checking what it finds."""
    readable = tuple(pattern.encode() for pattern in each("k@'*", n))
    with store_after(*cycles(1, f"k{n - 1}'s"), *cycles(1, "secret")) as store:
        assert [row.key for row in found(store, readable=readable)] == [f"k{n - 1}'s"]
    return Filter(Query("holds", readable=readable))


probe("server.history.filters._RANGES_MAX")(lambda n: bool(filter_of_patterns(n).index_ranges))
probe("server.history.filters._BOUND_PATTERNS_MAX")(
    lambda n: len(filter_of_patterns(n).parameters) > n
)


@probe("server.history.search._INDEX_ROWS_MAX", 5)
def uses_index(n: int) -> bool:
    statements: list[str] = []
    with store_after(*cycles(n)) as store:
        store.connection.set_trace_callback(statements.append)
        assert len(found(store, match=b"k*")) == n
    return sum("INDEXED BY released_by_key" in sql for sql in statements) > 1


@probe("server.history.search._CHUNK_ROWS_MIN", 5)
def reads_first_chunk_despite_deadline(n: int) -> bool:
    with store_after(*cycles(n)) as store:
        return len(found(store, deadline=0)) == n


@probe("server.history.search._CHUNK_ROWS_MAX", 5)
def reads_rest_in_second_chunk(n: int) -> bool:
    with (
        store_after(*cycles(2 + n)) as store,
        patch.object(search, "_CHUNK_ROWS_MIN", 2),
        patch.object(search._Scan, "read", autospec=True, side_effect=search._Scan.read) as read,
    ):
        assert len(found(store)) == 2 + n
    return read.call_count == 2


@probe("server.history.search.RESTORED_MAX", 5)
def restored_losses(n: int) -> bool:
    with store_after(*each("LOCK.ACQUIRE k@ o TTL 10", n)) as store:
        return len(search.find_recent_losses(store, 1_000)) == n


def covers(gaps: list[GapRow], times: range) -> bool:
    return all(any(gap.from_ms <= at <= gap.ended_at for gap in gaps) for at in times)


@probe("server.history.search._GAPS_MAX")
def reports_gaps_separately(n: int) -> bool:
    times = range(60_000, 60_000 * (n + 1), 60_000)
    with closing(Store(new_directory(), "uuid", 1 << 20)) as store:
        store.declare(*[Gap("dropped", RELEASED, at, at) for at in times])
        gaps = search.find_gaps(store, Query("holds"), RELEASED)
    assert covers(gaps, times)
    return len(gaps) == n


@probe("server.history.merge._GAPS_MAX")
def intersects_gaps(n: int) -> bool:
    times = range(0, 2 * n, 2)
    wide = Answer(gaps=[GapRow(0, "dropped", RELEASED, "", 0, 2 * n)])
    narrow = Answer(gaps=[GapRow(0, "dropped", RELEASED, "", at, at) for at in times])
    gaps = merge._gaps(Query("holds"), [wide, narrow])
    assert covers(gaps, times)
    return len(gaps) == n


def contention(key: str, holders: int) -> ContentionRow:
    return ContentionRow(0, 0, key, 0, 0, 1, 1, 1, 1, dict.fromkeys(each("h@", holders), 1))


def ranked(rows: list[ContentionRow]) -> list[ContentionRow]:
    with closing(Store(new_directory(), "uuid", 1 << 20)) as store:
        store.insert(MINUTES, rows)
        return ranking._add_up(
            store, [ranking._Range(60_000, 0, 60_000)], Filter(Query("ranking")), 1
        )


@probe("server.history.ranking._LOCKS_MAX", 5)
def ranked_locks(n: int) -> bool:
    return len(ranked([contention(key, 1) for key in each("k@", n)])) == n


@probe("server.history.ranking._HOLDERS_MAX")
def ranked_holders(n: int) -> bool:
    return len(ranked([contention("k", n)])[0].holders) == n


@probe("server.history.merge._HOLDERS_MAX")
def reported_holders(n: int) -> bool:
    return len(merge._describe_lock("k", [contention("k", n)])["holders"]) == n
