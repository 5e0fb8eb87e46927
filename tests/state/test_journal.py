"""The journal records ended holds and waits without changing any answer."""

from resplock import levels
from resplock import operations as ops
from resplock.state.journal.journal import Journal
from resplock.state.journal.sampling import BURST
from resplock.state.table import LockTable
from resplock.types import lock_name

NAME = lock_name(0, b"orders/42")


def run(*entries):
    """Apply (time, operation) pairs with and without a journal, and return the journal."""
    table, plain = LockTable(), LockTable()
    journal = Journal(table)
    journal.is_leader = True
    table.raise_level(levels.NEWEST)
    plain.raise_level(levels.NEWEST)
    for index, (at_ms, operation) in enumerate(entries, 1):
        assert table.apply(index, at_ms, [operation]) == plain.apply(index, at_ms, [operation])
    return journal


def test_an_expired_hold_collects_late_attempts():
    journal = run(
        (1000, ops.Acquire(NAME, b"a", 500)),
        (2000, ops.Acquire(NAME, b"b", 5000)),
        (2500, ops.Release(NAME, b"a")),
        (3000, ops.Release(NAME, b"b")),
    )
    holds = {each.hold.owner: each for each in journal.take()[0]}
    lost, released = holds[b"a"], holds[b"b"]
    assert (lost.end, lost.late_count, lost.late_action) == ("expired", 1, "release")
    assert (released.end, released.held_ms) == ("released", 1000)
    assert released.hold.version > lost.end_version


def test_polling_is_charged_to_the_holder():
    journal = run(
        (1000, ops.Acquire(NAME, b"a", 9000)),
        (2000, ops.Acquire(NAME, b"b", 9000)),
        (3000, ops.Acquire(NAME, b"b", 9000)),
        (3500, ops.Release(NAME, b"a")),
        (4000, ops.Acquire(NAME, b"b", 9000)),
    )
    [wait] = journal.take()[1]
    assert (wait.waited_ms, wait.attempts, wait.outcome) == (2000, 2, "granted")
    [contention] = journal.waits.take_contentions(4000)
    assert contention.caused_ms == {b"a": 2000}


def test_every_dropped_release_is_declared():
    cycle = [(1000, ops.Acquire(NAME, b"a", 500)), (1000, ops.Release(NAME, b"a"))]
    journal = run(*cycle * (BURST + 50))
    assert len(journal.take()[0]) == BURST
    [gap] = journal.gaps.take()
    assert (gap.reason, gap.count, gap.threshold_ms) == ("sampled", 50, 1)
