"""The work per member of SPOP, and per lock of snapshots, counted instead of timed."""

import pytest

from resplock import operations as ops
from resplock.state.journal.journal import ELEMENTS_MAX, Journal
from resplock.state.snapshots import TableSnapshot
from resplock.types import lock_name
from tests.unit.state.harness import bind, new_table

MEMBERS = 500


@pytest.mark.parametrize("is_transaction", [False, True])
@pytest.mark.parametrize("removed", [ELEMENTS_MAX, ELEMENTS_MAX + 1, MEMBERS - 1])
def test_spop_reports_bounded_number_of_members_to_history(
    removed: int, is_transaction: bool
) -> None:
    """Reporting an element to the history costs more than removing it."""
    table = new_table()
    journal = Journal(table)
    table.apply(1, 1000, [bind("SADD set " + " ".join(map(str, range(MEMBERS))))])
    operation = bind(f"SPOP set {removed}")
    table.apply(3, 2000, [ops.Exec((operation,)) if is_transaction else operation])
    assert table.totals.releases == removed
    assert sum(journal.hold_times.counts) == len(journal.take()[0]) == ELEMENTS_MAX
    gaps = [(gap.reason, gap.since_ms, gap.to_ms) for gap in journal.gaps.take()]
    assert gaps == ([("limit", 1000, 2000)] if removed > ELEMENTS_MAX else [])
    assert journal.error is None


def test_snapshot_of_plain_lock_stays_below_100_bytes() -> None:
    """The duration of a snapshot follows its size, so a new field in every hold slows it down."""
    table, locks = new_table(), 2000
    table.adjust_unix_time(1_800_000_000_000)
    names = [lock_name(0, b"lk:%06d" % number) for number in range(locks)]
    senders = ops.Senders((ops.pack_sender(b"default", b"", "127.0.0.1:50000"),), (locks,))
    table.apply(
        100_000, 100_000, [ops.Acquire(name, b"me-123", 3_600_000) for name in names], senders
    )
    assert 90 < sum(map(len, iter(TableSnapshot(table).next_chunk, None))) / locks < 100
