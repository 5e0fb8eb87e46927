"""Reads through a follower: a slow one delays only its own connection, whose results stay in order."""

import pytest

from resplock import limits
from resplock.node.batches import Replies
from resplock.node.requests.forwarded_queries import ForwardedQueries
from resplock.operations import DbSize, Exists, Number
from tests.unit.node.servers import Caller, Trio, acquire, name

PERMANENT = Exists((name("permanent"),))


@pytest.fixture
def expiring(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> Trio:
    """A cluster with overdue keys, which take over a second to expire."""
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 1)
    keys = [acquire(f"{number}", ttl_ms=100) for number in range(100)]
    trio["n1"].node.submit(None, [acquire("permanent", ttl_ms=0), *keys])
    trio.pass_time(200)
    return trio


def test_dbsize_delays_no_other_connection(expiring: Trio) -> None:
    """H17."""
    monitor, other, node = Caller(), Caller(), expiring["n2"].node
    node.submit_query(monitor, DbSize(0))
    node.submit_query(other, PERMANENT)
    expiring.pass_time(100)
    assert (monitor.take(), other.take()) == ([], [Number(1)])
    expiring.pass_time(5_000)
    assert monitor.take() == [1]
    assert not node.has_pending_work


@pytest.mark.parametrize("is_one_turn", [False, True])
def test_pipeline_around_dbsize_keeps_its_order(expiring: Trio, is_one_turn: bool) -> None:
    monitor, follower = Caller(), expiring["n2"]
    many = 3 * limits.READS_FORWARDED_MAX
    for query in (*[Exists((name("none"),))] * many, DbSize(0), *[Exists((name("99"),))] * many):
        follower.node.submit_query(monitor, query)
        if not is_one_turn:
            follower.turn()
    expiring.pass_time(100)
    assert monitor.take() == [Number(0)] * many
    expiring.pass_time(5_000)
    assert monitor.take() == [1, *[Number(0)] * many]


def test_slow_read_is_repeated_on_next_leader(expiring: Trio) -> None:
    monitor = Caller()
    expiring["n2"].node.submit_query(monitor, DbSize(0))
    expiring.pass_time(100)
    expiring["n1"].node.core.step_down()
    expiring.pass_time(8_000)
    assert monitor.take() == [1]


def test_only_reply_that_overtakes_its_own_lane_reveals_loss() -> None:
    serials = iter(range(1, 100))
    queries, slow, fast = ForwardedQueries(lambda: next(serials)), Caller(), Caller()
    pending = (slow, DbSize(0)), (fast, PERMANENT), (slow, PERMANENT), (fast, PERMANENT)
    messages = [message for each in pending for message in queries.add([each])]
    assert [queries.is_next(each.serial) for each in messages] == [True, True, False, False]
    replies: Replies = []
    for each in messages:
        queries.complete(each.serial, [Number(1)], replies)
    assert [client for client, _ in replies] == [slow, fast, slow, fast]
    assert [each.lane for each in queries.add([(slow, PERMANENT)])] == [0], "its lane has ended"
