"""The leader compares the state of all members, and reports divergence."""

from collections import deque

import pytest

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.node.admin_requests import CheckConsistency, TransferLeadership
from resplock.node.messages import DigestReply, DigestRequest
from resplock.node.recovery.consistency_check import CheckResult
from resplock.operations import Bulk
from resplock.state.snapshots import digests
from resplock.types import NodeId
from tests.unit.node.divergence import EVERY_MS, diverge, trio_with_checks
from tests.unit.node.servers import Caller, Server, Trio, name, pass_until


def next_check_result(trio: Trio, leader: str = "n1") -> CheckResult | None:
    """Wait for the next consistency check, and return its result."""
    comparison = trio[leader].node.recovery.checker
    before = comparison.last
    for _ in range(EVERY_MS // 1000 + 5):
        trio.pass_time(1_000)
        if comparison.last is not before:
            return comparison.last
    return None


def test_consistent_nodes_form_one_group() -> None:
    finding = next_check_result(trio_with_checks())
    assert finding is not None
    assert finding.groups == (("n1", "n2", "n3"),)
    assert finding.is_consistent
    assert finding.diverged == ()


def test_digest_is_sent_again_after_reconnect_that_only_its_sender_notices(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    trio, senders = trio_with_checks(), []
    checker, follower = trio["n1"].node.recovery.checker, trio["n2"].node
    with monkeypatch.context() as losing:
        losing.setattr(type(checker), "on_digest", lambda self, id, reply: senders.append(id))
        pass_until(trio, lambda: "n2" in senders)
    assert checker.is_running
    received = []
    monkeypatch.setattr(type(checker), "on_digest", lambda self, id, reply: received.append(id))
    follower.link_down(NodeId("n1"))
    follower.link_up(NodeId("n1"), trio["n1"].incarnation, levels.NEWEST)
    trio.pass_time(100)
    assert received == ["n2"]


def test_idle_cluster_logs_nothing_between_checks() -> None:
    trio = trio_with_checks()
    next_check_result(trio)
    last = trio["n1"].node.core.last_index
    trio.pass_time(EVERY_MS // 2)
    assert trio["n1"].node.core.last_index <= last + EVERY_MS // 2 // 5_000, "but for the clock"


@pytest.mark.parametrize("wrong", ["n2", "n3"])
def test_diverged_node_and_key_are_reported(wrong: str) -> None:
    trio = trio_with_checks()
    diverge(trio[wrong], "a", b"2")
    finding = next_check_result(trio)
    assert finding is not None
    assert finding.is_conclusive
    assert finding.diverged == (wrong,)
    assert finding.keys == (name("a"),)
    assert finding.other_parts == ()


def test_all_nodes_are_reported_if_no_majority_agrees() -> None:
    trio = trio_with_checks()
    diverge(trio["n2"], "a", b"2")
    diverge(trio["n3"], "b", b"3")
    finding = next_check_result(trio)
    assert finding is not None
    assert not finding.is_conclusive
    assert finding.diverged == ("n1", "n2", "n3")
    assert finding.keys == (name("a"), name("b"))


def test_diverged_script_cache_is_reported() -> None:
    trio = trio_with_checks()
    trio["n2"].node.table.scripts.restore("sha", b"return 1")
    finding = next_check_result(trio)
    assert finding is not None
    assert (finding.diverged, finding.keys, finding.other_parts) == (("n2",), (), ("scripts",))


@pytest.mark.standard
@pytest.mark.parametrize("reconnects", ["before hashing", "after hashing", "across hashing"])
def test_digest_survives_reconnect_that_leader_does_not_notice(reconnects: str) -> None:
    trio = trio_with_checks()
    checker, follower = trio["n1"].node.recovery.checker, trio["n3"]

    def reconnect() -> None:
        follower.node.link_up(NodeId("n1"), trio["n1"].incarnation)

    pass_until(trio, lambda: checker.is_running)
    if reconnects == "before hashing":
        reconnect()
    else:
        if reconnects == "across hashing":
            follower.node.link_down(NodeId("n1"))
        follower.node_outbox = deque(maxlen=0)
        trio.pass_time(2 * limits.CONSISTENCY_CHECK_LEAD_MS)
        assert checker.is_running
        follower.node_outbox = deque()
        reconnect()
    trio.pass_time(2 * limits.CONSISTENCY_CHECK_LEAD_MS)
    assert checker.last is not None
    assert checker.last.groups == (("n1", "n2", "n3"),)


def test_check_does_not_wait_for_disconnected_node() -> None:
    trio = trio_with_checks()
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    finding = next_check_result(trio)
    assert finding is not None
    assert finding.groups == (("n1", "n2"),)


def test_digest_of_other_version_is_ignored(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    trio = trio_with_checks()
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
    finding = next_check_result(trio)
    assert finding is not None
    assert finding.groups == (("n1", "n2"),)


def test_check_runs_soon_after_election_or_restart() -> None:
    trio = trio_with_checks(every_ms=100 * limits.CONSISTENCY_CHECK_DELAY_MS)
    comparison = trio["n1"].node.recovery.checker
    for _ in range(2):
        comparison.last = None
        trio.pass_time(limits.CONSISTENCY_CHECK_DELAY_MS - 1_000)
        assert comparison.last is None
        trio.pass_time(3_000)
        assert comparison.last is not None
        trio.update("n3", levels.NEWEST)


def test_new_leader_runs_own_check() -> None:
    trio = trio_with_checks()
    assert next_check_result(trio) is not None
    trio["n1"].node.submit_admin(Caller(), TransferLeadership(NodeId("n2")))
    trio.pass_time(500)
    assert trio["n1"].node.recovery.checker.last is None
    assert next_check_result(trio, "n2") is not None


def test_stale_digest_request_does_not_displace_current_one() -> None:
    """The former leader was suspended, and sends its request before it learns of the new term."""
    trio = trio_with_checks()
    late = DigestRequest(trio["n1"].node.core.term, 1, trio["n1"].node.clock_ms + 1_000, ())
    trio["n1"].node.submit_admin(Caller(), TransferLeadership(NodeId("n2")))
    trio.pass_time(500)
    comparison = trio["n2"].node.recovery.checker
    pass_until(trio, lambda: comparison.is_running)
    for id in ("n2", "n3"):
        trio[id].node.receive(NodeId("n1"), late)
    pass_until(trio, lambda: comparison.last is not None, most_ms=5_000)


def request_check(trio: Trio, id: str) -> object:
    """Request a consistency check at a node, and return the reply."""
    operator = Caller()
    trio[id].node.submit_admin(operator, CheckConsistency())
    pass_until(trio, lambda: bool(operator.results))
    [answer] = operator.take()
    return answer.text if isinstance(answer, CommandError) else answer


@pytest.mark.parametrize("id", ["n1", "n2"])
def test_operator_check_on_any_node_reports_result(id: str) -> None:
    trio = trio_with_checks(every_ms=0)
    assert request_check(trio, id) == Bulk(b"n1 and n2 and n3 are consistent")
    diverge(trio["n3"], "a", b"2")
    assert request_check(trio, id) == Bulk(b"n3 has diverged from n1 and n2")
    pass_until(trio, lambda: not trio["n3"].node.core.is_degraded)
    diverge(trio["n2"], "a", b"2")
    diverge(trio["n3"], "a", b"3")
    assert request_check(trio, id) == Bulk(
        b"n1 and n2 and n3 have diverged, and no majority agrees"
    )


def test_operator_check_survives_leader_change() -> None:
    trio = trio_with_checks(every_ms=0)
    operator = Caller()
    trio["n3"].node.submit_admin(operator, CheckConsistency())
    trio.pass_time(100)
    trio["n1"].node.submit_admin(Caller(), TransferLeadership(NodeId("n2")))
    trio.pass_time(4 * limits.CONSISTENCY_CHECK_LEAD_MS)
    assert operator.take() == [Bulk(b"n1 and n2 and n3 are consistent")]


def test_operator_check_on_single_node_fails() -> None:
    server = Server().lead()
    operator = Caller()
    server.node.submit_admin(operator, CheckConsistency())
    server.pass_time(100)
    [answer] = operator.take()
    assert isinstance(answer, CommandError)
