"""A node reports to the log whether popped items were claimed, delivered or returned."""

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
from resplock.state.components.pop_records import Delivery
from tests.unit.node.blocking.waiters_harness import (
    INCARNATION,
    N1,
    N2,
    NOW_MS,
    ONE,
    TWO,
    FakeClient,
    WaitersHarness,
)
from tests.unit.node.servers import name

LATER_MS = NOW_MS + 10 * ITEM_REPORT_INTERVAL_MS


@pytest.fixture
def node() -> WaitersHarness:
    return WaitersHarness()


def popped(
    node: WaitersHarness,
    client: FakeClient,
    result: Answer,
    *,
    wait_ms: int = 0,
    is_applied: bool = True,
) -> None:
    """Deliver the leader's result for a client's BLPOP."""
    run = Batch()
    run.add(client, [BlockingPop((name("a"),), True, wait_ms, client=client.id)])
    node.answers += node.waiters.route_results(run, [result], is_applied=is_applied)


def taken(ticket: int) -> BlockingPopResult:
    return BlockingPopResult(name("a"), b"x", ticket)


def end_of(ticket: int, client: FakeClient) -> WaitEnded:
    return WaitEnded(ticket, client.id, taken(ticket), (name("a"),), b"", b"")


def reports(node: WaitersHarness, result: Any = None) -> list[Any]:
    """Return the reports that are due for the log, and complete them with `result`."""
    operations = node.told()
    node.disconnects.deliver([result or Done()] * len(operations))
    return operations


def test_item_is_claimed_before_delivery_and_reported_after(node: WaitersHarness) -> None:
    popped(node, ONE, Blocked(11))
    assert not node.waiters.on_waits_ended([ItemOffered(11, ONE.id)], last_serial=0)
    assert node.take() == []
    assert reports(node) == [ReportDeliveries(claimed=(11,))]
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    assert node.take() == [(ONE, [taken(11)])]
    assert reports(node) == [], "the table may forget the item at any time"
    node.disconnects.tick(LATER_MS)
    assert reports(node) == [ReportDeliveries(delivered=(11,))]
    node.disconnects.tick(2 * LATER_MS)
    assert reports(node) == []


def test_item_can_be_returned_after_delayed_reply(node: WaitersHarness) -> None:
    popped(node, ONE, taken(11))
    for number in range(1, 4):
        node.disconnects.tick(number * LATER_MS)
    assert node.take() == [(ONE, [taken(11)])]
    node.disconnects.return_item(11)
    node.disconnects.tick(4 * LATER_MS)
    assert reports(node) == [ReportDeliveries(returned=(11,))]


def test_unapplied_claims_and_returns_count_as_pending(node: WaitersHarness) -> None:
    popped(node, ONE, Blocked(11))
    node.waiters.on_waits_ended([ItemOffered(11, ONE.id)], last_serial=0)
    assert len(node.disconnects) == 1
    assert reports(node) == [ReportDeliveries(claimed=(11,))]
    assert len(node.disconnects) == 1, "the claim is logged, and not applied here"
    node.disconnects.return_item(12)
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    assert len(node.disconnects) == 1
    assert node.told() == [ReportDeliveries(returned=(12,))]
    assert len(node.disconnects) == 1
    node.disconnects.deliver([Done()])
    assert len(node.disconnects) == 0


def test_offers_to_other_nodes_or_incarnations_are_not_claimed(node: WaitersHarness) -> None:
    assert node.waiters.on_waits_ended([ItemOffered(11, ClientId(N2, 5, 1))], last_serial=0)
    assert not node.waiters.on_waits_ended(
        [ItemOffered(12, ClientId(N1, INCARNATION - 1, 1))], last_serial=0
    )
    assert reports(node) == []


def test_item_for_disconnected_client_is_returned(node: WaitersHarness) -> None:
    popped(node, ONE, Blocked(11))
    node.waiters.on_waits_ended([ItemOffered(11, ONE.id)], last_serial=0)
    assert reports(node) == [ReportDeliveries(claimed=(11,))]
    node.leave(ONE)
    assert reports(node) == [Disconnect((ONE.id,))]
    node.waiters.on_waits_ended([end_of(11, ONE), ItemOffered(12, ONE.id)], last_serial=0)
    assert reports(node) == [ReportDeliveries(returned=(11, 12))]
    assert node.take() == []


def test_report_is_retried_until_applied(node: WaitersHarness) -> None:
    node.waiters.on_waits_ended([ItemOffered(11, ONE.id)], last_serial=0)
    assert reports(node, NoLeader()) == [ReportDeliveries(claimed=(11,))]
    assert reports(node) == [], "not before the next tick"
    node.disconnects.tick(NOW_MS)
    assert reports(node, InDoubt()) == [ReportDeliveries(claimed=(11,))]
    node.disconnects.tick(NOW_MS)
    assert reports(node) == [ReportDeliveries(claimed=(11,))]


def test_item_popped_without_blocking_is_delivered_once(node: WaitersHarness) -> None:
    """The leader's reply may arrive before or after this node applies the entry."""
    popped(node, ONE, taken(11))
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    node.waiters.on_waits_ended([end_of(12, TWO)], last_serial=4)
    popped(node, TWO, taken(12), is_applied=False)
    assert node.take() == [(ONE, [taken(11)]), (TWO, [taken(12)])]
    node.waiters.tick(LATER_MS, oldest=0)
    node.disconnects.tick(LATER_MS)
    node.disconnects.tick(2 * LATER_MS)
    assert reports(node) == [ReportDeliveries(delivered=(11, 12))]


def test_item_whose_reply_was_lost_is_returned(node: WaitersHarness) -> None:
    """Its client got InDoubt, and will never receive it."""
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    node.waiters.on_waits_ended([end_of(12, TWO)], last_serial=4)
    assert reports(node) == [ReportDeliveries(returned=(11,))]
    node.waiters.tick(LATER_MS, oldest=5)
    assert reports(node) == [ReportDeliveries(returned=(12,))]


def test_item_can_be_returned_before_reply_is_sent(node: WaitersHarness) -> None:
    popped(node, ONE, taken(11))
    node.disconnects.tick(LATER_MS)
    node.disconnects.return_item(11)
    node.disconnects.tick(2 * LATER_MS)
    assert reports(node) == [ReportDeliveries(returned=(11,))]


def test_snapshot_resumes_pending_deliveries(node: WaitersHarness) -> None:
    popped(node, ONE, Blocked(8))
    popped(node, TWO, Blocked(9))
    table = node.table(9)
    for ticket, client, is_claimed in ((8, ONE, True), (9, TWO, False)):
        delivery = Delivery(ticket, client.id, name("a"), b"x", True, 0, is_claimed)
        table.blocked_pops.put_delivery(delivery)
    node.waiters.set_table(table, last_serial=0)
    assert node.take() == [(ONE, [taken(8)])]
    assert reports(node) == [ReportDeliveries(claimed=(9,))]
    node.waiters.set_table(table, last_serial=0)
    assert node.take() == [], "the table does not know yet that the client has its item"


def test_wait_without_timeout_never_becomes_in_doubt(node: WaitersHarness) -> None:
    popped(node, ONE, Blocked(11))
    popped(node, TWO, Blocked(12), wait_ms=500)
    node.waiters.tick(10**12, oldest=0)
    assert node.take() == [(TWO, [InDoubt()])]


def test_items_per_report_are_limited(node: WaitersHarness) -> None:
    tickets = range(1, ITEMS_PER_REPORT + 2)
    node.waiters.on_waits_ended([ItemOffered(ticket, ONE.id) for ticket in tickets], last_serial=0)
    assert [len(report.claimed) for report in reports(node)] == [ITEMS_PER_REPORT]
    assert reports(node) == [ReportDeliveries(claimed=(ITEMS_PER_REPORT + 1,))]
