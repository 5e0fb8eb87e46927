"""Peers as clients: each request gets one reply, in order, on the link that sent it."""

import pytest

from resplock import limits
from resplock.node.cluster.peers import PeerLink, RemoteBatch, ReplyTimeout
from resplock.node.messages import NodeMessage, NotProposed, Results
from resplock.operations import Done, Granted
from resplock.types import NodeId

N2 = NodeId("n2")


class Fixture:
    def __init__(self) -> None:
        self.outbox: list[tuple[NodeId, NodeMessage]] = []
        self.link = PeerLink(N2, 7, self.outbox)

    def take(self) -> list[NodeMessage]:
        assert all(peer == N2 for peer, _ in self.outbox)
        sent = [message for _, message in self.outbox]
        self.outbox.clear()
        return sent


@pytest.fixture
def fixture() -> Fixture:
    return Fixture()


def test_batch_results_are_sent_in_one_message(fixture: Fixture) -> None:
    run = RemoteBatch(fixture.link, 9)
    run.deliver([Granted(1, 5), Done()])
    assert fixture.take() == [Results(9, [Granted(1, 5), Done()])]


def test_rejected_batch_is_reported_as_not_proposed(fixture: Fixture) -> None:
    RemoteBatch(fixture.link, 9).reject()
    assert fixture.take() == [NotProposed(9)]


def test_replies_to_broken_link_are_dropped(fixture: Fixture) -> None:
    run, reads = RemoteBatch(fixture.link, 9), fixture.link.expect_reads(0, 10, 1)
    fixture.link.is_up = False
    run.deliver([Done()])
    run.reject()
    reads.deliver([1])
    fixture.link.reject_reads()
    assert fixture.take() == []


def test_abort_sends_nothing_to_peer(fixture: Fixture) -> None:
    RemoteBatch(fixture.link, 9).abort()
    fixture.link.expect_reads(0, 10, 1).abort()
    assert fixture.take() == []


# --- queries -------------------------------------------------------------------------------------


def test_query_results_of_one_message_are_sent_together(fixture: Fixture) -> None:
    reads = fixture.link.expect_reads(0, 9, 3)
    reads.deliver([1])
    reads.deliver([None])
    assert fixture.take() == []
    reads.deliver([2])
    assert fixture.take() == [Results(9, [1, None, 2])]


def test_query_results_are_split_by_request_message(fixture: Fixture) -> None:
    for serial, count in ((9, 2), (10, 1), (11, 2)):
        reads = fixture.link.expect_reads(0, serial, count)
    reads.deliver([1, 2, 3, 4])
    assert fixture.take() == [Results(9, [1, 2]), Results(10, [3])]
    reads.deliver([5])
    assert fixture.take() == [Results(11, [4, 5])]


def test_pending_queries_are_returned_once(fixture: Fixture) -> None:
    reads = fixture.link.expect_reads(0, 9, 1)
    reads.expect(10, 2)
    reads.deliver([1, 2])
    fixture.link.reject_reads()
    fixture.link.reject_reads()
    assert fixture.take() == [Results(9, [1]), NotProposed(10)]


def test_late_result_of_returned_query_is_dropped(
    fixture: Fixture,
) -> None:
    before = fixture.link.expect_reads(0, 9, 1)
    fixture.link.reject_reads()
    after = fixture.link.expect_reads(0, 10, 1)
    before.deliver(["late"])
    after.deliver([1])
    assert fixture.take() == [NotProposed(9), Results(10, [1])]


# --- reply timeout --------------------------------------------------------------------------------


def test_oldest_request_is_overdue_after_forward_timeout() -> None:
    awaited, patience_ms = ReplyTimeout(), limits.FORWARD_TIMEOUT_MS
    assert not awaited.is_overdue(1, 5_000)
    assert not awaited.is_overdue(1, 5_000 + patience_ms - 1)
    assert awaited.is_overdue(1, 5_000 + patience_ms)


def test_any_reply_restarts_reply_timeout() -> None:
    awaited, patience_ms = ReplyTimeout(), limits.FORWARD_TIMEOUT_MS
    assert not awaited.is_overdue(1, 5_000)
    assert not awaited.is_overdue(2, 5_000 + patience_ms)
    assert not awaited.is_overdue(0, 5_000 + 2 * patience_ms)
    assert not awaited.is_overdue(0, 5_000 + 9 * patience_ms)
    assert not awaited.is_overdue(3, 5_000 + 9 * patience_ms)
