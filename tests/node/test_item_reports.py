"""What a node says of the items that were taken from lists for its clients."""

from __future__ import annotations

from typing import Any

import pytest

from resplock.limits import ITEM_REPORT_INTERVAL_MS, ITEMS_PER_REPORT
from resplock.node.batches import Batch
from resplock.operations import (
    Answer,
    Blocked,
    BlockingPop,
    BlockingPopResult,
    ClientId,
    Disconnect,
    Done,
    InDoubt,
    ItemOffered,
    NoLeader,
    ReportDeliveries,
    WaitEnded,
)
from resplock.state.blocked_pops import Delivery
from tests.node.servers import name
from tests.node.test_waiters import LIFE, N1, N2, NOW_MS, ONE, TWO, Fixture, Somebody

LATER_MS = NOW_MS + 10 * ITEM_REPORT_INTERVAL_MS


@pytest.fixture
def node() -> Fixture:
    return Fixture()


def asks(
    node: Fixture, somebody: Somebody, result: Answer, *, wait_ms: int = 0, is_applied: bool = True
) -> None:
    """A client's BLPOP has this result from the leader."""
    run = Batch()
    run.add(somebody, [BlockingPop((name("a"),), True, wait_ms, client=somebody.id)])
    node.answers += node.waiters.route_results(run, [result], is_applied=is_applied)


def taken(ticket: int) -> BlockingPopResult:
    return BlockingPopResult(name("a"), b"x", ticket)


def end_of(ticket: int, somebody: Somebody) -> WaitEnded:
    return WaitEnded(ticket, somebody.id, taken(ticket), (name("a"),), b"", b"")


def told(node: Fixture, result: Any = None) -> list[Any]:
    """What the log is to be told, and the result that it comes to."""
    operations = node.told()
    node.disconnects.deliver([result or Done()] * len(operations))
    return operations


def test_an_item_is_claimed_before_its_client_gets_it(node: Fixture) -> None:
    asks(node, ONE, Blocked(11))
    assert not node.waiters.on_waits_ended([ItemOffered(11, ONE.id)], last_serial=0)
    assert node.take() == []
    assert told(node) == [ReportDeliveries(claimed=(11,))]
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    assert node.take() == [(ONE, [taken(11)])]
    assert told(node) == [], "the table may forget the item at any time"
    node.disconnects.tick(LATER_MS)
    assert told(node) == [ReportDeliveries(delivered=(11,))]
    node.disconnects.tick(2 * LATER_MS)
    assert told(node) == []


def test_an_item_can_be_returned_however_long_its_reply_was_delayed(node: Fixture) -> None:
    asks(node, ONE, taken(11))
    for number in range(1, 4):
        node.disconnects.tick(number * LATER_MS)
    assert node.take() == [(ONE, [taken(11)])]
    node.disconnects.return_item(11)
    node.disconnects.tick(4 * LATER_MS)
    assert told(node) == [ReportDeliveries(returned=(11,))]


def test_a_node_that_stops_knows_what_it_has_to_return(node: Fixture) -> None:
    asks(node, ONE, Blocked(11))
    node.waiters.on_waits_ended([ItemOffered(11, ONE.id)], last_serial=0)
    assert len(node.disconnects) == 1
    assert told(node) == [ReportDeliveries(claimed=(11,))]
    assert len(node.disconnects) == 1, "the claim is logged, and not applied here"
    node.disconnects.return_item(12)
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    assert len(node.disconnects) == 1
    assert node.told() == [ReportDeliveries(returned=(12,))]
    assert len(node.disconnects) == 1
    node.disconnects.deliver([Done()])
    assert len(node.disconnects) == 0


def test_offers_to_other_nodes_and_former_lives_are_not_claimed(node: Fixture) -> None:
    assert node.waiters.on_waits_ended([ItemOffered(11, ClientId(N2, 5, 1))], last_serial=0)
    assert not node.waiters.on_waits_ended(
        [ItemOffered(12, ClientId(N1, LIFE - 1, 1))], last_serial=0
    )
    assert told(node) == []


def test_an_item_for_a_client_that_has_gone_returns(node: Fixture) -> None:
    asks(node, ONE, Blocked(11))
    node.waiters.on_waits_ended([ItemOffered(11, ONE.id)], last_serial=0)
    assert told(node) == [ReportDeliveries(claimed=(11,))]
    node.leave(ONE)
    assert told(node) == [Disconnect((ONE.id,))]
    node.waiters.on_waits_ended([end_of(11, ONE), ItemOffered(12, ONE.id)], last_serial=0)
    assert told(node) == [ReportDeliveries(returned=(11, 12))]
    assert node.take() == []


def test_a_report_is_repeated_until_it_is_applied(node: Fixture) -> None:
    node.waiters.on_waits_ended([ItemOffered(11, ONE.id)], last_serial=0)
    assert told(node, NoLeader()) == [ReportDeliveries(claimed=(11,))]
    assert told(node) == [], "not before the next tick"
    node.disconnects.tick(NOW_MS)
    assert told(node, InDoubt()) == [ReportDeliveries(claimed=(11,))]
    node.disconnects.tick(NOW_MS)
    assert told(node) == [ReportDeliveries(claimed=(11,))]


def test_an_item_that_was_there_is_delivered_once(node: Fixture) -> None:
    """The leader answers, and this node applies the entry before or after that."""
    asks(node, ONE, taken(11))
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    node.waiters.on_waits_ended([end_of(12, TWO)], last_serial=4)
    asks(node, TWO, taken(12), is_applied=False)
    assert node.take() == [(ONE, [taken(11)]), (TWO, [taken(12)])]
    node.waiters.tick(LATER_MS, oldest=0)
    node.disconnects.tick(LATER_MS)
    node.disconnects.tick(2 * LATER_MS)
    assert told(node) == [ReportDeliveries(delivered=(11, 12))]


def test_an_item_whose_answer_was_lost_returns(node: Fixture) -> None:
    """Its client was told InDoubt, and will not get it."""
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    node.waiters.on_waits_ended([end_of(12, TWO)], last_serial=4)
    assert told(node) == [ReportDeliveries(returned=(11,))]
    node.waiters.tick(LATER_MS, oldest=5)
    assert told(node) == [ReportDeliveries(returned=(12,))]


def test_a_connection_may_say_later_that_it_was_closed(node: Fixture) -> None:
    asks(node, ONE, taken(11))
    node.disconnects.tick(LATER_MS)
    node.disconnects.return_item(11)
    node.disconnects.tick(2 * LATER_MS)
    assert told(node) == [ReportDeliveries(returned=(11,))]


def test_a_snapshot_shows_what_is_on_its_way(node: Fixture) -> None:
    asks(node, ONE, Blocked(8))
    asks(node, TWO, Blocked(9))
    table = node.table(9)
    for ticket, somebody, is_claimed in ((8, ONE, True), (9, TWO, False)):
        delivery = Delivery(ticket, somebody.id, name("a"), b"x", True, 0, is_claimed)
        table.blocked_pops.put_delivery(delivery)
    node.waiters.set_table(table, last_serial=0)
    assert node.take() == [(ONE, [taken(8)])]
    assert told(node) == [ReportDeliveries(claimed=(9,))]
    node.waiters.set_table(table, last_serial=0)
    assert node.take() == [], "the table does not know yet that the client has its item"


def test_a_wait_without_a_timeout_is_never_given_up(node: Fixture) -> None:
    asks(node, ONE, Blocked(11))
    asks(node, TWO, Blocked(12), wait_ms=500)
    node.waiters.tick(10**12, oldest=0)
    assert node.take() == [(TWO, [InDoubt()])]


def test_a_report_has_a_bound(node: Fixture) -> None:
    tickets = range(1, ITEMS_PER_REPORT + 2)
    node.waiters.on_waits_ended([ItemOffered(ticket, ONE.id) for ticket in tickets], last_serial=0)
    assert [len(report.claimed) for report in told(node)] == [ITEMS_PER_REPORT]
    assert told(node) == [ReportDeliveries(claimed=(ITEMS_PER_REPORT + 1,))]
