"""LOCK.GET, LIST, CHECK, BACKOFF and STATS on the lock table."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from resplock import limits
from resplock.errors import CommandError
from resplock.operations import (
    Acquire,
    BackoffAdvice,
    BackoffResult,
    Break,
    CheckFencingToken,
    DbSize,
    GetBackoff,
    GetLock,
    GetStats,
    Held,
    ListLocks,
    LockInfo,
    LockPage,
    Release,
    SetUnixOffset,
    Stats,
)
from resplock.state import queries
from resplock.state.table import LockTable
from resplock.types import LockName, key_of, lock_name
from tests.unit.state.harness import new_table

A = lock_name(0, b"a")


def table_with(*names: LockName, ttl_ms: int = 30_000) -> LockTable:
    table = new_table()
    table.apply(1, 1, [Acquire(name, b"me", ttl_ms) for name in names])
    return table


def pages(table: LockTable, **query: object) -> list[LockPage]:
    found: list[LockPage] = []
    cursor = b"0"
    while True:
        page = queries.evaluate(table, ListLocks(0, cursor, **query), table.clock_ms)  # type: ignore[arg-type]
        assert isinstance(page, LockPage)
        found.append(page)
        cursor = page.cursor
        if cursor == b"0":
            return found


def listed(table: LockTable, **query: object) -> list[bytes]:
    return [key_of(lock.name) for page in pages(table, **query) for lock in page.locks]


def test_get_shows_unix_times_and_remaining_ttl() -> None:
    table = new_table()
    table.apply(1, 100, [SetUnixOffset(1_700_000_000_000)])
    table.apply(2, 200, [Acquire(A, b"me", 5000, metadata=((b"host", b"x"),))])
    assert queries.evaluate(table, GetLock(A), 1200) == LockInfo(
        name=A,
        owner=b"me",
        mode="exclusive",
        version=2,
        acquired_at=1_700_000_000_200,
        expires_at=1_700_000_005_200,
        last_modified=1_700_000_000_200,
        ttl_ms=4000,
        limit=1,
        waiter_count=0,
        metadata=((b"host", b"x"),),
        holds=1,
    )


def test_get_of_a_free_lock_is_none() -> None:
    assert queries.evaluate(new_table(), GetLock(A), 1) is None


def test_get_without_expiry_shows_zero_ttl() -> None:
    info = queries.evaluate(table_with(A, ttl_ms=0), GetLock(A), 10**9)
    assert isinstance(info, LockInfo)
    assert (info.ttl_ms, info.expires_at) == (0, 0)


def test_check_accepts_only_current_fencing_token() -> None:
    table = table_with(A)
    assert queries.evaluate(table, CheckFencingToken(A, 1), 1) == 1
    assert queries.evaluate(table, CheckFencingToken(A, 2), 1) == 0
    table.apply(2, 2, [Break(A)])
    assert queries.evaluate(table, CheckFencingToken(A, 1), 1) == 0


def test_backoff_of_free_lock_advises_immediate_retry() -> None:
    assert queries.evaluate(new_table(), GetBackoff(A), 1) == BackoffResult(
        BackoffAdvice(0, 50, 1000, 150, 20)
    )


def test_backoff_matches_advice_in_rejection() -> None:
    table = table_with(A)
    (outcome,) = table.apply(2, 1, [Acquire(A, b"you")])
    assert isinstance(outcome, Held)
    assert queries.evaluate(table, GetBackoff(A), 1) == BackoffResult(outcome.advice)


def test_retry_advice_follows_observed_hold_times() -> None:
    """Advice for a lock that is held for 5 ms is milliseconds, whatever its TTL."""
    table = new_table()
    index, stamp = 1, 1
    for _ in range(50):
        table.apply(index, stamp, [Acquire(A, b"me", 30_000)])
        table.apply(index + 1, stamp + 5, [Release(A, b"me")])
        index, stamp = index + 2, stamp + 6
    table.apply(index, stamp, [Acquire(A, b"me", 30_000)])
    (outcome,) = table.apply(index + 1, stamp, [Acquire(A, b"you", 30_000)])
    assert isinstance(outcome, Held)
    assert outcome.advice == BackoffAdvice(retry_after_ms=6, initial_ms=6, max_ms=1000)


def test_retry_advice_is_capped_by_remaining_ttl() -> None:
    table = table_with(A, ttl_ms=20)
    (outcome,) = table.apply(2, 11, [Acquire(A, b"you", 20)])
    assert isinstance(outcome, Held)
    assert outcome.ttl_ms == 10
    assert outcome.advice.retry_after_ms == 10


def test_outlier_lock_gets_own_mean_hold_time() -> None:
    table = new_table()
    slow = lock_name(0, b"slow")
    index, stamp = 1, 1
    for turn in range(40):
        name = lock_name(0, b"quick-%d" % turn)
        table.apply(index, stamp, [Acquire(name, b"me"), Acquire(slow, b"me", 0)])
        table.apply(index + 2, stamp + 2, [Release(name, b"me")])
        table.apply(index + 3, stamp + 500, [Release(slow, b"me")])
        index, stamp = index + 4, stamp + 500
    assert 400 <= table.hold_times.mean_ms(slow) <= 501
    assert table.hold_times.mean_ms(lock_name(0, b"quick-0")) < 400


def test_per_lock_mean_hold_times_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MEAN_HOLD_TIMES_MAX", 3)
    table = new_table()
    for turn in range(20):
        name = lock_name(0, b"%d" % turn)
        held_ms = 10 ** (turn % 6)
        table.apply(2 * turn + 1, table.clock_ms, [Acquire(name, b"me", 0)])
        table.apply(2 * turn + 2, table.clock_ms + held_ms, [Release(name, b"me")])
    assert len(table.hold_times.by_lock) <= 3


def test_stats_report_counters_and_average_hold_time() -> None:
    table = table_with(A, lock_name(0, b"b"))
    table.apply(3, 11, [Acquire(A, b"you"), Release(A, b"me"), Break(lock_name(0, b"b"))])
    stats = queries.evaluate(table, GetStats(), 11)
    assert isinstance(stats, Stats)
    assert stats.active_locks == 0
    assert (stats.acquisitions, stats.refusals, stats.releases, stats.broken) == (2, 1, 1, 1)
    assert stats.average_hold_ms == 11
    assert stats.last_version == 2


def test_dbsize_counts_each_database_separately() -> None:
    table = table_with(A, lock_name(0, b"b"), lock_name(9, b"a"))
    assert queries.evaluate(table, DbSize(0), 1) == 2
    assert queries.evaluate(table, DbSize(9), 1) == 1
    assert queries.evaluate(table, DbSize(1), 1) == 0


# --- LOCK.LIST -----------------------------------------------------------------------------------

MANY = [lock_name(0, b"k%d" % i) for i in range(500)]


def test_list_returns_every_lock_once() -> None:
    table = table_with(*MANY, lock_name(1, b"elsewhere"))
    assert sorted(listed(table, count=7)) == sorted(map(key_of, MANY))


def test_list_paginates_within_hash_slot() -> None:
    names = [lock_name(0, b"{tag}%d" % i) for i in range(50)]
    table = table_with(*names)
    found = pages(table, count=7)
    assert sorted(lock.name for page in found for lock in page.locks) == sorted(names)
    assert max(len(page.locks) for page in found) == 7


@settings(max_examples=25)
@given(st.integers(1, 50), st.randoms(use_true_random=False))
def test_list_returns_stable_locks_once_during_writes(count: int, rng: object) -> None:
    table = table_with(*MANY[:100])
    index, cursor, found = 1000, b"0", []
    for turn in range(10_000):
        page = queries.evaluate(table, ListLocks(0, cursor, count=count), table.clock_ms)
        assert isinstance(page, LockPage)
        found.extend(key_of(lock.name) for lock in page.locks)
        cursor = page.cursor
        if cursor == b"0":
            break
        newcomer = lock_name(0, b"new%d" % turn)
        leaver = MANY[50 + turn % 50]
        table.apply(index, table.clock_ms, [Acquire(newcomer, b"me"), Release(leaver, b"me")])
        index += 2
    stayed = [key_of(name) for name in MANY[:50]]
    assert [found.count(key) for key in stayed] == [1] * len(stayed)


def test_list_filters_by_name_owner_metadata_and_expiry() -> None:
    table = new_table()
    table.apply(1, 1, [SetUnixOffset(1000)])
    a, b, c = (lock_name(0, key) for key in (b"job/1", b"job/2", b"other"))
    table.apply(
        2,
        1,
        [
            Acquire(a, b"alice", 100, metadata=((b"env", b"prod"), (b"n", b"1"))),
            Acquire(b, b"bob", 5000, metadata=((b"env", b"dev"),)),
            Acquire(c, b"alice", 0),
        ],
    )
    assert sorted(listed(table, match=b"job/*")) == [b"job/1", b"job/2"]
    assert sorted(listed(table, owner=b"al*")) == [b"job/1", b"other"]
    assert listed(table, metadata=((b"env", b"prod"),)) == [b"job/1"]
    assert listed(table, metadata=((b"env", b"prod"), (b"n", b"2"))) == []
    assert listed(table, expires_before=2000) == [b"job/1"]
    assert listed(table, expires_after=2000) == [b"job/2"]
    assert sorted(listed(table, held=True)) == [b"job/1", b"job/2", b"other"]
    assert listed(table, contested=True) == []


def test_list_page_ends_at_byte_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LIST_BYTES_MAX", 2000)
    table = table_with(*(lock_name(0, b"{t}%d" % i) for i in range(100)))
    assert all(len(page.locks) <= 7 for page in pages(table, count=1000))


def test_list_page_ends_at_examined_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LIST_EXAMINED_MAX", 50)
    table = table_with(*MANY)
    assert len(pages(table, match=b"nothing")) == len(MANY) // 50
    assert sorted(listed(table, count=1000)) == sorted(map(key_of, MANY))


def test_examined_limit_applies_within_hash_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LIST_EXAMINED_MAX", 7)
    names = [lock_name(0, b"{tag}%d" % i) for i in range(50)]
    table = table_with(*names)
    assert len(pages(table, match=b"nothing")) == -(-50 // 7)
    assert sorted(listed(table, count=1000)) == sorted(map(key_of, names))


@pytest.mark.parametrize(
    ("query", "locks_per_page"),
    [
        ({"match": b"k*"}, 50),  # one comparison each
        ({"match": b"k?*"}, 10),
        ({"match": b"k" + b"*" * 126}, 10),
        ({"match": b"k" + b"*" * 127}, 5),
        (
            {"match": b"k?*", "owner": b"me*?"},
            3,
        ),  # the page ends after the lock that exceeds the limit
        ({"owner": b"*" * 1000 + b"?"}, 1),
        ({"metadata": ((b"a", b"b"), (b"c", b"d"))}, 10),
    ],
)
def test_list_page_ends_at_step_limit(
    monkeypatch: pytest.MonkeyPatch, query: dict[str, Any], locks_per_page: int
) -> None:
    """Long keys and slow globs reduce the locks examined per page, but all are found eventually."""
    monkeypatch.setattr(limits, "LIST_EXAMINED_MAX", 50)
    monkeypatch.setattr(limits, "LIST_STEPS_MAX", 40)
    names = [lock_name(0, b"k%02d" % i) for i in range(50)]
    assert {len(name) for name in names} == {4}
    owner, metadata = b"me-and-mine!", ((b"a", b"b"), (b"c", b"d"))
    table = new_table()
    table.apply(1, 1, [Acquire(name, owner, metadata=metadata) for name in names])
    found = pages(table, count=1000, **query)
    assert len(found) == -(-50 // locks_per_page)
    if "owner" not in query:
        assert sorted(lock.name for page in found for lock in page.locks) == sorted(names)


@pytest.mark.parametrize(
    "cursor", [b"1", b"x", b"-1-", b"16384-", b"5-zz", b"5-00ff", b"", b"1-1", "٣-".encode()]
)
def test_list_rejects_malformed_cursor(cursor: bytes) -> None:
    with pytest.raises(CommandError, match=r"LOCK\.LIST: CURSOR"):
        queries.evaluate(table_with(A), ListLocks(0, cursor), 1)


def test_acquired_at_is_unchanged_by_new_unix_offset() -> None:
    """Downtime changes the offset between the replicated clock and Unix time."""
    table = new_table()
    table.apply(1, 100, [SetUnixOffset(1_000_000), Acquire(A, b"me", 60_000)])
    table.apply(3, 200, [SetUnixOffset(9_000_000)])
    info = queries.evaluate(table, GetLock(A), 200)
    assert isinstance(info, LockInfo)
    assert (info.acquired_at, info.last_modified) == (1_000_100, 1_000_100)
    assert info.expires_at == 9_060_100
