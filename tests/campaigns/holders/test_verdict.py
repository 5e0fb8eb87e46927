"""The drill reads the manual's table strictly, and fails on a disturbance or on missing evidence."""

from itertools import product

import pytest

from resplock import limits
from tests import ROOT
from tests.campaigns.holders import events, lock_types, table
from tests.campaigns.holders.events import EVENTS
from tests.campaigns.holders.table import Affected, Election, Kind, Latency
from tests.campaigns.holders.verdict import (
    NODES,
    PROBES,
    Disturbance,
    Fate,
    Progress,
    Record,
    lag_s,
    problems,
)

pytestmark = pytest.mark.fast

PAGE = table.PAGE.read_text()
ROWS = table.parse(PAGE, EVENTS)


def clean_record(elections: int = 0) -> Record:
    """Return the record of an event that started at 10 s, and disturbed no client."""
    return Record(
        start_s=10,
        fates=[Fate(kind, node, is_verified=True) for kind, node in product(Kind, NODES)],
        latency_s=dict.fromkeys(product(NODES, PROBES), 0.1),
        elections=elections,
        evidence="it took effect",
    )


def disturb(record: Record, kind: Kind, at_s: float, node_failed_s: float = float("inf")) -> Record:
    record.fates.append(Fate(kind, "n2", node_failed_s, Disturbance(at_s, "closed")))
    return record


def test_manual_states_tested_limits_of_default_ttl() -> None:
    assert (
        f"the default TTL of {events.DEFAULT_TTL_S} s, even if the leader crashes, while syncs take at most "
        f"{events.SYNC_MS_MAX} ms, the cluster has at most {events.LOCKS_MAX:,} locks, and each node has at "
        f"most {events.CONNECTIONS_MAX:,} connections"
    ) in " ".join((ROOT / "docs" / "safety.md").read_text().split())


@pytest.mark.parametrize("has_multi_lock", [False, True])
def test_application_has_its_share_of_locks_and_holders(has_multi_lock: bool) -> None:
    requests = lock_types.full_locks(834, 342, "app", has_multi_lock)
    sizes = [len(lock_types.keys_of(it)) for it in requests]
    assert (sum(sizes), max(sizes)) == (834, limits.ACQUIRE_ALL_KEYS_MAX if has_multi_lock else 1)
    for shared in (lock_types.READ_LOCK, lock_types.SEMAPHORE):
        assert sum(shared.items() <= it.items() for it in requests) == 342


def test_cells_belong_to_their_columns() -> None:
    row = ROWS["Deep pipelines"]
    never = dict.fromkeys(Kind, Affected.NEVER)
    assert row.affected == {**never, Kind.WATCHER: Affected.ON_LAGGING_NODE}
    assert (row.election, row.latency) == (Election.POSSIBLE, Latency.OVERLOADED)


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("| Crash | Never", "| Power loss | Never", "unknown or repeated row 'Power loss'"),
        ("| Crash | Never", "| Snapshot | Never", "unknown or repeated row 'Snapshot'"),
        ("| Partition | Never", "\n| Partition | Never", "missing row 'Partition'"),
        ("| Crash | Never", "| Crash | Rarely", "Rarely"),
        ("| Crash | Never", "| Crash", "cells"),
        ("Under 2 s", "Under 5 s", "Under 5 s"),
        ("| Subscriber | Waiter |", "| Waiter | Subscriber |", "columns"),
        ("|", "", "columns"),
    ],
)
def test_unknown_table_is_rejected(old: str, new: str, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        table.parse(PAGE.replace(old, new), EVENTS)


@pytest.mark.parametrize("event", EVENTS)
def test_clean_record_passes_and_empty_record_fails(event: str) -> None:
    row = ROWS[event]
    assert problems(row, clean_record(elections=row.election is Election.YES)) == []
    assert {
        "the event did not take effect",
        "Waiter on n3 never started",
        "a short write on n1 never succeeded",
    } <= set(problems(row, Record()))


def test_unverified_client_and_drill_error_fail() -> None:
    record = clean_record()
    record.fates[0].is_verified = False
    record.errors.append("n1 is not running")
    expected = ["n1 is not running", "Official client on n1 was not checked after the event"]
    assert problems(ROWS["Snapshot"], record) == expected


@pytest.mark.parametrize(
    ("event", "kind", "at_s", "node_failed_s", "is_allowed"),
    [
        ("Crash", Kind.ONCLOSE, 12, 11, True),
        ("Crash", Kind.ONCLOSE, 12, 13, False),
        ("Crash", Kind.ONCLOSE, 12, float("inf"), False),
        ("Crash", Kind.OFFICIAL, 12, 11, False),
        ("Syncs of 1 s", Kind.ONCLOSE, 12, float("inf"), True),
        ("Syncs of 1 s", Kind.ONCLOSE, 9, float("inf"), False),
        ("Syncs of 600 ms", Kind.ONCLOSE, 12, float("inf"), False),
    ],
)
def test_disturbance_is_allowed_only_after_its_cause(
    event: str, kind: Kind, at_s: float, node_failed_s: float, is_allowed: bool
) -> None:
    record = disturb(clean_record(elections=event == "Crash"), kind, at_s, node_failed_s)
    expected = [] if is_allowed else [f"{kind.value} on n2, at {at_s - 10:.1f} s: closed"]
    assert problems(ROWS[event], record) == expected


@pytest.mark.parametrize(
    ("lagging", "closed_s", "is_allowed"), [("n2", 14, True), ("n3", 14, False), ("n2", 11, False)]
)
def test_watcher_is_excused_only_by_earlier_lag_of_its_node(
    lagging: str, closed_s: float, is_allowed: bool
) -> None:
    record = disturb(clean_record(), Kind.WATCHER, closed_s)
    for second, node in product(range(10, 20), NODES):
        applied = 11 if node == lagging and 11 < second < 16 else second
        record.progress.append(Progress(second, node, second, applied))
    assert lag_s(record.progress, lagging) == 3
    assert (problems(ROWS["Mass expiry"], record) == []) == is_allowed


def test_elections_must_match_row() -> None:
    assert "unexpected election" in problems(ROWS["Syncs of 1 s"], clean_record(elections=1))[0]
    assert "did not occur" in problems(ROWS["Crash"], clean_record())[0]


def test_slow_or_failed_command_fails_only_rows_with_limit() -> None:
    record = clean_record()
    record.latency_s["n1", "write"] = 2.0
    record.probe_errors["n2", "read"] = "CLUSTERDOWN"
    expected = ["a short write on n1 took 2.0 s", "a short read on n2 failed: CLUSTERDOWN"]
    assert problems(ROWS["Slow reads"], record) == expected
    assert problems(ROWS["Syncs of 1 s"], record) == []


@pytest.mark.parametrize(("latency_s", "count"), [(3.9, 0), (4.0, 1)])
def test_overloaded_nodes_have_their_own_latency_limit(latency_s: float, count: int) -> None:
    record = clean_record()
    record.latency_s["n1", "write"] = latency_s
    assert len(problems(ROWS["Deep pipelines"], record)) == count
