"""A node's blocked clients: each wait gets exactly one reply, matched by its ticket."""

from typing import Any

import pytest

from resplock import limits
from resplock.node.batches import Batch, Client
from resplock.node.cluster.failure_detector import FailureDetector
from resplock.node.cluster.peers import PeerLink, RemoteBatch
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireOptions,
    Answer,
    Blocked,
    Busy,
    ClientId,
    Disconnect,
    Done,
    Granted,
    InDoubt,
    Moved,
    NodeGone,
    NoLeader,
    RevokeUndelivered,
    Unblocked,
    WaitEnded,
    encode_batch,
)
from resplock.types import LockName, NodeId
from tests.unit.node.blocking.waiters_harness import (
    INCARNATION,
    N1,
    N2,
    NOW_MS,
    ONE,
    PATIENCE_MS,
    TWO,
    FakeClient,
    WaitersHarness,
    wait_of,
)
from tests.unit.node.servers import name

GRANTED = Granted(70, 1_000)


def end_of(
    ticket: int, client: FakeClient | None, outcome: Answer = GRANTED, request: bytes = b""
) -> WaitEnded:
    return WaitEnded(ticket, client.id if client else None, outcome, (name("a"),), b"me", request)


def revocation(request: bytes = b"") -> RevokeUndelivered:
    return RevokeUndelivered((name("a"),), b"me", GRANTED.version, request)


@pytest.fixture
def node() -> WaitersHarness:
    return WaitersHarness()


# --- ended waits ----------------------------------------------------------------------------------


def test_ended_wait_replies_once_to_its_ticket(node: WaitersHarness) -> None:
    node.blocks(ONE, 11)
    node.blocks(TWO, 12)
    assert node.take() == []
    assert len(node.waiters) == 2
    assert not node.waiters.on_waits_ended([end_of(12, TWO, Unblocked())], last_serial=0)
    assert node.take() == [(TWO, [Unblocked()])]
    node.waiters.on_waits_ended([end_of(12, TWO), end_of(11, ONE)], last_serial=0)
    assert node.take() == [(ONE, [GRANTED])], "once"


def test_non_blocked_results_pass_through_in_order(node: WaitersHarness) -> None:
    run = Batch()
    run.add(TWO, [Acquire(name("a"), b"you")] * 2)
    run.add(ONE, [wait_of(ONE)])
    run.add(TWO, [wait_of(TWO)])
    results = [Granted(1, 5), Granted(2, 5), Blocked(13), GRANTED]
    assert list(node.waiters.route_results(run, results, is_applied=True)) == [
        (TWO, results[:2]),
        (TWO, [GRANTED]),
    ]


def test_blocked_result_is_passed_on_to_forwarding_follower(node: WaitersHarness) -> None:
    """The follower learns the end of the wait when it applies the log."""
    outbox: list[Any] = []
    remote: Client = RemoteBatch(PeerLink(N2, 1, outbox), 5)
    run = Batch()
    run.add(remote, [wait_of(ONE)])
    run.add(ONE, [wait_of(ONE)])
    [(client, results)] = node.waiters.route_results(
        run, [Blocked(13), Blocked(14)], is_applied=True
    )
    assert (client, results) == (remote, [Blocked(13)])
    assert len(node.waiters) == 1


def test_ended_waits_of_other_nodes_or_incarnations_are_ignored(node: WaitersHarness) -> None:
    elsewhere = WaitEnded(11, ClientId(N2, 5, 1), GRANTED, (name("a"),), b"me", b"")
    former = WaitEnded(12, ClientId(N1, INCARNATION - 1, 1), GRANTED, (name("a"),), b"me", b"")
    nobody = end_of(13, None)
    assert node.waiters.on_waits_ended([elsewhere], last_serial=9)
    assert not node.waiters.on_waits_ended([former, nobody], last_serial=9)
    node.blocks(ONE, 12, is_applied=False)
    assert node.take() == [], "the end of a former life's wait is none of this one's"


def test_wait_may_end_before_blocked_reply_arrives(node: WaitersHarness) -> None:
    node.waiters.on_waits_ended([end_of(9, ONE)], last_serial=4)
    assert node.take() == []
    node.blocks(ONE, 9, is_applied=False)
    assert node.take() == [(ONE, [GRANTED])]
    assert len(node.waiters) == 0


def test_early_wait_result_is_kept_only_for_pending_requests(node: WaitersHarness) -> None:
    node.waiters.on_waits_ended([end_of(9, ONE)], last_serial=4)
    node.waiters.tick(NOW_MS, oldest=4)
    node.waiters.tick(NOW_MS + 1_000, oldest=5)  # every request up to serial 4 has its reply
    node.blocks(ONE, 9, is_applied=False)
    assert node.take() == [(ONE, [InDoubt()])]
    node.waiters.on_waits_ended([end_of(10, ONE)], last_serial=0)  # no request is in flight
    node.blocks(ONE, 10, is_applied=False)
    assert node.take() == [(ONE, [InDoubt()])]


def test_blocked_reply_may_arrive_before_entry_is_applied(node: WaitersHarness) -> None:
    node.blocks(ONE, 11, is_applied=False)
    assert node.take() == []
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=1)
    assert node.take() == [(ONE, [GRANTED])]


def test_wait_that_ended_within_snapshot_is_in_doubt(node: WaitersHarness) -> None:
    node.blocks(ONE, 8)
    node.blocks(TWO, 9)
    node.waiters.set_table(node.table(9), last_serial=0)
    assert node.take() == [(ONE, [InDoubt()])]
    node.blocks(ONE, 7, is_applied=False)
    assert node.take() == [(ONE, [InDoubt()])], "the answer comes after the snapshot"
    node.waiters.on_waits_ended([end_of(9, TWO)], last_serial=0)
    assert node.take() == [(TWO, [GRANTED])]


def test_wait_is_in_doubt_after_timeout_and_grace(node: WaitersHarness) -> None:
    node.blocks(ONE, 11)
    node.waiters.tick(NOW_MS + 5_000 + PATIENCE_MS - 1, oldest=0)
    assert node.take() == []
    node.waiters.tick(NOW_MS + 5_000 + PATIENCE_MS + 1_000, oldest=0)
    assert node.take() == [(ONE, [InDoubt()])]
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    assert node.take() == []


# --- disconnects ----------------------------------------------------------------------------------


def test_grant_to_disconnected_client_is_revoked(node: WaitersHarness) -> None:
    node.blocks(ONE, 11)
    node.leave(ONE)
    assert node.told() == [Disconnect((ONE.id,))]
    node.waiters.on_waits_ended([end_of(11, ONE, request=b"r")], last_serial=0)
    assert node.take() == []
    node.disconnects.deliver([Done()])
    node.disconnects.tick(NOW_MS)
    assert node.told() == [revocation(b"r")]


def test_disconnected_client_without_grant_revokes_nothing(node: WaitersHarness) -> None:
    node.blocks(ONE, 11)
    node.leave(ONE)
    node.waiters.on_waits_ended([end_of(11, ONE, Unblocked("disconnected"))], last_serial=0)
    assert node.take() == []
    assert node.told() == [Disconnect((ONE.id,))]


def test_grant_is_revoked_if_client_leaves_before_blocked_reply(node: WaitersHarness) -> None:
    """In each order of the disconnect, the end of the wait and the leader's reply."""
    node.leave(ONE)
    node.blocks(ONE, 11, is_applied=False)
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=1)
    assert node.told() == [Disconnect((ONE.id,)), revocation()]
    early = WaitersHarness()
    early.waiters.on_waits_ended([end_of(9, ONE)], last_serial=1)
    early.leave(ONE)
    early.blocks(ONE, 9, is_applied=False)
    assert early.told() == [Disconnect((ONE.id,)), revocation()]
    late = WaitersHarness()
    late.leave(ONE)
    late.waiters.on_waits_ended([end_of(9, ONE)], last_serial=1)
    late.blocks(ONE, 9, is_applied=False)
    assert late.told() == [Disconnect((ONE.id,)), revocation()]
    assert node.take() == early.take() == late.take() == []


def test_lagging_follower_remembers_disconnected_client(node: WaitersHarness) -> None:
    """The leader's reply may arrive long before the follower applies the entry."""
    node.disconnects.tick(NOW_MS)
    node.leave(ONE)
    node.told()
    node.disconnects.deliver([Done()])
    node.disconnects.tick(NOW_MS)
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    assert node.told() == [revocation()]
    node.disconnects.tick(NOW_MS + 2 * limits.FORWARD_TIMEOUT_MS)
    assert ONE.id not in node.disconnects


# --- logging disconnects --------------------------------------------------------------------------


@pytest.mark.parametrize("failure", [InDoubt(), NoLeader(), Busy("full"), Moved(0, "n2:1")])
def test_disconnect_is_retried_until_applied(node: WaitersHarness, failure: Any) -> None:
    node.leave(ONE)
    node.disconnects.add_undelivered(revocation())
    told = node.told()
    assert told == [Disconnect((ONE.id,)), revocation()]
    node.leave(TWO)
    assert not node.disconnects.is_due, "one after the other"
    assert len(node.disconnects) == 2
    node.disconnects.deliver([failure] * 2)
    assert not node.disconnects.is_due, "a little later, or it would be in vain"
    node.disconnects.tick(NOW_MS)
    assert node.told() == [Disconnect((ONE.id, TWO.id)), revocation()]
    node.disconnects.deliver([Done()] * 2)
    node.disconnects.tick(NOW_MS + 10)
    assert not node.disconnects.is_due
    assert len(node.disconnects) == 0


def test_disconnects_and_revocations_per_entry_are_limited(node: WaitersHarness) -> None:
    clients = [FakeClient(serial) for serial in range(limits.DISCONNECTS_PER_COMMAND + 1)]
    for client in clients:
        node.leave(client)
    for _ in range(limits.UNDELIVERED_PER_ENTRY):
        node.disconnects.add_undelivered(revocation())
    first, *rest = node.told()
    assert len(first.clients) == limits.DISCONNECTS_PER_COMMAND
    assert len(rest) == limits.UNDELIVERED_PER_ENTRY - 1
    assert len(node.disconnects) == len(clients)
    node.disconnects.deliver([Done()] * limits.UNDELIVERED_PER_ENTRY)
    node.disconnects.tick(NOW_MS)
    assert node.told() == [Disconnect((clients[-1].id,)), revocation()]


def test_revocation_bytes_per_entry_are_limited(node: WaitersHarness) -> None:
    """They share one entry, which must fit the peer message limit."""
    names = tuple(
        name(f"{at:0{limits.KEY_BYTES_MAX}}") for at in range(limits.ACQUIRE_ALL_KEYS_MAX)
    )
    long = RevokeUndelivered(names, b"me", GRANTED.version)
    for _ in range(limits.UNDELIVERED_PER_ENTRY):
        node.disconnects.add_undelivered(long)
    told = []
    while node.disconnects.is_due:
        told.append(node.told())
        assert len(encode_batch(told[-1])) < 2 * limits.UNDELIVERED_BYTES_PER_ENTRY
        node.disconnects.deliver([Done()] * len(told[-1]))
    assert sum(map(len, told)) == limits.UNDELIVERED_PER_ENTRY


def test_macquire_grant_is_revoked_in_one_command() -> None:
    names: tuple[LockName, ...] = (name("a"), name("b"))
    operation = AcquireAll(names, b"me", options=AcquireOptions(wait_ms=5, client=ONE.id))
    node = WaitersHarness()
    run = Batch()
    run.add(ONE, [operation])
    assert list(node.waiters.route_results(run, [Blocked(11)], is_applied=True)) == []
    node.leave(ONE)
    node.waiters.on_waits_ended([WaitEnded(11, ONE.id, GRANTED, names, b"me", b"")], last_serial=0)
    assert node.told()[1:] == [RevokeUndelivered(names, b"me", GRANTED.version)]


# --- failed nodes ---------------------------------------------------------------------------------


def failed_nodes(
    failure_detector: FailureDetector, now_ms: int, *attached: tuple[str, int], **linked: int
) -> list[Any]:
    lives = [(NodeId(node), life) for node, life in attached]
    return failure_detector.find_failed(
        lives, {NodeId(node): life for node, life in linked.items()}, now_ms
    )


def test_node_without_link_is_declared_gone_after_timeout() -> None:
    failure_detector = FailureDetector(N1, INCARNATION, limits.NODE_GONE_MS)
    assert failed_nodes(failure_detector, 0, ("n1", INCARNATION), ("n2", 5), ("n3", 6), n3=6) == []
    assert failed_nodes(failure_detector, limits.NODE_GONE_MS - 1, ("n2", 5), ("n3", 6), n3=6) == []
    assert failed_nodes(failure_detector, limits.NODE_GONE_MS, ("n2", 5), ("n3", 6), n3=6) == [
        NodeGone(N2, 0)
    ]
    assert failed_nodes(failure_detector, limits.NODE_GONE_MS + 10, ("n2", 5)) == [], (
        "it was just proposed"
    )
    again = 2 * limits.NODE_GONE_MS
    assert failed_nodes(failure_detector, again, ("n2", 5)) == [NodeGone(N2, 0)], "that was lost"


def test_reconnect_resets_node_gone_timeout() -> None:
    failure_detector = FailureDetector(N1, INCARNATION, limits.NODE_GONE_MS)
    assert failed_nodes(failure_detector, 0, ("n2", 5)) == []
    assert failed_nodes(failure_detector, 2_000, ("n2", 5), n2=5) == []
    assert failed_nodes(failure_detector, 2_010, ("n2", 5)) == []
    assert failed_nodes(failure_detector, limits.NODE_GONE_MS + 500, ("n2", 5)) == []


def test_known_restart_ends_old_incarnation_immediately() -> None:
    failure_detector = FailureDetector(N1, INCARNATION, limits.NODE_GONE_MS)
    assert failed_nodes(failure_detector, 0, ("n2", 5)) == []
    failure_detector.on_restart(N2, 5)
    assert failed_nodes(failure_detector, 5, ("n2", 5), n2=6) == [], "the handshake may be late"
    failure_detector.on_reply(N2)
    assert failed_nodes(failure_detector, 10, ("n2", 5), ("n2", 6), n2=6) == [NodeGone(N2, 6)]


def test_link_with_other_incarnation_does_not_prove_restart() -> None:
    """The link may be a broken old one, while the new incarnation attached clients under another leader."""
    failure_detector = FailureDetector(N1, INCARNATION, limits.NODE_GONE_MS)
    assert failed_nodes(failure_detector, 0, ("n2", 6), n2=5) == []
    assert failed_nodes(failure_detector, 100, ("n2", 6), n2=6) == []
    assert failed_nodes(failure_detector, 200, ("n2", 6), n2=5) == []
    late = 200 + limits.NODE_GONE_MS
    assert failed_nodes(failure_detector, late, ("n2", 6), n2=5) == [NodeGone(N2, 5)]


def test_own_earlier_incarnation_is_gone_immediately() -> None:
    failure_detector = FailureDetector(N1, INCARNATION, limits.NODE_GONE_MS)
    assert failed_nodes(failure_detector, 0, ("n1", INCARNATION - 1), ("n1", INCARNATION)) == [
        NodeGone(N1, INCARNATION)
    ]


def test_reset_restarts_node_gone_timeout() -> None:
    failure_detector = FailureDetector(N1, INCARNATION, limits.NODE_GONE_MS)
    assert failed_nodes(failure_detector, 0, ("n2", 5)) == []
    failure_detector.reset()
    assert failed_nodes(failure_detector, limits.NODE_GONE_MS, ("n2", 5)) == []
    assert failed_nodes(failure_detector, 2 * limits.NODE_GONE_MS, ("n2", 5)) == [NodeGone(N2, 0)]


def test_request_between_two_searches_restarts_node_gone_timeout() -> None:
    failure_detector = FailureDetector(N1, INCARNATION, limits.NODE_GONE_MS)
    assert failed_nodes(failure_detector, 0, ("n2", 5)) == []
    failure_detector.on_request(N2, 5)
    assert failed_nodes(failure_detector, limits.NODE_GONE_MS, ("n2", 5)) == []
