"""Searches, rankings and merges agree with a simple model, and their work is bounded."""

import random
import sqlite3
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from resplock import limits
from resplock.keys import glob
from resplock.server.clocks import unix_ms
from resplock.server.history import ranking
from resplock.server.history.filters import Filter
from resplock.server.history.merge import merge
from resplock.server.history.rows import FOREVER, Answer, Query, gap_row, to_text
from resplock.server.history.store import DAY_MS, HOUR_MS, Store
from resplock.server.history.worker import answer_query
from resplock.state.journal.records import LOST, MINUTE_MS, RELEASED, Gap
from tests.unit.server.history.full_store import fill
from tests.unit.server.history.replica import EPOCH, MakeReplica, Replica, ask, cycles, pick


def test_sql_filter_matches_glob() -> None:
    rng = random.Random(1)
    alphabet = b"ab-]^[\\*?\0\xff'%"
    matches = 0
    with closing(sqlite3.connect(":memory:")) as connection:
        for _ in range(3000):
            pattern = bytes(rng.choices(alphabet + b"[[]**", k=rng.randint(1, 6)))
            conditions = Filter(Query("holds", match=pattern))
            for key in (bytes(rng.choices(alphabet, k=length)) for length in (0, 1, 1, 1, 2, 3)):
                sql = f'SELECT {conditions.sql} FROM (SELECT 0 AS db, :key AS "key")'
                parameters = {**conditions.parameters, "key": to_text(key)}
                [(is_match,)] = connection.execute(sql, parameters)
                assert is_match == glob.compile(pattern)(key), (pattern, key)
                for _, [(low, high)] in conditions.index_ranges if is_match else ():
                    assert low <= to_text(key) <= high
                matches += is_match
    assert matches > 500


async def test_permission_filter_handles_3000_patterns_and_quotes(replica: Replica) -> None:
    replica.run(*cycles(3))
    readable = (*(b"%d" % number for number in range(3000)), b"k1")
    assert await replica.holds("key", readable=readable) == [(b"k1",)]
    assert await replica.holds("key", readable=(*readable, b"x' OR 1 OR '\0")) == [(b"k1",)]


@pytest.mark.standard
@pytest.mark.parametrize("scan_ms", [0, 50_000])
async def test_merged_pages_list_each_hold_once_despite_gaps(
    make_replica: MakeReplica, monkeypatch: pytest.MonkeyPatch, scan_ms: int
) -> None:
    rng = random.Random(scan_ms)
    source, *nodes = (make_replica() for _ in range(3))
    for step in range(600):
        key, owner = f"k{rng.randrange(12)}", f"o{rng.randrange(3)}"
        acquire = f"LOCK.MACQUIRE 2 {key} {key}b {owner} TTL {rng.choice([1, 100_000, 3_000_000])}"
        source.run(
            rng.choice([acquire, acquire, f"DEL {key} {key}b"]), after_ms=rng.randrange(60_000)
        )
        for node, skipped in zip(nodes, (range(100, 200), range(300, 400)), strict=True):
            if step == skipped[-1]:
                node.install(source.take_snapshot())
            elif step not in skipped:
                node.apply(source.log[-1])
    everything = (await source.ask(count=10_000))["holds"]
    assert len(everything) > 400
    monkeypatch.setattr(limits, "HISTORY_SCAN_MS", scan_ms)
    for node in nodes:
        assert pick((await node.ask())["gaps"], "reason") == [("snapshot",)]
    for _ in range(25):
        at = EPOCH + rng.randrange(source.clock_ms)
        from_ms, to_ms = rng.choice([(0, FOREVER), (at, at), (at, at + HOUR_MS)])
        kind, match, owner = (
            rng.choice(each) for each in (["holds", "lost"], [b"*", b"k1*", b"*b"], [b"*", b"o1"])
        )
        expected = [
            hold
            for hold in everything
            if hold["ended_at"] >= from_ms and hold["acquired_at"] <= to_ms
            if kind == "holds" or hold["end"] != b"released"
            if glob.compile(match)(hold["key"]) and glob.compile(owner)(hold["owner"])
        ]
        filters = {"match": match, "owner": owner, "from_ms": from_ms, "to_ms": to_ms}
        found, cursor, count = [], FOREVER, rng.choice([15, 1000])
        while cursor:
            reply = await ask(nodes, kind, before=cursor, count=count, **filters)
            assert reply["complete"] == 1
            assert len(reply["holds"]) <= count + 1
            found, cursor = found + reply["holds"], reply["cursor"]
        assert found == expected


async def test_open_holds_are_paged_with_the_ended_ones(replica: Replica) -> None:
    replica.run(*[f"LOCK.ACQUIRE k o{number} SHARED" for number in range(9)])
    replica.run(*[f"LOCK.RELEASE k o{number}" for number in (0, 4, 5)])
    owners, cursor = [], FOREVER
    while cursor:
        reply = await replica.ask(key=b"k", before=cursor, count=2)
        owners, cursor = owners + pick(reply["holds"], "owner"), reply["cursor"]
    assert owners == [(b"o%d" % number,) for number in reversed(range(9))]


async def test_lagging_node_neither_fills_a_gap_nor_keeps_a_hold_open(
    make_replica: MakeReplica,
) -> None:
    source, lagging, skipping = (make_replica() for _ in range(3))
    source.run("LOCK.ACQUIRE k me", after_ms=1000)
    lagging.apply(source.log[-1])
    source.run("LOCK.RELEASE k me", after_ms=9000)
    skipping.install(source.take_snapshot())
    reply = await ask([lagging, skipping], key=b"k")
    assert reply["holds"] == []
    assert pick(reply["gaps"], "reason", "from", "to") == [
        ("snapshot", EPOCH + 1000, EPOCH + 10_000)
    ]
    assert (await ask([lagging, skipping], "ranking"))["complete"] == 0


async def test_waits_are_not_double_counted_across_leaders(
    make_replica: MakeReplica,
) -> None:
    """Only the leader sees polling, so it is summed; every node sees queued waits."""
    nodes = make_replica(), make_replica()
    for leader in nodes:
        for node in nodes:
            node.core.is_leader = node is leader
            node.recorder.poll()
            node.run("LOCK.ACQUIRE k a", "LOCK.ENQUEUE k b", "SET k poller NX")
            node.run(
                "LOCK.RELEASE k a", "LOCK.RELEASE k b", "SET k poller NX", "DEL k", after_ms=2000
            )
    reply = await ask(nodes, "ranking")
    assert (pick(reply["locks"], "waited_ms", "waits"), reply["complete"]) == ([(8000, 4)], 1)
    assert Counter(pick((await ask(nodes, "waits"))["waits"], "kind")) == {
        (b"queued",): 2,
        (b"polling",): 2,
    }


def test_merged_reply_reports_only_gaps_common_to_all_nodes() -> None:
    def gaps_of(*gaps: Gap) -> list[tuple[Any, ...]]:
        answers = {f"n{at}": Answer(gaps=[gap_row(gap)]) for at, gap in enumerate(gaps)}
        return pick(merge(Query("holds"), answers)["gaps"], "reason", "from", "to")

    start, sampled = (
        Gap("start", RELEASED | LOST, 0, 50),
        Gap("sampled", RELEASED, 40, 90, threshold_ms=8),
    )
    assert gaps_of(start, sampled) == [("sampled", 40, 50)]
    assert gaps_of(start, sampled, Gap("dropped", RELEASED, 51, 60)) == []
    assert gaps_of(sampled, Gap("retention", LOST, 0, 99)) == []


@pytest.mark.parametrize(("count", "reasons"), [(1, ["contention"]), (10, [])])
async def test_ranking_reports_gap_if_node_omits_holders(
    make_replica: MakeReplica, count: int, reasons: list[str]
) -> None:
    """The first lock overall is only the 16th on the second node."""
    nodes = make_replica(), make_replica()
    polling = [{"top": 9_000}, {"top": 1_000} | {f"k{number}": 2_000 for number in range(15)}]
    for node, waits in zip(nodes, polling, strict=True):
        for key, wait_ms in waits.items():
            node.run(f"SET {key} holder NX", f"SET {key} poller NX")
            node.run(f"DEL {key}", f"SET {key} poller NX", f"DEL {key}", after_ms=wait_ms)
    reply = await ask(nodes, "ranking", count=count)
    top = reply["locks"][0]
    caused_ms = sum(each["caused_ms"] for each in top["holders"])
    assert (top["key"], top["waited_ms"]) == (b"top", 10_000)
    assert [gap["reason"] for gap in reply["gaps"]] == reasons
    assert reply["complete"] == (caused_ms == 10_000)


def test_many_gaps_are_merged_into_few_that_cover_them(tmp_path: Path) -> None:
    times = range(EPOCH, EPOCH + DAY_MS, 2 * MINUTE_MS)
    gaps = [Gap("sampled", RELEASED, at, at + 9, at, 1, at % 7 + 1) for at in times]
    gaps += [Gap("limit", LOST, at, at, at, 1, 0, b"\0%d" % (at % 101)) for at in times]
    with closing(Store(tmp_path, "uuid", 1 << 30)) as store:
        store.declare(*gaps)
        found = answer_query(store, Query("holds")).gaps
    assert (len(found) <= 64, sum(each.count for each in found)) == (True, len(gaps))
    for gap in map(gap_row, gaps):
        assert any(
            each.from_ms <= gap.from_ms <= gap.ended_at <= each.ended_at
            for each in found
            if each.reason == gap.reason and each.threshold_ms >= gap.threshold_ms
            if each.pattern in ("", gap.pattern)
        )


async def test_rollups_do_not_change_a_ranking(replica: Replica) -> None:
    rng = random.Random(1)
    waited: list[tuple[int, bytes, bytes, int]] = []
    for _ in range(150):
        key, holder, wait_ms = (
            f"k{rng.randrange(4)}",
            f"h{rng.randrange(3)}",
            rng.randrange(1, 5000),
        )
        pause_ms = rng.randrange(1, 60) * MINUTE_MS - replica.clock_ms % MINUTE_MS
        replica.run(f"LOCK.ACQUIRE {key} a", f"LOCK.ENQUEUE {key} b", by=holder, after_ms=pause_ms)
        waited.append((EPOCH + replica.clock_ms, key.encode(), holder.encode(), wait_ms))
        replica.run(f"LOCK.RELEASE {key} a", f"LOCK.RELEASE {key} b", after_ms=wait_ms)
    replica.recorder.stop()
    with closing(Store(replica.file.parent, replica.origin, 1 << 30)) as store:
        for now_ms in (EPOCH, EPOCH + 30 * HOUR_MS, EPOCH + 9 * DAY_MS):
            while ranking.roll_up(store, now_ms):
                pass
            times = [sorted(rng.sample(waited, 2)) for _ in range(10)]
            for from_ms, to_ms in [(0, FOREVER)] + [(a[0] + 59_999, b[0]) for a, b in times]:
                expected: Counter[tuple[bytes, bytes]] = Counter()
                for at, key, holder, wait_ms in waited:
                    if from_ms - MINUTE_MS < at <= to_ms:
                        expected[key, holder] += wait_ms
                query = Query("ranking", from_ms=from_ms, to_ms=to_ms)
                locks = merge(query, {"n1": answer_query(store, query)})["locks"]
                assert expected == {
                    (lock["key"], each["holder"]): each["caused_ms"]
                    for lock in locks
                    for each in lock["holders"]
                }
                assert sum(lock["waited_ms"] for lock in locks) == expected.total()
        assert store.value("SELECT count(*) FROM contention_days")


# --- bounded work --------------------------------------------------------------------------------

NOW_MS = EPOCH + 12 * HOUR_MS
"""A fixed time of day, because the rows in each zone and rollup depend on it."""
OLD_MS = NOW_MS - 13 * DAY_MS


@pytest.fixture(scope="module")
def large_store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """About 80,000 holds."""
    directory: Path = tmp_path_factory.mktemp("history")
    with closing(Store(directory, "uuid", 1 << 30)) as store:
        fill(store, 20 << 20, NOW_MS)
        yield store


def instructions(store: Store, query: Query) -> tuple[int, Answer]:
    """Answer a query, and count SQLite's virtual machine instructions in thousands."""
    ticks: list[None] = []
    store.connection.set_progress_handler(lambda: ticks.append(None), 1000)
    try:
        answer = answer_query(store, query)
    finally:
        store.connection.set_progress_handler(None, 0)
    return len(ticks), answer


@pytest.mark.slow
@pytest.mark.parametrize(
    "query",
    [
        Query("holds", key=b"rare/1"),
        Query("holds", key=b"hot", from_ms=OLD_MS, to_ms=OLD_MS + HOUR_MS),
        Query("holds", key=b"hot", owner=b"job-2"),
        Query("holds", from_ms=OLD_MS, to_ms=OLD_MS + HOUR_MS),
        Query("holds", match=b"rare/*"),
        Query("holds", owner=b"rare"),
        Query("holds", readable=(b"rare/*", b"other")),
    ],
)
def test_selective_query_does_not_scan_the_store(large_store: Store, query: Query) -> None:
    scan, _ = instructions(large_store, Query("holds", owner=b"*rare"))
    gaps_only, _ = instructions(large_store, Query("holds", key=b"none", owner=b"none"))
    cost, answer = instructions(large_store, query)
    assert answer.holds
    assert cost - gaps_only < scan / 3
    assert len(answer.gaps) <= 64


def test_scan_stops_at_its_time_budget(large_store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    query = Query("holds", match=b"*rare*")
    whole, answer = instructions(large_store, query)
    assert (len(answer.holds), answer.floor) == (2, 0)
    monkeypatch.setattr(limits, "HISTORY_SCAN_MS", 0)
    part, answer = instructions(large_store, query)
    assert (answer.holds, answer.floor > 0, part < whole / 3) == ([], True, True)


def test_ranking_that_takes_too_long_covers_the_last_hour(
    large_store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    def rank_forever(store: Store, query: Query) -> Any:
        if not query.from_ms:
            store.value(
                "WITH RECURSIVE n AS (SELECT 1 UNION ALL SELECT 1 FROM n) SELECT count(*) FROM n"
            )
        return [], 0

    monkeypatch.setattr(ranking, "rank", rank_forever)
    monkeypatch.setattr(limits, "HISTORY_STATEMENT_MS", 10)
    started_ms = unix_ms()
    [gap] = answer_query(large_store, Query("ranking")).gaps
    assert (gap.reason, gap.from_ms) == ("timeout", 0)
    assert started_ms - HOUR_MS - MINUTE_MS <= gap.ended_at <= unix_ms() - HOUR_MS
