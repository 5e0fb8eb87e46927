"""The journal records ended holds and waits without changing any reply."""

import random

import pytest

from resplock import levels
from resplock import operations as ops
from resplock.keys.patterns import pattern_hash, pattern_of
from resplock.state.journal.journal import Journal
from resplock.state.journal.sampling import BURST
from resplock.state.journal.waits import POLLERS_MAX
from resplock.types import lock_name
from tests.unit.state.harness import new_table
from tests.unit.state.redis.scripts import native_comparison
from tests.unit.state.redis.scripts.native_comparison import (
    TAKES,
    hash_steps,
    outcome_of,
    string_steps,
)

NAME = lock_name(0, b"orders/42")


def run(*entries):
    """Apply (time, operation) pairs with and without a journal, and return the journal."""
    table, plain = new_table(), new_table()
    journal = Journal(table)
    journal.is_leader = True
    for index, (at_ms, operation) in enumerate(entries, 1):
        assert table.apply(index, at_ms, [operation]) == plain.apply(index, at_ms, [operation])
    return journal


def test_late_release_is_recorded_on_expired_hold():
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


def test_polling_time_is_attributed_to_holder():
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


def test_releases_dropped_by_sampling_are_reported_as_gap():
    cycle = [(1000, ops.Acquire(NAME, b"a", 500)), (1000, ops.Release(NAME, b"a"))]
    journal = run(*cycle * (BURST + 50))
    assert len(journal.take()[0]) == BURST
    [gap] = journal.gaps.take()
    assert (gap.reason, gap.count, gap.threshold_ms) == ("sampled", 50, 1)


@pytest.mark.standard
@pytest.mark.parametrize("is_broken", [False, True], ids=["intact", "broken_when_patched"])
@pytest.mark.parametrize("seed", range(10))
def test_journal_changes_no_result_even_if_it_fails(seed, is_broken, monkeypatch):
    sequence = string_steps(seed) + hash_steps(seed)
    expected = outcome_of(sequence, levels.NEWEST)
    journals = []

    def table_with_journal(level):
        table = new_table(level)
        journals.append(Journal(table))
        journals[0].is_leader = True
        if is_broken:
            journals[0].owners = journals[0].waits = journals[0].hold_times = None
            journals[0].losses.by_lock = journals[0].losses.successors = 1
        return table

    monkeypatch.setattr(native_comparison, "new_table", table_with_journal)
    assert outcome_of(sequence, levels.NEWEST) == expected
    assert (journals[0].error is not None) == is_broken


def test_lost_holds_take_bounded_memory():
    value = b"v" * 4000
    entries = [(n, ops.SetString(lock_name(0, b"page/%d" % n), value, 1)) for n in range(4000)]
    journal = run(*entries)
    remembered = list(journal.losses.by_lock)
    assert 1000 < len(remembered) < (8 << 20) // len(value)
    assert remembered[-1] == lock_name(0, b"page/3998")


def test_pollers_take_bounded_memory():
    journal = run((1000, ops.Acquire(NAME, b"holder", 0)))
    table = new_table()
    for number in range(POLLERS_MAX + 7):
        journal.rejected(table, NAME, b"%d" % number, None)
    assert len(journal.waits.pollers[NAME]) == POLLERS_MAX
    journal.waits.take_contentions(0)
    assert [(gap.reason, gap.count) for gap in journal.gaps.take()] == [("pollers", 7)]
    journal.waits.settle(table, 0)
    journal.rejected(table, NAME, b"a real poller", None)
    assert b"a real poller" in journal.waits.pollers[NAME]


def test_pattern_hashes_are_equal_iff_patterns_are():
    rng = random.Random(1)
    names = [bytes(rng.choices(b"aZ19/*:\xff", k=rng.choice([2, 5, 100]))) for _ in range(3000)]
    pairs = {(pattern_of(name), pattern_hash(name)) for name in names}
    assert len(pairs) == len({pattern for pattern, _ in pairs}) == len({hash for _, hash in pairs})


@pytest.mark.parametrize(("level", "refusals"), [(levels.RELEASE_0_4, 0), (levels.RELEASE_0_5, 1)])
@pytest.mark.parametrize("source", [TAKES, b"local interpreted = 1; " + TAKES])
def test_redissons_rejections_are_counted_from_level_15(level, refusals, source):
    table = new_table(level)
    attempts = [ops.Eval(source, (NAME,), (b"9000", holder)) for holder in (b"a", b"a", b"b")]
    table.apply(1, 1000, attempts)
    assert table.totals.refusals == refusals


def test_failed_entry_leaves_no_record():
    table, rebuilt = new_table(), new_table()
    journal = Journal(table)
    for each in (table, rebuilt):
        each.apply(1, 1000, [ops.Acquire(NAME, b"a", 500)])
    with pytest.raises(KeyError):
        table.apply(2, 1000, [ops.Release(NAME, b"a"), object()])
    assert journal.take() == ([], [])
    journal.move_to(rebuilt)
    assert (journal.take(), journal.gaps.take()) == (([], []), [])
