"""The pipeline of in-flight batches: reply order, the leader view, and returning batches for a retry."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import cast

import pytest

from resplock.node.batches import Batch, Client, Replies
from resplock.node.blocking.disconnects import Disconnects
from resplock.node.blocking.waiters import Waiters
from resplock.node.replay import NO_OP
from resplock.node.requests.backlog import Backlog
from resplock.node.requests.pipeline import Pipeline
from resplock.operations import (
    AcquireOptions,
    Bulk,
    Busy,
    ClientId,
    Granted,
    InDoubt,
    NoLeader,
    Released,
    Result,
)
from resplock.raft.core import RaftCore
from resplock.raft.entries import Entry, EntryKind, noop
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.unit.node.servers import acquire, release

N1, N2 = NodeId("n1"), NodeId("n2")
BUSY = Busy("too much")
HELD = Bulk(None)


class FakeClient:
    """A client that is only compared by identity."""

    sender = b""

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return self.name

    def deliver(self, results: Sequence[Result]) -> None:
        raise AssertionError("the pipeline calls nobody")

    def abort(self) -> None:
        raise AssertionError("the pipeline calls nobody")


ONE, TWO = FakeClient("one"), FakeClient("two")


def batch_of(*clients: Client | None, commands: int = 1) -> Batch:
    run = Batch()
    for client in clients:
        run.add(client, [acquire("a")] * commands)
    return run


def entry_of(first: int, term: int = 5, commands: int = 1) -> Entry:
    return Entry(term, first, first + commands - 1, EntryKind.BATCH, 70)


def granted(version: int) -> Granted:
    return Granted(version, 1_000)


class Fixture:
    """A pipeline and its replies."""

    def __init__(self) -> None:
        self.answers: Replies = []
        self.pipeline = Pipeline(self.answers, cast(Waiters, None))  # none of these may block

    def propose(
        self, first: int, *clients: Client | None, term: int = 5, commands: int = 1
    ) -> Batch:
        run = batch_of(*clients, commands=commands)
        entry = entry_of(first, term, commands * len(clients))
        self.pipeline.add_proposed(run, N1, entry)
        return run

    def forward(self, serial: int, *clients: Client | None, commands: int = 1) -> Batch:
        run = batch_of(*clients, commands=commands)
        self.pipeline.add_forwarded(run, N2, Term(5), serial)
        return run

    def read(self, read_id: int, *clients: Client | None, result: Result = HELD) -> Batch:
        """Add a fast-rejected batch, which is valid once its read round is confirmed."""
        run = batch_of(*clients)
        run.rejections = dict.fromkeys(range(len(clients)), result)
        self.pipeline.add_fast_rejected(run, N1, Term(5), read_id)
        return run

    def refuse(self, *clients: Client | None, result: Result = BUSY) -> Batch:
        run = batch_of(*clients)
        self.pipeline.reject(run, result)
        return run

    def apply(self, entry: Entry, *results: Result) -> None:
        run = self.pipeline.take(entry)
        assert run is not None
        self.pipeline.on_applied(run, results)

    def take(self) -> list[tuple[Client | None, list[Result]]]:
        answers = [(client, list(results)) for client, results in self.answers]
        self.answers.clear()
        return answers


@pytest.fixture
def fixture() -> Fixture:
    return Fixture()


# --- batches proposed by this node ----------------------------------------------------------------


def test_applied_entry_results_are_split_among_clients(fixture: Fixture) -> None:
    fixture.propose(10, ONE, TWO, None, commands=2)
    assert fixture.pipeline.commands == 6
    entry = entry_of(10, commands=6)
    fixture.apply(entry, *(granted(index) for index in range(10, 16)))
    assert fixture.take() == [
        (ONE, [granted(10), granted(11)]),
        (TWO, [granted(12), granted(13)]),
        (None, [granted(14), granted(15)]),
    ]
    assert not fixture.pipeline
    assert fixture.pipeline.commands == 0


def test_earlier_unrelated_entry_is_ignored(fixture: Fixture) -> None:
    run = fixture.propose(10, ONE)
    assert fixture.pipeline.take(entry_of(8, term=4, commands=2)) is None
    assert fixture.pipeline.take(entry_of(10)) is run
    assert fixture.take() == []


def test_overwritten_batch_is_returned(fixture: Fixture) -> None:
    run = fixture.propose(10, ONE)
    assert fixture.pipeline.take(noop(Term(6), Index(10), TimestampMs(70))) is None
    assert fixture.pipeline.returned == [run]
    assert fixture.take() == []
    assert not fixture.pipeline


def test_batch_is_returned_if_other_entry_spans_its_index(fixture: Fixture) -> None:
    run = fixture.propose(12, ONE)
    assert fixture.pipeline.take(entry_of(10, term=6, commands=3)) is None
    assert fixture.pipeline.returned == [run]


def test_batches_behind_overwritten_batch_are_returned_in_order(fixture: Fixture) -> None:
    """They cannot be in the log without it. Rejected batches are returned too."""
    runs = [
        fixture.propose(10, ONE),
        fixture.propose(11, TWO, ONE),
        fixture.refuse(ONE),
        fixture.propose(13, ONE),
    ]
    fixture.pipeline.take(noop(Term(6), Index(10), TimestampMs(70)))
    assert fixture.pipeline.returned == runs
    assert fixture.take() == [], "one client's answers would come before earlier ones"
    assert not fixture.pipeline


def test_backlog_waits_until_returned_batches_are_requeued(fixture: Fixture) -> None:
    """A snapshot may arrive in mid-turn and resolve the batches that the backlog was waiting for."""
    core = cast(RaftCore, SimpleNamespace(leader_id=N2, term=Term(5), is_leader=False))
    backlog = Backlog(core, fixture.pipeline, b"", Disconnects())
    fixture.propose(10, ONE)
    fixture.propose(11, TWO)
    fixture.pipeline.return_from(1)
    backlog.batch = batch_of(TWO, ONE)
    fixture.pipeline.mark_in_doubt_through(Index(10))
    assert not fixture.pipeline
    assert not backlog.can_dispatch()
    backlog.requeue_returned()
    assert backlog.can_dispatch()
    assert [client for client, _ in backlog.take_batch().clients] == [TWO, TWO, ONE]


def test_returned_onclose_acquire_of_closed_client_is_dropped(fixture: Fixture) -> None:
    """The disconnect may already be logged, so a later grant would never be released."""
    core = cast(RaftCore, SimpleNamespace(leader_id=N2, term=Term(5), is_leader=False))
    disconnects = Disconnects()
    backlog = Backlog(core, fixture.pipeline, b"", disconnects)
    gone = ClientId(NodeId("n1"), 1, 7)
    disconnects.add(gone)
    lost = Batch()
    tied = acquire("a", options=AcquireOptions(on_close=True, client=gone))
    lost.add(ONE, [tied, release("b")])
    fixture.pipeline.add_forwarded(lost, N2, Term(5), 3)
    fixture.pipeline.return_from(0)
    backlog.requeue_returned()
    assert backlog.batch.operations == [NO_OP, release("b")]
    assert backlog.batch.clients == [(ONE, 2)], "who is still there would count its answers"


def test_only_batches_covered_by_snapshot_are_in_doubt(fixture: Fixture) -> None:
    fixture.propose(10, ONE)
    fixture.propose(11, TWO)
    kept = fixture.propose(12, ONE)
    fixture.pipeline.mark_in_doubt_through(Index(11))
    assert fixture.take() == [(ONE, [InDoubt()]), (TWO, [InDoubt()])]
    assert fixture.pipeline.take(entry_of(12)) is kept


# --- forwarded batches ----------------------------------------------------------------------------


def test_leader_replies_are_delivered_in_order(fixture: Fixture) -> None:
    for serial in (1, 2, 3):
        fixture.forward(serial, ONE)
        fixture.pipeline.on_leader_reply(serial, [granted(serial)])
        assert fixture.take() == [(ONE, [granted(serial)])]


def test_skipped_reply_leaves_earlier_batch_in_doubt(fixture: Fixture) -> None:
    for serial in (1, 2, 3):
        fixture.forward(serial, ONE)
    fixture.pipeline.on_leader_reply(2, [granted(11)])
    assert fixture.take() == [(ONE, [InDoubt()]), (ONE, [granted(11)])]
    fixture.pipeline.on_leader_reply(1, [granted(10)])
    fixture.pipeline.on_leader_reply(3, [granted(12)])
    assert fixture.take() == [(ONE, [granted(12)])]


def test_duplicate_reply_is_ignored(fixture: Fixture) -> None:
    fixture.forward(1, ONE)
    fixture.forward(2, ONE)
    fixture.pipeline.on_leader_reply(1, [granted(10)])
    fixture.pipeline.on_leader_reply(1, [Released()])
    assert fixture.pipeline.on_not_proposed(1) is None
    fixture.pipeline.on_leader_reply(2, [granted(11)])
    assert fixture.take() == [(ONE, [granted(10)]), (ONE, [granted(11)])]


def test_reply_with_unknown_serial_is_ignored(fixture: Fixture) -> None:
    fixture.propose(10, ONE)
    for serial in (0, 7):
        fixture.pipeline.on_leader_reply(serial, [granted(11)])
        assert fixture.pipeline.on_not_proposed(serial) is None
    assert fixture.take() == []
    assert fixture.pipeline.commands == 1


def test_reply_with_wrong_result_count_is_in_doubt(fixture: Fixture) -> None:
    fixture.forward(1, ONE, TWO)
    fixture.pipeline.on_leader_reply(1, [granted(10)])
    assert fixture.take() == [(ONE, [InDoubt()]), (TWO, [InDoubt()])]


def test_not_proposed_returns_batch_and_all_later_ones(fixture: Fixture) -> None:
    """Returning each batch as its NotProposed arrives would reverse their order."""
    first, second, third = (fixture.forward(serial, ONE) for serial in (1, 2, 3))
    assert fixture.pipeline.on_not_proposed(1) is first
    assert fixture.pipeline.returned == [first, second, third]
    assert fixture.pipeline.on_not_proposed(2) is None
    assert fixture.pipeline.returned == [first, second, third]


def test_not_proposed_batch_waits_for_earlier_batches(fixture: Fixture) -> None:
    fixture.forward(1, ONE)
    second, third = fixture.forward(2, ONE), fixture.forward(3, ONE)
    fixture.pipeline.on_not_proposed(2)
    assert fixture.pipeline.returned == []
    fixture.pipeline.on_leader_reply(1, [granted(10)])
    assert fixture.pipeline.returned == [second, third]
    assert fixture.take() == [(ONE, [granted(10)])]


def test_not_proposed_batch_is_never_in_doubt(fixture: Fixture) -> None:
    fixture.forward(1, ONE)
    second, third = fixture.forward(2, ONE), fixture.forward(3, ONE)
    fixture.pipeline.on_not_proposed(2)
    fixture.pipeline.mark_in_doubt()
    assert fixture.take() == [(ONE, [InDoubt()])]
    assert fixture.pipeline.returned == [second, third]


def test_broken_link_leaves_only_pending_batches_in_doubt(fixture: Fixture) -> None:
    fixture.forward(1, ONE)
    fixture.forward(2, TWO)
    fixture.refuse(ONE)
    fixture.pipeline.on_leader_reply(1, [granted(11)])
    fixture.pipeline.mark_in_doubt()
    assert fixture.take() == [(ONE, [granted(11)]), (TWO, [InDoubt()]), (ONE, [BUSY])]


# --- rejected batches -----------------------------------------------------------------------------


def test_rejection_in_empty_pipeline_is_immediate(fixture: Fixture) -> None:
    fixture.refuse(ONE, TWO)
    assert fixture.take() == [(ONE, [BUSY]), (TWO, [BUSY])]
    assert not fixture.pipeline


def test_rejection_waits_for_earlier_batches(fixture: Fixture) -> None:
    fixture.propose(10, ONE)
    fixture.refuse(ONE)
    assert fixture.take() == []
    fixture.apply(entry_of(10), granted(10))
    assert fixture.take() == [(ONE, [granted(10)]), (ONE, [BUSY])]


def test_later_rejection_also_rejects_returned_batches(fixture: Fixture) -> None:
    fixture.forward(1, ONE)
    fixture.forward(2, ONE)
    fixture.pipeline.on_not_proposed(2)
    fixture.refuse(ONE, result=NoLeader())
    assert fixture.take() == []
    fixture.pipeline.on_leader_reply(1, [granted(10)])
    assert fixture.take() == [(ONE, [granted(10)]), (ONE, [NoLeader()]), (ONE, [NoLeader()])]
    assert fixture.pipeline.returned == []


def test_rejection_does_not_change_leader_and_term_of_pipeline(fixture: Fixture) -> None:
    fixture.propose(10, ONE)
    fixture.refuse(ONE)
    view = fixture.pipeline.view
    assert view == (N1, 5)
    fixture.apply(entry_of(10), granted(10))
    assert not fixture.pipeline, "so it never decides the view"


# --- fast-path rejections -------------------------------------------------------------------------


def test_fast_rejection_is_sent_once_read_is_confirmed(fixture: Fixture) -> None:
    fixture.read(1, ONE, TWO)
    fixture.read(2, ONE)
    fixture.pipeline.on_read_confirmed(0)
    assert fixture.take() == []
    fixture.pipeline.on_read_confirmed(1)
    assert fixture.take() == [(ONE, [HELD]), (TWO, [HELD])]
    fixture.pipeline.on_read_confirmed(2)
    assert fixture.take() == [(ONE, [HELD])]
    assert not fixture.pipeline


def test_fast_rejection_waits_for_earlier_proposal(fixture: Fixture) -> None:
    fixture.propose(10, ONE)
    fixture.read(1, TWO)
    fixture.pipeline.on_read_confirmed(1)
    assert fixture.take() == []
    fixture.apply(entry_of(10), granted(10))
    assert fixture.take() == [(ONE, [granted(10)]), (TWO, [HELD])]


def test_later_committed_entry_confirms_fast_rejection(fixture: Fixture) -> None:
    fixture.read(1, ONE)
    fixture.refuse(TWO)
    fixture.propose(10, ONE)
    late = fixture.read(2, TWO)
    assert fixture.pipeline.take(entry_of(8, commands=2)) is None
    assert fixture.take() == []
    fixture.apply(entry_of(10), granted(10))
    assert fixture.take() == [(ONE, [HELD]), (TWO, [BUSY]), (ONE, [granted(10)])]
    fixture.pipeline.on_reads_lost()
    assert fixture.pipeline.returned == [late]


def test_fast_rejection_is_returned_with_overwritten_entry(fixture: Fixture) -> None:
    runs = [fixture.read(1, ONE), fixture.propose(10, ONE), fixture.read(2, TWO)]
    assert fixture.pipeline.take(noop(Term(6), Index(10), TimestampMs(70))) is None
    assert fixture.pipeline.returned == runs
    assert fixture.take() == []


def test_lost_read_index_returns_only_batches_after_last_proposal(fixture: Fixture) -> None:
    fixture.read(1, ONE)
    fixture.propose(10, ONE)
    lost = [fixture.read(2, TWO), fixture.refuse(TWO)]
    fixture.pipeline.on_reads_lost()
    assert fixture.pipeline.returned == []
    fixture.pipeline.on_read_confirmed(2)
    fixture.apply(entry_of(10), granted(10))
    assert fixture.pipeline.returned == lost
    assert fixture.take() == [(ONE, [HELD]), (ONE, [granted(10)])]


def test_lost_read_does_not_return_forwarded_batch(fixture: Fixture) -> None:
    """The leader of that earlier view may have proposed it."""
    fixture.forward(1, ONE)
    fixture.pipeline.on_reads_lost()
    fixture.pipeline.on_leader_reply(1, [granted(10)])
    assert fixture.take() == [(ONE, [granted(10)])]
    assert fixture.pipeline.returned == []


def test_fast_rejected_client_is_not_a_writing_client(fixture: Fixture) -> None:
    fixture.read(1, ONE)
    assert fixture.pipeline.writing_clients == set()
    fixture.propose(10, TWO)
    fixture.forward(1, None)
    assert fixture.pipeline.writing_clients == {TWO, None}


def test_unconfirmed_fast_rejection_can_be_in_doubt(fixture: Fixture) -> None:
    fixture.read(1, ONE)
    fixture.propose(10, TWO)
    fixture.pipeline.mark_in_doubt()
    assert fixture.take() == [(ONE, [InDoubt()]), (TWO, [InDoubt()])]


# --- counters -------------------------------------------------------------------------------------


def test_each_command_is_counted_once_by_outcome(fixture: Fixture) -> None:
    pipeline = fixture.pipeline
    fixture.propose(10, ONE, commands=2)
    fixture.refuse(ONE)
    fixture.apply(entry_of(10, commands=2), granted(10), granted(11))
    fixture.refuse(ONE, TWO, result=NoLeader())
    fixture.propose(12, ONE)
    fixture.pipeline.take(noop(Term(6), Index(12), TimestampMs(70)))
    fixture.forward(1, ONE, TWO)
    pipeline.mark_in_doubt()
    counts = pipeline.counters
    assert (counts.added, counts.successful, counts.in_doubt) == (8, 2, 2)
    assert (counts.rejected, counts.unavailable, counts.returned) == (1, 2, 1)
