"""The rules of waiting: each wait that this node is told of is answered once, by its ticket."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from resplock import limits
from resplock.node.batches import Batch, Client, Replies
from resplock.node.disconnects import Disconnects
from resplock.node.failure_detector import FailureDetector
from resplock.node.peers import PeerLink, RemoteBatch
from resplock.node.waiters import Waiters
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
from resplock.state.blocked_pops import BlockedPops
from resplock.state.memory import MemoryMeter
from resplock.types import LockName, NodeId
from tests.node.servers import name

N1, N2, N3 = NodeId("n1"), NodeId("n2"), NodeId("n3")
LIFE = 11
GRANTED = Granted(70, 1_000)
PATIENCE_MS = 1_000
NOW_MS = 50_000


class Somebody:
    """A client that is only compared."""

    sender = b""

    def __init__(self, serial: int) -> None:
        self.id = ClientId(N1, LIFE, serial)

    def deliver(self, results: Any) -> None:
        raise AssertionError("it is not called here")

    abort = deliver


ONE, TWO = Somebody(1), Somebody(2)


def wait_of(somebody: Somebody, wait_ms: int = 5_000, request: bytes = b"") -> Acquire:
    options = AcquireOptions(wait_ms=wait_ms, client=somebody.id)
    return Acquire(name("a"), b"me", request=request, options=options)


def end_of(
    ticket: int, somebody: Somebody | None, outcome: Answer = GRANTED, request: bytes = b""
) -> WaitEnded:
    return WaitEnded(
        ticket, somebody.id if somebody else None, outcome, (name("a"),), b"me", request
    )


def given_back(request: bytes = b"") -> RevokeUndelivered:
    return RevokeUndelivered((name("a"),), b"me", GRANTED.version, request)


class Fixture:
    """Waits whose table is a set of tickets."""

    def __init__(self) -> None:
        self.answers: Replies = []
        self.core: Any = SimpleNamespace(id=N1, applied_index=10, is_degraded=False)
        self.disconnects = Disconnects()
        self.waiters = Waiters(
            self.core, LIFE, self.table(), PATIENCE_MS, self.disconnects, self.answers
        )
        self.waiters.now_ms = NOW_MS

    @staticmethod
    def table(*tickets: int) -> Any:
        return SimpleNamespace(
            is_waiting=lambda _, ticket: ticket in tickets,
            unconfirmed_version=lambda _, ticket: 0,
            blocked_pops=BlockedPops(MemoryMeter()),
        )

    def blocks(self, somebody: Somebody, ticket: int, *, is_applied: bool = True) -> None:
        """A client's operation has this ticket."""
        run = Batch()
        run.add(somebody, [wait_of(somebody)])
        self.answers += self.waiters.route_results(run, [Blocked(ticket)], is_applied=is_applied)

    def take(self) -> Replies:
        answers = self.answers[:]
        self.answers.clear()
        self.disconnects.items.mark_sent()
        return answers

    def leave(self, somebody: Somebody) -> None:
        self.disconnects.add(somebody.id)
        self.waiters.on_disconnect(somebody.id)

    def told(self) -> list[Any]:
        """What the log is to be told."""
        return list(self.disconnects.take()) if self.disconnects.is_due else []


@pytest.fixture
def node() -> Fixture:
    return Fixture()


# --- ends ----------------------------------------------------------------------------------------


def test_a_wait_is_answered_by_the_end_of_its_ticket(node: Fixture) -> None:
    node.blocks(ONE, 11)
    node.blocks(TWO, 12)
    assert node.take() == []
    assert len(node.waiters) == 2
    assert not node.waiters.on_waits_ended([end_of(12, TWO, Unblocked())], last_serial=0)
    assert node.take() == [(TWO, [Unblocked()])]
    node.waiters.on_waits_ended([end_of(12, TWO), end_of(11, ONE)], last_serial=0)
    assert node.take() == [(ONE, [GRANTED])], "once"


def test_results_that_are_no_waits_pass_through_in_order(node: Fixture) -> None:
    run = Batch()
    run.add(TWO, [Acquire(name("a"), b"you")] * 2)
    run.add(ONE, [wait_of(ONE)])
    run.add(TWO, [wait_of(TWO)])
    results = [Granted(1, 5), Granted(2, 5), Blocked(13), GRANTED]
    assert list(node.waiters.route_results(run, results, is_applied=True)) == [
        (TWO, results[:2]),
        (TWO, [GRANTED]),
    ]


def test_a_follower_is_told_that_its_client_waits(node: Fixture) -> None:
    """The end comes from its own apply."""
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


def test_ends_of_other_nodes_clients_are_for_them(node: Fixture) -> None:
    elsewhere = WaitEnded(11, ClientId(N2, 5, 1), GRANTED, (name("a"),), b"me", b"")
    former = WaitEnded(12, ClientId(N1, LIFE - 1, 1), GRANTED, (name("a"),), b"me", b"")
    nobody = end_of(13, None)
    assert node.waiters.on_waits_ended([elsewhere], last_serial=9)
    assert not node.waiters.on_waits_ended([former, nobody], last_serial=9)
    node.blocks(ONE, 12, is_applied=False)
    assert node.take() == [], "the end of a former life's wait is none of this one's"


def test_an_end_is_applied_before_the_leader_has_answered(node: Fixture) -> None:
    node.waiters.on_waits_ended([end_of(9, ONE)], last_serial=4)
    assert node.take() == []
    node.blocks(ONE, 9, is_applied=False)
    assert node.take() == [(ONE, [GRANTED])]
    assert len(node.waiters) == 0


def test_an_end_is_kept_until_no_answer_can_name_it(node: Fixture) -> None:
    node.waiters.on_waits_ended([end_of(9, ONE)], last_serial=4)
    node.waiters.tick(NOW_MS, oldest=4)
    node.waiters.tick(NOW_MS + 1_000, oldest=5)  # what was asked up to 4 has its answers
    node.blocks(ONE, 9, is_applied=False)
    assert node.take() == [(ONE, [InDoubt()])]
    node.waiters.on_waits_ended([end_of(10, ONE)], last_serial=0)  # and nothing is asked here
    node.blocks(ONE, 10, is_applied=False)
    assert node.take() == [(ONE, [InDoubt()])]


def test_the_leaders_answer_is_ahead_of_what_is_applied_here(node: Fixture) -> None:
    node.blocks(ONE, 11, is_applied=False)
    assert node.take() == []
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=1)
    assert node.take() == [(ONE, [GRANTED])]


def test_an_end_that_came_in_a_snapshot_is_in_doubt(node: Fixture) -> None:
    node.blocks(ONE, 8)
    node.blocks(TWO, 9)
    node.waiters.set_table(node.table(9), last_serial=0)
    assert node.take() == [(ONE, [InDoubt()])]
    node.blocks(ONE, 7, is_applied=False)
    assert node.take() == [(ONE, [InDoubt()])], "the answer comes after the snapshot"
    node.waiters.on_waits_ended([end_of(9, TWO)], last_serial=0)
    assert node.take() == [(TWO, [GRANTED])]


def test_a_wait_without_an_end_is_in_doubt_at_last(node: Fixture) -> None:
    node.blocks(ONE, 11)
    node.waiters.tick(NOW_MS + 5_000 + PATIENCE_MS - 1, oldest=0)
    assert node.take() == []
    node.waiters.tick(NOW_MS + 5_000 + PATIENCE_MS + 1_000, oldest=0)
    assert node.take() == [(ONE, [InDoubt()])]
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    assert node.take() == []


# --- clients that leave --------------------------------------------------------------------------


def test_who_has_left_is_told_nothing_and_gives_the_grant_back(node: Fixture) -> None:
    node.blocks(ONE, 11)
    node.leave(ONE)
    assert node.told() == [Disconnect((ONE.id,))]
    node.waiters.on_waits_ended([end_of(11, ONE, request=b"r")], last_serial=0)
    assert node.take() == []
    node.disconnects.deliver([Done()])
    node.disconnects.tick(NOW_MS)
    assert node.told() == [given_back(b"r")]


def test_who_has_left_has_nothing_to_give_back(node: Fixture) -> None:
    node.blocks(ONE, 11)
    node.leave(ONE)
    node.waiters.on_waits_ended([end_of(11, ONE, Unblocked("disconnected"))], last_serial=0)
    assert node.take() == []
    assert node.told() == [Disconnect((ONE.id,))]


def test_who_leaves_before_the_wait_is_known_gives_the_grant_back(node: Fixture) -> None:
    """In each order of: it leaves, its wait ends, the leader's answer comes."""
    node.leave(ONE)
    node.blocks(ONE, 11, is_applied=False)
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=1)
    assert node.told() == [Disconnect((ONE.id,)), given_back()]
    early = Fixture()
    early.waiters.on_waits_ended([end_of(9, ONE)], last_serial=1)
    early.leave(ONE)
    early.blocks(ONE, 9, is_applied=False)
    assert early.told() == [Disconnect((ONE.id,)), given_back()]
    late = Fixture()
    late.leave(ONE)
    late.waiters.on_waits_ended([end_of(9, ONE)], last_serial=1)
    late.blocks(ONE, 9, is_applied=False)
    assert late.told() == [Disconnect((ONE.id,)), given_back()]
    assert node.take() == early.take() == late.take() == []


def test_a_follower_that_is_behind_still_knows_who_has_left(node: Fixture) -> None:
    """The leader's answer may come long before the follower applies what it is about."""
    node.disconnects.tick(NOW_MS)
    node.leave(ONE)
    node.told()
    node.disconnects.deliver([Done()])
    node.disconnects.tick(NOW_MS)
    node.waiters.on_waits_ended([end_of(11, ONE)], last_serial=0)
    assert node.told() == [given_back()]
    node.disconnects.tick(NOW_MS + 2 * limits.FORWARD_TIMEOUT_MS)
    assert ONE.id not in node.disconnects


# --- telling the log -----------------------------------------------------------------------------


@pytest.mark.parametrize("failure", [InDoubt(), NoLeader(), Busy("full"), Moved(0, "n2:1")])
def test_it_is_told_again_until_it_is_known_to_be_applied(node: Fixture, failure: Any) -> None:
    node.leave(ONE)
    node.disconnects.add_undelivered(given_back())
    told = node.told()
    assert told == [Disconnect((ONE.id,)), given_back()]
    node.leave(TWO)
    assert not node.disconnects.is_due, "one after the other"
    assert len(node.disconnects) == 2
    node.disconnects.deliver([failure] * 2)
    assert not node.disconnects.is_due, "a little later, or it would be in vain"
    node.disconnects.tick(NOW_MS)
    assert node.told() == [Disconnect((ONE.id, TWO.id)), given_back()]
    node.disconnects.deliver([Done()] * 2)
    node.disconnects.tick(NOW_MS + 10)
    assert not node.disconnects.is_due
    assert len(node.disconnects) == 0


def test_the_log_is_told_of_a_bounded_number_of_departures_at_once(node: Fixture) -> None:
    somebodies = [Somebody(serial) for serial in range(limits.DISCONNECTS_PER_COMMAND + 1)]
    for somebody in somebodies:
        node.leave(somebody)
    for _ in range(limits.UNDELIVERED_PER_ENTRY):
        node.disconnects.add_undelivered(given_back())
    first, *rest = node.told()
    assert len(first.clients) == limits.DISCONNECTS_PER_COMMAND
    assert len(rest) == limits.UNDELIVERED_PER_ENTRY - 1
    assert len(node.disconnects) == len(somebodies)
    node.disconnects.deliver([Done()] * limits.UNDELIVERED_PER_ENTRY)
    node.disconnects.tick(NOW_MS)
    assert node.told() == [Disconnect((somebodies[-1].id,)), given_back()]


def test_the_log_is_told_of_a_bounded_number_of_bytes_at_once(node: Fixture) -> None:
    """They go into one entry, which every peer has to take."""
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


def test_a_grant_of_several_locks_is_given_back_as_one() -> None:
    names: tuple[LockName, ...] = (name("a"), name("b"))
    operation = AcquireAll(names, b"me", options=AcquireOptions(wait_ms=5, client=ONE.id))
    node = Fixture()
    run = Batch()
    run.add(ONE, [operation])
    assert list(node.waiters.route_results(run, [Blocked(11)], is_applied=True)) == []
    node.leave(ONE)
    node.waiters.on_waits_ended([WaitEnded(11, ONE.id, GRANTED, names, b"me", b"")], last_serial=0)
    assert node.told()[1:] == [RevokeUndelivered(names, b"me", GRANTED.version)]


# --- nodes that are gone -------------------------------------------------------------------------


def gone(
    failure_detector: FailureDetector, now_ms: int, *attached: tuple[str, int], **linked: int
) -> list[Any]:
    lives = [(NodeId(node), life) for node, life in attached]
    return failure_detector.find_failed(
        lives, {NodeId(node): life for node, life in linked.items()}, now_ms
    )


def test_a_node_without_a_link_is_gone_after_a_while() -> None:
    failure_detector = FailureDetector(N1, LIFE)
    assert gone(failure_detector, 0, ("n1", LIFE), ("n2", 5), ("n3", 6), n3=6) == []
    assert gone(failure_detector, limits.NODE_GONE_MS - 1, ("n2", 5), ("n3", 6), n3=6) == []
    assert gone(failure_detector, limits.NODE_GONE_MS, ("n2", 5), ("n3", 6), n3=6) == [
        NodeGone(N2, 0)
    ]
    assert gone(failure_detector, limits.NODE_GONE_MS + 10, ("n2", 5)) == [], "it was just proposed"
    again = 2 * limits.NODE_GONE_MS
    assert gone(failure_detector, again, ("n2", 5)) == [NodeGone(N2, 0)], "that was lost"


def test_a_link_that_comes_back_in_time_ends_nothing() -> None:
    failure_detector = FailureDetector(N1, LIFE)
    assert gone(failure_detector, 0, ("n2", 5)) == []
    assert gone(failure_detector, 2_000, ("n2", 5), n2=5) == []
    assert gone(failure_detector, 2_010, ("n2", 5)) == []
    assert gone(failure_detector, limits.NODE_GONE_MS + 500, ("n2", 5)) == []


def test_another_life_is_known_to_have_followed() -> None:
    failure_detector = FailureDetector(N1, LIFE)
    assert gone(failure_detector, 0, ("n2", 5)) == []
    failure_detector.on_restart(N2, 5)
    assert gone(failure_detector, 10, ("n2", 5), ("n2", 6), n2=6) == [NodeGone(N2, 6)]


def test_a_link_alone_does_not_say_which_life_came_later() -> None:
    """It may be the old one, broken, while another leader had the new one's clients attached."""
    failure_detector = FailureDetector(N1, LIFE)
    assert gone(failure_detector, 0, ("n2", 6), n2=5) == []
    assert gone(failure_detector, 100, ("n2", 6), n2=6) == []
    assert gone(failure_detector, 200, ("n2", 6), n2=5) == []
    late = 200 + limits.NODE_GONE_MS
    assert gone(failure_detector, late, ("n2", 6), n2=5) == [NodeGone(N2, 5)]


def test_a_node_knows_its_own_former_lives() -> None:
    failure_detector = FailureDetector(N1, LIFE)
    assert gone(failure_detector, 0, ("n1", LIFE - 1), ("n1", LIFE)) == [NodeGone(N1, LIFE)]


def test_the_next_leader_looks_for_itself() -> None:
    failure_detector = FailureDetector(N1, LIFE)
    assert gone(failure_detector, 0, ("n2", 5)) == []
    failure_detector.reset()
    assert gone(failure_detector, limits.NODE_GONE_MS, ("n2", 5)) == []
    assert gone(failure_detector, 2 * limits.NODE_GONE_MS, ("n2", 5)) == [NodeGone(N2, 0)]
