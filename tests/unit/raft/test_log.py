"""The log in memory and on disk."""

import random

import pytest

from resplock.raft.entries import Entry, EntryKind, SnapshotMeta
from resplock.raft.log import RaftLog, entry_bytes
from resplock.types import Index, Term
from tests.unit.raft.memory import MemoryLog


def batch(term: int, first: int, last: int, size: int = 0) -> Entry:
    return Entry(term, first, last, EntryKind.BATCH, last, bytes(size))


BATCHES = [batch(1, 1, 3), batch(1, 4, 4), batch(2, 5, 9), batch(4, 10, 20)]


def log_of(disk: list[Entry], tail: list[Entry], tail_bytes_max: int = 1000) -> RaftLog:
    """Return a log with the entries `disk` on disk, followed by `tail` in memory."""
    reader = MemoryLog()
    reader.kept = list(disk)
    log = RaftLog(reader, Index(0), tail_bytes_max)
    for entry in tail:
        log.append(entry)
    return log


@pytest.fixture(params=range(5))
def log(request: pytest.FixtureRequest) -> RaftLog:
    """A log of BATCHES, with each possible boundary between disk and memory."""
    return log_of(BATCHES[: request.param], BATCHES[request.param :])


def test_index_lookup_returns_entry_that_covers_index(log: RaftLog) -> None:
    for entry in BATCHES:
        for index in range(entry.first, entry.last + 1):
            assert log.entry_at(Index(index)) == entry
            assert log.term_at(Index(index)) == entry.term
            assert log.is_entry_end(Index(index)) == (index == entry.last)
            assert log.start_of(Index(index)) == entry.first
            assert log.matches(Index(index), Term(entry.term)) == (index == entry.last)
            assert not log.matches(Index(index), Term(entry.term + 1))
    assert log.entry_at(Index(21)) is log.term_at(Index(21)) is None
    assert log.start_of(Index(21)) == 21
    assert log.term_at(Index(0)) == 0
    assert log.is_entry_end(Index(0))
    assert (log.last_index, log.last_term, log.last_timestamp_ms) == (20, 4, 20)


def test_last_index_with_term_at_most_finds_end_of_term(log: RaftLog) -> None:
    """For conflict hints (Raft paper, end of 5.3)."""
    for term, last in ((0, 0), (1, 4), (2, 9), (3, 9), (4, 20), (9, 20)):
        assert log.last_index_with_term_at_most(Term(term), Index(0), Index(20)) == last
    assert log.last_index_with_term_at_most(Term(1), Index(9), Index(20)) == 9


def test_entries_from_returns_pages_bounded_in_bytes(log: RaftLog) -> None:
    read: list[Entry] = []
    first = 1
    while page := log.entries_from(Index(first), 2 * entry_bytes(BATCHES[0])):
        assert len(page) <= 2
        read.extend(page)
        first = page[-1].last + 1
    assert read == BATCHES
    assert log.entries_from(Index(5), 1) == (BATCHES[2],), "at least one"
    assert log.entries_from(Index(21), 1) == ()


@pytest.mark.parametrize("first", [1, 4, 5, 10])
def test_truncate_drops_whole_entries_and_lowers_stable_index(log: RaftLog, first: int) -> None:
    stable_before = log.stable_index
    log.truncate(Index(first))
    kept = [entry for entry in BATCHES if entry.last < first]
    assert log.last_index == first - 1
    assert log.last_term == (kept[-1].term if kept else 0)
    assert log.last_timestamp_ms == (kept[-1].last if kept else 0)
    assert log.stable_index == min(stable_before, first - 1)
    log.append(batch(5, first, 30))
    assert log.entry_at(Index(25)) == batch(5, first, 30)
    assert log.take_unwritten()[-1] == batch(5, first, 30)
    log.start_sync()
    log.finish_sync()
    assert log.stable_index == 30


def test_truncating_committed_entries_fails_assertion() -> None:
    """Pitfall 3."""
    log = log_of(BATCHES[:2], BATCHES[2:])
    log.commit_to(Index(9))
    with pytest.raises(AssertionError, match="never change"):
        log.truncate(Index(5))
    with pytest.raises(AssertionError):
        log.commit_to(Index(4))
    with pytest.raises(AssertionError):
        log.commit_to(Index(21))
    log.truncate(Index(10))


def test_log_rejects_split_entry_gap_and_decreasing_term() -> None:
    log = log_of([], BATCHES)
    with pytest.raises(AssertionError, match="split"):
        log.truncate(Index(7))
    with pytest.raises(AssertionError, match="gap"):
        log.append(batch(4, 22, 22))
    with pytest.raises(AssertionError, match="terms"):
        log.append(batch(3, 21, 21))


def test_committed_entries_are_applied_once_and_in_order(log: RaftLog) -> None:
    log.commit_to(Index(9))
    applied: list[Entry] = []
    while entries := log.to_apply(log.commit_index, bytes_max=1):
        assert len(entries) == 1
        log.mark_applied(entries)
        applied.extend(entries)
    assert applied == BATCHES[:3]
    assert log.applied_index == 9
    log.commit_to(Index(20))
    assert log.to_apply(log.commit_index, bytes_max=1) == (BATCHES[3],)


@pytest.mark.parametrize("replacement", [batch(3, 5, 9), batch(5, 5, 5), batch(3, 5, 30)])
def test_completed_sync_does_not_make_replacement_entry_stable(replacement: Entry) -> None:
    """Pitfall 5: the replacement has the same index, but the sync does not cover it."""
    log = log_of([], BATCHES[:3])
    log.take_unwritten()
    log.start_sync()
    log.truncate(Index(5))
    log.append(replacement)
    assert log.take_unwritten() == (replacement,)
    log.finish_sync()
    assert log.stable_index == 4
    log.start_sync()
    log.finish_sync()
    assert log.stable_index == replacement.last


def test_completed_sync_does_not_cover_entries_written_after_its_start() -> None:
    log = log_of(BATCHES[:1], BATCHES[1:3])
    log.take_unwritten()
    log.start_sync()
    log.append(BATCHES[3])
    assert log.take_unwritten() == (BATCHES[3],)
    log.finish_sync()
    assert (log.stable_index, log.written_index) == (9, 20)


def test_in_memory_tail_evicts_only_stable_and_applied_entries() -> None:
    reader = MemoryLog()
    log = RaftLog(reader, Index(0), tail_bytes_max=1000)
    for index in range(1, 101):
        log.append(batch(1, index, index, size=68))
    assert len(log.tail) == 100
    log.commit_to(Index(50))
    log.mark_applied(log.to_apply(log.commit_index, 10**6))
    assert len(log.tail) == 100, "nothing of it is durable"
    reader.kept = list(log.take_unwritten())
    log.start_sync()
    log.finish_sync()
    log.commit_to(Index(51))
    log.mark_applied(log.to_apply(log.commit_index, 10**6))
    assert log.tail_first == 52, "the rest is not applied"
    log.commit_to(Index(100))
    log.mark_applied(log.to_apply(log.commit_index, 10**6))
    assert len(log.tail) == 9
    assert log.first_index == 1
    reader.reads = 0
    assert log.entries_from(Index(10), 250) == (batch(1, 10, 10, 68), batch(1, 11, 11, 68))
    assert reader.reads == 1
    assert log.entries_from(Index(92), 10**6) is not None
    assert reader.reads == 1


def test_compacted_entries_are_unavailable() -> None:
    log = log_of(BATCHES, [])
    log.commit_to(Index(20))
    log.mark_applied(log.to_apply(log.commit_index, 10**6))
    meta = SnapshotMeta(9, 2, 9)
    log.compact(meta)
    reader = log._reader
    assert isinstance(reader, MemoryLog)
    reader.compact(meta)
    assert (log.base.index, log.first_index) == (9, 10)
    assert log.term_at(Index(9)) == 2
    assert log.matches(Index(9), Term(2))
    assert log.term_at(Index(8)) is None
    assert log.entries_from(Index(5), 1) is None
    assert log.entries_from(Index(10), 1) == (BATCHES[3],)
    assert log.last_index_with_term_at_most(Term(1), Index(0), Index(20)) == 8, (
        "the past counts as old"
    )


def test_log_without_applied_entries_fails_assertion() -> None:
    """Only a bug in the runtime could lose them."""
    with pytest.raises(AssertionError, match="applied"):
        RaftLog(MemoryLog(), Index(5), 1000)


def test_log_matches_list_model_under_random_operations() -> None:
    for seed in range(30):
        rng = random.Random(seed)
        reader = MemoryLog()
        log = RaftLog(reader, Index(0), tail_bytes_max=rng.choice((1, 200, 10_000)))
        model: list[Entry] = []
        committed = applied = 0
        syncing: list[Entry] | None = None
        for _ in range(150):
            action = rng.randrange(6)
            if action <= 1:
                first = model[-1].last + 1 if model else 1
                term = (model[-1].term if model else 1) + rng.randrange(2)
                entry = batch(term, first, first + rng.randrange(4))
                log.append(entry)
                model.append(entry)
            elif action == 2 and len(model) > committed:
                at = rng.randrange(committed, len(model))
                first, term = model[at].first, model[-1].term + 1
                del model[at:]
                log.truncate(Index(first))
                model.append(batch(term, first, first))
                log.append(model[-1])
            elif action == 3:
                if written := log.take_unwritten():
                    reader.cut(Index(written[0].first))
                    reader.kept.extend(written)
                if syncing is None:
                    syncing = list(reader.kept)
                    log.start_sync()
                else:
                    log.finish_sync()
                    same = [old for old, new in zip(syncing, model, strict=False) if old is new]
                    assert log.stable_index == (same[-1].last if same else 0)
                    syncing = None
            elif action == 4 and model:
                stable = [n for n, entry in enumerate(model, 1) if entry.last <= log.stable_index]
                committed = max(committed, rng.choice(stable or [0]))
                if committed:
                    log.commit_to(Index(model[committed - 1].last))
            elif action == 5 and (
                entries := log.to_apply(log.commit_index, rng.choice((1, 10_000)))
            ):
                assert list(entries) == model[applied : applied + len(entries)]
                log.mark_applied(entries)
                applied += len(entries)
            assert log.last_index == (model[-1].last if model else 0)
            probe = rng.randrange(1, log.last_index + 3)
            covering = [e for e in model if e.first <= probe <= e.last]
            assert log.entry_at(Index(probe)) == (covering[0] if covering else None)


def test_shrink_evicts_unapplied_entries_which_are_later_read_from_disk() -> None:
    log = log_of([], BATCHES, tail_bytes_max=1)
    log.take_unwritten()
    log._reader.kept = list(BATCHES)  # type: ignore[attr-defined]
    log.commit_to(Index(20))
    log.shrink()
    assert len(log.tail) == 1
    applied = []
    while entries := log.to_apply(log.commit_index, bytes_max=1):
        applied += entries
        log.mark_applied(entries)
    assert applied == BATCHES


@pytest.mark.parametrize("index", [0, 3, 4, 9, 20])
def test_skip_to_resumes_applying_after_given_index(log: RaftLog, index: int) -> None:
    log.commit_to(Index(20))
    log.skip_to(Index(index))
    assert list(log.to_apply(log.commit_index, 1 << 20)) or index == 20
    while entries := log.to_apply(log.commit_index, bytes_max=1):
        assert entries[0].first == log.applied_index + 1
        log.mark_applied(entries)
    assert log.applied_index == 20
