"""The leader compares the tables of all members, and names what differs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.node.admin_requests import CheckConsistency, TransferLeadership
from resplock.node.messages import DigestReply, DigestRequest
from resplock.node.recovery.consistency_check import CheckResult
from resplock.operations import Bulk, ListPush, SetString
from resplock.state import digests
from resplock.types import NodeId
from tests.node.servers import Caller, Server, Trio, acquire, name

EVERY_MS = 20_000


def pass_until(trio: Trio, is_done: Callable[[], bool], most_ms: int = 3 * EVERY_MS) -> int:
    """Let time pass until something is so. Return how long it took."""
    for passed_ms in range(0, most_ms, 100):
        if is_done():
            return passed_ms
        trio.pass_time(100)
    raise AssertionError("it does not happen")


def trio_of(every_ms: int = EVERY_MS) -> Trio:
    trio = Trio(compare_every_ms=every_ms, takes_snapshots=True)
    trio.elect("n1")
    trio["n1"].do(acquire("lock"), SetString(name("a"), b"1"), ListPush(name("list"), (b"x",)))
    trio.pass_time(100)
    return trio


def found(trio: Trio, leader: str = "n1") -> CheckResult | None:
    """What the next comparison finds."""
    comparison = trio[leader].node.recovery.checker
    before = comparison.last
    for _ in range(EVERY_MS // 1000 + 5):
        trio.pass_time(1_000)
        if comparison.last is not before:
            return comparison.last
    return None


def change(server: Server, key: str, value: bytes) -> None:
    """Change a key in the table of one node, as a fault would."""
    table = server.node.table
    lock = table.locks.get(name(key))
    table.apply(server.node.core.applied_index + 1, table.clock_ms, [SetString(name(key), value)])
    table.last_version -= 1
    assert table.locks.get(name(key)) != lock


def test_equal_tables_are_one_group() -> None:
    finding = found(trio_of())
    assert finding is not None
    assert finding.groups == (("n1", "n2", "n3"),)
    assert finding.is_consistent
    assert finding.diverged == ()


def test_an_idle_cluster_gets_an_entry_for_it_and_no_more() -> None:
    trio = trio_of()
    found(trio)
    last = trio["n1"].node.core.last_index
    trio.pass_time(EVERY_MS // 2)
    assert trio["n1"].node.core.last_index <= last + EVERY_MS // 2 // 5_000, "but for the clock"


@pytest.mark.parametrize("wrong", ["n2", "n3"])
def test_one_that_differs_is_named_with_the_key(wrong: str) -> None:
    trio = trio_of()
    change(trio[wrong], "a", b"2")
    finding = found(trio)
    assert finding is not None
    assert finding.is_conclusive
    assert finding.diverged == (wrong,)
    assert finding.keys == (name("a"),)
    assert finding.other_parts == ()


def test_without_a_majority_all_are_named() -> None:
    trio = trio_of()
    change(trio["n2"], "a", b"2")
    change(trio["n3"], "b", b"3")
    finding = found(trio)
    assert finding is not None
    assert not finding.is_conclusive
    assert finding.diverged == ("n1", "n2", "n3")
    assert finding.keys == (name("a"), name("b"))


def test_what_is_no_key_is_named_too() -> None:
    trio = trio_of()
    trio["n2"].node.table.scripts.restore("sha", b"return 1")
    finding = found(trio)
    assert finding is not None
    assert (finding.diverged, finding.keys, finding.other_parts) == (("n2",), (), ("scripts",))


def test_a_node_of_0_3_0_is_left_out() -> None:
    trio = trio_of()
    trio["n3"].release = ""
    trio["n3"].incarnation += 1
    trio.unlink(trio["n3"])
    trio.link(trio["n3"])
    change(trio["n3"], "a", b"2")
    finding = found(trio)
    assert finding is not None
    assert finding.groups == (("n1", "n2"),)


def test_a_node_that_is_gone_is_not_waited_for() -> None:
    trio = trio_of()
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    finding = found(trio)
    assert finding is not None
    assert finding.groups == (("n1", "n2"),)


def test_digests_that_were_made_in_another_way_are_not_compared(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    trio = trio_of()
    node = trio["n1"].node
    real = node.recovery.checker.on_digest

    def take(id: NodeId, digested: DigestReply) -> None:
        if id == "n3":
            digested = DigestReply(
                digested.term, digested.serial, digests.VERSION + 1, digested.index
            )
        real(id, digested)

    monkeypatch.setattr(
        type(node.recovery.checker), "on_digest", lambda _, id, digested: take(id, digested)
    )
    finding = found(trio)
    assert finding is not None
    assert finding.groups == (("n1", "n2"),)


def test_nodes_are_compared_soon_after_an_election_and_after_a_start() -> None:
    trio = trio_of(every_ms=100 * limits.CONSISTENCY_CHECK_DELAY_MS)
    comparison = trio["n1"].node.recovery.checker
    for _ in range(2):
        comparison.last = None
        trio.pass_time(limits.CONSISTENCY_CHECK_DELAY_MS - 1_000)
        assert comparison.last is None
        trio.pass_time(3_000)
        assert comparison.last is not None
        trio.update("n3", levels.NEWEST)


def test_the_next_leader_begins_anew() -> None:
    trio = trio_of()
    assert found(trio) is not None
    trio["n1"].node.submit_admin(Caller(), TransferLeadership(NodeId("n2")))
    trio.pass_time(500)
    assert trio["n1"].node.recovery.checker.last is None
    assert found(trio, "n2") is not None


def test_a_former_leader_does_not_replace_the_request_of_the_next() -> None:
    """It was suspended, and sends its own before it hears of the other."""
    trio = trio_of()
    late = DigestRequest(trio["n1"].node.core.term, 1, trio["n1"].node.clock_ms + 1_000, ())
    trio["n1"].node.submit_admin(Caller(), TransferLeadership(NodeId("n2")))
    trio.pass_time(500)
    comparison = trio["n2"].node.recovery.checker
    pass_until(trio, lambda: comparison.is_running)
    for id in ("n2", "n3"):
        trio[id].node.receive(NodeId("n1"), late)
    pass_until(trio, lambda: comparison.last is not None, most_ms=5_000)


def asked(trio: Trio, id: str) -> object:
    """The answer to an operator who has a node compare the tables."""
    operator = Caller()
    trio[id].node.submit_admin(operator, CheckConsistency())
    pass_until(trio, lambda: bool(operator.results))
    [answer] = operator.take()
    return answer.text if isinstance(answer, CommandError) else answer


@pytest.mark.parametrize("id", ["n1", "n2"])
def test_an_operator_is_told_what_any_node_has_compared(id: str) -> None:
    trio = trio_of(every_ms=0)
    assert asked(trio, id) == Bulk(b"n1 and n2 and n3 are consistent")
    change(trio["n3"], "a", b"2")
    assert asked(trio, id) == Bulk(b"n3 has diverged from n1 and n2")
    pass_until(trio, lambda: not trio["n3"].node.core.is_degraded)
    change(trio["n2"], "a", b"2")
    change(trio["n3"], "a", b"3")
    assert asked(trio, id) == Bulk(b"n1 and n2 and n3 have diverged, and no majority agrees")


def test_a_leader_that_does_not_know_how_is_not_asked() -> None:
    trio = trio_of(every_ms=0)
    trio["n1"].release = ""
    trio.unlink(trio["n1"])
    trio.link(trio["n1"])
    assert asked(trio, "n2") == "not compared: the leader, n1, runs release 0.3.0"


def test_a_request_outlives_a_change_of_leader() -> None:
    trio = trio_of(every_ms=0)
    operator = Caller()
    trio["n3"].node.submit_admin(operator, CheckConsistency())
    trio.pass_time(100)
    trio["n1"].node.submit_admin(Caller(), TransferLeadership(NodeId("n2")))
    trio.pass_time(4 * limits.CONSISTENCY_CHECK_LEAD_MS)
    assert operator.take() == [Bulk(b"n1 and n2 and n3 are consistent")]


def test_a_single_node_has_nobody_to_compare_with() -> None:
    server = Server().lead()
    operator = Caller()
    server.node.submit_admin(operator, CheckConsistency())
    server.pass_time(100)
    [answer] = operator.take()
    assert isinstance(answer, CommandError)
