"""Queries on the leader: read rounds, overdue holds, and the order of a client's replies."""

from collections.abc import Sequence

import pytest

from resplock import limits
from resplock.errors import CommandError
from resplock.node.batches import Client, Replies
from resplock.node.requests.reads import Reads, evaluate
from resplock.operations import (
    Acquire,
    CheckFencingToken,
    DbSize,
    Dump,
    Exists,
    ExpireOverdue,
    GetBackoff,
    GetLock,
    GetStats,
    GetString,
    GetTtl,
    GetType,
    KeepAlive,
    KeepAliveResult,
    ListLocks,
    MGet,
    Operation,
    Query,
    Result,
    Stats,
    encode_batch,
)
from resplock.raft.core import RaftCore
from resplock.raft.messages import PAYLOAD_BYTES_MAX
from resplock.raft.ready import ReadState
from resplock.types import Index, TimestampMs
from tests.unit.node.servers import Caller, Server, acquire, late_turn, name
from tests.unit.state.harness import new_table


class FakeClient:
    """A client that is only compared by identity."""

    sender = b""

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return self.name

    def deliver(self, results: Sequence[Result]) -> None:
        raise AssertionError("reads call nobody")

    def abort(self) -> None:
        raise AssertionError("reads call nobody")


ONE, TWO = FakeClient("one"), FakeClient("two")


class Fixture:
    """A leader's reads, and a table in which `a` expires at 100 ms and `b` never expires."""

    def __init__(self) -> None:
        self.core: RaftCore = Server().lead().node.core
        self.reads = Reads()
        self.answers: Replies = []
        self.table = new_table()
        self.last_index = 0
        self.apply(0, acquire("a", ttl_ms=100), acquire("b", ttl_ms=0))

    def apply(self, stamp_ms: int, *operations: Operation) -> None:
        self.table.apply(Index(self.last_index + 1), TimestampMs(stamp_ms), operations)
        self.last_index += max(len(operations), 1)

    def ask(self, *asked: tuple[Client, Query]) -> ReadState:
        self.reads.queued += asked
        self.reads.start(self.core, self.table)
        assert self.reads.queued == []
        return ReadState(self.round(), Index(2))

    def round(self) -> int:
        [read] = self.core.ready().reads
        self.core.advance()
        return read.read_id

    def finish(self, read: ReadState, stamp_ms: int) -> list[bytes] | None:
        names = self.reads.finish(read, self.table, TimestampMs(stamp_ms), self.answers)
        return None if names is None else [bytes(each) for each in names]

    def settle(self, stamp_ms: int) -> None:
        """Apply an entry that expires the overdue holds."""
        self.apply(stamp_ms)
        self.reads.finish_deferred(self.table, TimestampMs(stamp_ms), self.answers)

    def take(self) -> list[tuple[Client | None, Result]]:
        answers = [(client, result) for client, [result] in self.answers]
        self.answers.clear()
        return answers


@pytest.fixture
def fixture() -> Fixture:
    return Fixture()


def check_token(key: str, number: int) -> CheckFencingToken:
    return CheckFencingToken(name(key), number)


# --- rounds --------------------------------------------------------------------------------------


def test_one_read_index_round_serves_all_queued_queries(fixture: Fixture) -> None:
    read = fixture.ask(
        (ONE, check_token("a", 1)), (TWO, check_token("b", 2)), (ONE, check_token("b", 3))
    )
    assert fixture.take() == []
    assert fixture.finish(read, 99) is None
    assert fixture.take() == [(ONE, 1), (TWO, 1), (ONE, 0)]


def test_finishing_round_twice_replies_once(fixture: Fixture) -> None:
    read = fixture.ask((ONE, check_token("a", 1)))
    fixture.finish(read, 99)
    assert fixture.finish(read, 99) is None
    assert fixture.take() == [(ONE, 1)]


def test_queries_stay_queued_on_non_leader(fixture: Fixture) -> None:
    fixture.core.step_down()
    fixture.reads.queued.append((ONE, check_token("a", 1)))
    fixture.reads.start(fixture.core, fixture.table)
    assert fixture.reads.queued == [(ONE, check_token("a", 1))]


def test_lost_rounds_are_requeued_before_newer_queries(fixture: Fixture) -> None:
    first = fixture.ask((ONE, check_token("a", 1)), (TWO, check_token("a", 2)))
    second = fixture.ask((ONE, check_token("a", 3)))
    fixture.reads.queued.append((ONE, check_token("a", 4)))
    fixture.reads.requeue([first.read_id, second.read_id])
    assert fixture.reads.queued == [
        (ONE, check_token("a", 1)),
        (TWO, check_token("a", 2)),
        (ONE, check_token("a", 3)),
        (ONE, check_token("a", 4)),
    ]
    assert fixture.finish(first, 99) is None
    assert fixture.take() == [], "it is asked again, so it must not be answered too"


def test_invalid_query_evaluates_to_error(fixture: Fixture) -> None:
    result = evaluate(fixture.table, ListLocks(0, cursor=b"nonsense"), TimestampMs(1))
    assert isinstance(result, CommandError)


# --- overdue holds -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("query", "names"),
    [
        (GetLock(name("a")), [name("a")]),
        (check_token("a", 1), [name("a")]),
        (GetBackoff(name("a")), [name("a")]),
        (GetString(name("a")), [name("a")]),
        (GetTtl(name("a"), 1), [name("a")]),
        (GetType(name("a")), [name("a")]),
        (Dump(name("a")), [name("a")]),
        (Exists((name("b"), name("a"))), [name("a")]),
        (GetLock(name("b")), None),
        (check_token("b", 2), None),
        (GetBackoff(name("b")), None),
        (ListLocks(0), []),
        (GetStats(), []),
        (DbSize(0), []),
    ],
)
def test_query_on_overdue_hold_is_deferred_until_expiry_applies(
    fixture: Fixture, query: Query, names: list[bytes] | None
) -> None:
    assert fixture.finish(fixture.ask((ONE, query)), 99) is None
    [(client, before)] = fixture.take()
    assert client is ONE
    assert fixture.finish(fixture.ask((ONE, query)), 100) == names
    if names is None:
        assert not fixture.reads.has_deferred
        assert len(fixture.take()) == 1
        return
    assert fixture.reads.has_deferred
    assert fixture.take() == []
    fixture.settle(100)
    [(client, after)] = fixture.take()
    assert client is ONE
    assert after == evaluate(fixture.table, query, TimestampMs(100))
    assert after != before
    assert not fixture.reads.has_deferred


def test_entry_before_deadline_leaves_query_deferred(fixture: Fixture) -> None:
    fixture.finish(fixture.ask((ONE, check_token("a", 1))), 150)
    fixture.settle(99)
    assert fixture.take() == []
    fixture.settle(150)
    assert fixture.take() == [(ONE, 0)]


def test_deferred_query_delays_only_its_own_client(fixture: Fixture) -> None:
    read = fixture.ask(
        (ONE, check_token("b", 2)),
        (ONE, check_token("a", 1)),
        (ONE, check_token("b", 2)),
        (TWO, check_token("b", 2)),
    )
    assert fixture.finish(read, 100) == [name("a")]
    assert fixture.take() == [(ONE, 1), (TWO, 1)]
    assert fixture.finish(fixture.ask((ONE, DbSize(1)), (TWO, check_token("b", 9))), 101) == []
    assert fixture.take() == [(TWO, 0)], "of a later round too"
    fixture.settle(101)
    assert fixture.take() == [(ONE, 0), (ONE, 1), (ONE, 0)]


def test_round_reports_all_its_overdue_locks(fixture: Fixture) -> None:
    fixture.apply(0, acquire("c", ttl_ms=50))
    read = fixture.ask((ONE, check_token("a", 1)), (TWO, check_token("c", 3)), (ONE, GetStats()))
    assert fixture.finish(read, 100) == [name("a"), name("c")]


def test_round_reports_each_overdue_lock_once(fixture: Fixture) -> None:
    read = fixture.ask(
        (ONE, check_token("a", 1)), (TWO, GetLock(name("a"))), (TWO, check_token("a", 2))
    )
    assert fixture.finish(read, 100) == [name("a")]


def test_overdue_locks_per_entry_are_limited(fixture: Fixture) -> None:
    """The entry must fit into a message. The remaining holds expire normally."""
    names = [
        name(f"{at:0{limits.KEY_BYTES_MAX}}") for at in range(limits.OVERDUE_LOCKS_PER_ENTRY + 1)
    ]
    fixture.apply(0, *(Acquire(each, b"me", 50) for each in names))
    every = MGet(tuple(names))
    assert fixture.finish(fixture.ask((ONE, every), (TWO, every)), 99) == names[:-1]
    settle = ExpireOverdue(tuple(names[:-1]))
    assert len(encode_batch([settle])) <= PAYLOAD_BYTES_MAX
    fixture.apply(99, settle)
    fixture.settle(99)
    assert [client for client, _ in fixture.take()] == [ONE, TWO]


def test_leadership_loss_requeues_all_queries_in_order(fixture: Fixture) -> None:
    deferred = [(ONE, check_token("a", 1)), (ONE, check_token("b", 2))]
    fixture.finish(fixture.ask(*deferred), 100)
    first = fixture.ask((ONE, check_token("b", 3)), (TWO, check_token("b", 4)))
    second = fixture.ask((ONE, check_token("b", 5)))
    fixture.reads.queued.append((ONE, GetStats()))
    fixture.reads.requeue_all()
    assert fixture.reads.queued == [
        *deferred,
        (ONE, check_token("b", 3)),
        (TWO, check_token("b", 4)),
        (ONE, check_token("b", 5)),
        (ONE, GetStats()),
    ]
    fixture.settle(100)
    for read in (first, second):
        assert fixture.finish(read, 100) is None
    assert fixture.take() == []


def test_deferred_stats_include_the_expiry(fixture: Fixture) -> None:
    fixture.finish(fixture.ask((ONE, GetStats())), 100)
    fixture.settle(100)
    [(_, stats)] = fixture.take()
    assert isinstance(stats, Stats)
    assert (stats.active_locks, stats.expired) == (1, 1)


def test_read_waits_for_incrementally_applied_entry(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A turn that uses up its apply budget leaves the rest, and the reads behind it, to later turns."""
    monkeypatch.setattr(limits, "KEEPALIVE_HOLDS_PER_YIELD", 1)
    server = Server().lead()
    server.do(*(acquire(key) for key in "abc"))
    owner, reader = Caller(), Caller()
    server.node.submit(owner, [KeepAlive(b"me", 60_000)])
    late_turn(server)
    server.node.submit_query(reader, GetLock(name("c")))
    late_turn(server)
    late_turn(server)
    assert (owner.take(), reader.take()) == ([], [])
    late_turn(server)
    late_turn(server)
    assert owner.take() == [KeepAliveResult(3)]
    [lock] = reader.take()
    assert lock.ttl_ms == 60_000


def test_internal_error_fails_only_that_query(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise KeyError("a fault")

    server = Server().lead()
    server.do(acquire("a"))
    monkeypatch.setattr("resplock.node.requests.reads.queries.evaluate", fail)
    found = server.look(GetLock(name("a")))
    assert isinstance(found, CommandError)
    assert found.text == "internal error (this is a bug, please report it): KeyError: 'a fault'"
    assert [type(fault) for fault in server.node.take_query_errors()] == [KeyError]
    assert server.node.take_query_errors() == []
    monkeypatch.undo()
    assert not isinstance(server.look(GetLock(name("a"))), CommandError)
