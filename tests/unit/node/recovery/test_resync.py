"""A node that has diverged from the majority resyncs from the leader, and keeps its log and vote."""

import pytest

from resplock import limits
from resplock.errors import CommandError
from resplock.node.admin_requests import CheckConsistency, TransferLeadership
from resplock.node.messages import CheckVerdict
from resplock.operations import (
    AcquireOptions,
    Bulk,
    GetString,
    Granted,
    InDoubt,
    SetString,
)
from resplock.types import NodeId
from tests.unit.node.divergence import EVERY_MS, diverge
from tests.unit.node.servers import Caller, Server, Trio, acquire, image, name, pass_until


def trio_of(every_ms: int = EVERY_MS) -> Trio:
    trio = Trio(compare_every_ms=every_ms, takes_snapshots=True)
    trio.elect("n1")
    trio["n1"].do(acquire("lock"), SetString(name("a"), b"right"))
    trio.pass_time(100)
    return trio


def values(trio: Trio) -> dict[str, bytes]:
    """Return each node's value of the key `a`."""
    found = {}
    for id, server in trio.servers.items():
        lock = server.node.table.locks.get(name("a"))
        assert lock is not None
        found[id] = lock.holds[0].owner
    return found


def is_degraded(server: Server) -> bool:
    return server.node.core.is_degraded


def check_equal(trio: Trio) -> None:
    """Assert that all nodes apply a new write and stay consistent."""
    caller = Caller()
    trio["n2"].node.submit(caller, [SetString(name("b"), b"new")])
    trio.pass_time(500)
    assert len(caller.take()) == 1
    assert len({tuple(image(server.node.table)) for server in trio.servers.values()}) == 1


def test_diverged_follower_resyncs_under_load() -> None:
    trio = trio_of()
    diverge(trio["n3"], "a", b"wrong")
    pass_until(trio, lambda: is_degraded(trio["n3"]))
    vote = trio["n3"].log.hard_state
    for number in range(8):
        trio["n1"].do(SetString(name("b"), b"%d" % number))
        trio.pass_time(200)
    pass_until(trio, lambda: not is_degraded(trio["n3"]))
    assert values(trio) == {"n1": b"right", "n2": b"right", "n3": b"right"}
    assert trio["n3"].log.hard_state == vote
    check_equal(trio)


def test_diverged_leader_transfers_leadership_and_resyncs() -> None:
    trio = trio_of()
    diverge(trio["n1"], "a", b"wrong")
    pass_until(trio, lambda: not trio["n1"].node.core.is_leader)
    assert is_degraded(trio["n1"])
    pass_until(trio, lambda: not is_degraded(trio["n1"]))
    assert values(trio) == {"n1": b"right", "n2": b"right", "n3": b"right"}
    check_equal(trio)


def diverge_all(trio: Trio) -> None:
    """No majority agrees on the state, and all nodes know it."""
    diverge(trio["n2"], "a", b"second")
    diverge(trio["n3"], "a", b"third")
    trio.pass_time(2 * EVERY_MS)
    found = trio["n1"].node.recovery.checker.last
    assert found is not None
    assert found.diverged == ("n1", "n2", "n3")


def test_no_resync_without_agreeing_majority() -> None:
    trio = trio_of()
    diverge_all(trio)
    assert values(trio) == {"n1": b"right", "n2": b"second", "n3": b"third"}
    assert not any(map(is_degraded, trio.servers.values()))


@pytest.mark.standard
@pytest.mark.parametrize(("trusted", "value"), [("n1", b"right"), ("n3", b"third")])
def test_operator_chooses_trusted_node_without_majority(trusted: str, value: bytes) -> None:
    trio = trio_of()
    diverge_all(trio)
    operator = Caller()
    trio["n2"].node.submit_admin(operator, CheckConsistency(NodeId(trusted)))
    trio.pass_time(5_000)
    [answer] = operator.take()
    assert isinstance(answer, Bulk)
    assert answer.value is not None
    assert answer.value.endswith(f"have diverged from {trusted}".encode())
    pass_until(trio, lambda: set(values(trio).values()) == {value})
    check_equal(trio)


def test_trusted_node_overrides_majority() -> None:
    trio = trio_of()
    trio["n3"].node.recovery.health.resynced_ms = trio["n3"].now_ms  # so that it is only reported
    diverge(trio["n3"], "a", b"best")
    pass_until(trio, lambda: is_degraded(trio["n3"]))
    operator = Caller()
    trio["n1"].node.submit_admin(operator, CheckConsistency(NodeId("n3")))
    pass_until(trio, lambda: set(values(trio).values()) == {b"best"})
    assert operator.take() == [Bulk(b"n1 and n2 have diverged from n3")]


def test_degraded_node_can_be_trusted_if_trusted_node_is_lost() -> None:
    trio = trio_of(every_ms=0)
    diverge(trio["n3"], "a", b"best")
    operator = Caller()
    trio["n1"].node.submit_admin(operator, CheckConsistency(NodeId("n3")))
    pass_until(trio, lambda: is_degraded(trio["n1"]) and is_degraded(trio["n2"]))
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    pass_until(trio, lambda: trio["n1"].node.core.is_leader or trio["n2"].node.core.is_leader)
    operator.take()
    leader = next(trio[id] for id in ("n1", "n2") if trio[id].node.core.is_leader)
    leader.node.submit_admin(operator, CheckConsistency())
    pass_until(trio, lambda: bool(operator.results))
    [answer] = operator.take()
    assert isinstance(answer, CommandError)
    assert answer.text == f"not compared: {leader.node.recovery.health.reason}"
    leader.node.submit_admin(operator, CheckConsistency(leader.id))
    trio.pass_time(5_000)
    assert operator.take() == [Bulk(b"n1 and n2 are consistent")]
    assert not any(is_degraded(trio[id]) for id in ("n1", "n2"))
    leader.node.submit(operator, [acquire("new")])
    trio.pass_time(200)
    assert isinstance(operator.take()[0], Granted)


def test_only_voter_can_be_trusted() -> None:
    trio = trio_of()
    operator = Caller()
    trio["n1"].node.submit_admin(operator, CheckConsistency(NodeId("n9")))
    trio.pass_time(200)
    [answer] = operator.take()
    assert isinstance(answer, CommandError)
    assert (
        answer.text
        == "not compared: n9 must become the leader first, but only a voter can become the leader"
    )


@pytest.mark.standard
def test_second_divergence_within_cooldown_is_only_reported() -> None:
    trio = trio_of()
    for value in (b"once", b"twice"):
        diverge(trio["n3"], "a", value)
        pass_until(trio, lambda: is_degraded(trio["n3"]))
        trio.pass_time(2 * EVERY_MS)
    assert values(trio) == {"n1": b"right", "n2": b"right", "n3": b"twice"}
    assert is_degraded(trio["n3"])
    found = trio["n1"].node.recovery.checker.last
    assert found is not None
    assert (found.diverged, found.recently_resynced) == (("n3",), ("n3",))
    trio["n3"].node.recovery.health.resynced_ms -= limits.RESYNC_COOLDOWN_MS
    pass_until(trio, lambda: not is_degraded(trio["n3"]))
    assert values(trio)["n3"] == b"right"


def send_diverged_snapshot_to_n2(trio: Trio) -> None:
    trio.isolated = {"n2"}
    diverge(trio["n1"], "a", b"wrong")
    trio["n1"].do(SetString(name("b"), b"new"))
    trio.pass_time(100)
    trio["n1"].snapshot()
    trio.isolated = set()
    trio.send_snapshot(trio["n1"], trio["n2"])


def test_copy_of_diverged_state_does_not_form_majority() -> None:
    """The leader diverged before it sent n2 a snapshot, so only n3 has the correct state."""
    trio = trio_of()
    send_diverged_snapshot_to_n2(trio)
    trio.pass_time(2 * EVERY_MS)
    assert values(trio) == {"n1": b"wrong", "n2": b"wrong", "n3": b"right"}
    found = trio["n1"].node.recovery.checker.last
    assert found is not None
    assert found.diverged == ("n1", "n2", "n3")
    assert trio["n2"].node.recovery.health.is_unverified_copy
    trio["n1"].node.submit_admin(Caller(), CheckConsistency(NodeId("n3")))
    pass_until(trio, lambda: set(values(trio).values()) == {b"right"})
    pass_until(trio, lambda: not trio["n2"].node.recovery.health.is_unverified_copy)


def test_late_verdict_does_not_verify_newer_copy() -> None:
    """The leader diverges, and sends n2 a snapshot, between n2's digest and the verdict on it."""
    trio = trio_of()
    pass_until(trio, lambda: trio["n1"].node.recovery.checker.last is not None)
    send_diverged_snapshot_to_n2(trio)
    pass_until(trio, lambda: values(trio)["n2"] == b"wrong")
    verdict = CheckVerdict(trio["n1"].node.core.term, has_diverged=False)
    trio["n2"].node.receive(NodeId("n1"), verdict)
    trio.pass_time(2 * EVERY_MS)
    assert values(trio)["n3"] == b"right"


# --- while a node is diverged ---------------------------------------------------------------------


def with_diverged_n3() -> Trio:
    """Return a cluster in which n3 has diverged, but is in its resync cooldown."""
    trio = trio_of()
    trio["n3"].node.recovery.health.resynced_ms = trio["n3"].now_ms
    diverge(trio["n3"], "a", b"wrong")
    pass_until(trio, lambda: is_degraded(trio["n3"]))
    return trio


def test_trusted_node_that_fails_to_take_over_is_still_diverged() -> None:
    trio = with_diverged_n3()
    health = trio["n3"].node.recovery.health
    health.is_unverified_copy = True
    trio.drops_timeout_now = True
    operator = Caller()
    trio["n1"].node.submit_admin(operator, CheckConsistency(NodeId("n3")))
    trio.pass_time(2_000)
    [reply] = operator.take()
    assert isinstance(reply, CommandError)
    assert reply.text.endswith("did not take over in time")
    assert is_degraded(trio["n3"])
    assert health.is_unverified_copy


def test_trusted_node_stays_diverged_if_transfer_cannot_start(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    trio = with_diverged_n3()
    monkeypatch.setattr(trio["n1"].node.core, "transferee", "n2")
    operator = Caller()
    trio["n1"].node.submit_admin(operator, CheckConsistency(NodeId("n3")))
    trio["n1"].turn()
    trio.deliver_all()
    [reply] = operator.take()
    assert isinstance(reply, CommandError)
    assert reply.text.endswith("already in progress")
    assert is_degraded(trio["n3"])


def test_diverged_node_forwards_reads_and_writes() -> None:
    trio = with_diverged_n3()
    node = trio["n3"].node
    assert node.core.is_degraded
    caller = Caller()
    node.submit_query(caller, GetString(name("a")))
    node.submit(caller, [acquire("new")])
    trio.pass_time(200)
    granted, value = caller.take()
    assert isinstance(granted, Granted)
    assert value == Bulk(b"right")


def test_waits_on_diverged_node_are_in_doubt() -> None:
    trio = trio_of()
    node, early, late = trio["n3"].node, Caller(), Caller()
    node.submit_waiting(early, waiting(trio["n3"], 1))
    trio.pass_time(200)
    assert early.take() == []
    trio["n3"].node.recovery.health.resynced_ms = trio["n3"].now_ms
    diverge(trio["n3"], "a", b"wrong")
    pass_until(trio, lambda: is_degraded(trio["n3"]))
    assert early.take() == [InDoubt()]
    node.submit_waiting(late, waiting(trio["n3"], 2))
    trio.pass_time(200)
    assert late.take() == [InDoubt()]


def waiting(server: Server, serial: int) -> object:
    client = server.node.client_id(serial)
    return acquire("lock", f"you{serial}", options=AcquireOptions(wait_ms=600_000, client=client))


def test_diverged_node_votes_but_does_not_lead() -> None:
    trio = with_diverged_n3()
    trio.unlink(trio["n1"])
    trio.isolated = {"n1"}
    pass_until(trio, lambda: trio["n2"].node.core.is_leader)
    assert trio["n3"].log.hard_state.vote == "n2"


def test_diverged_node_with_longest_log_leads_briefly() -> None:
    trio = with_diverged_n3()
    trio.isolated = {"n2"}
    trio["n1"].node.submit(Caller(), [SetString(name("a"), b"last")])
    pass_until(trio, lambda: values(trio)["n3"] == b"last")
    trio.unlink(trio["n1"])
    trio.isolated = {"n1"}
    pass_until(trio, lambda: trio["n2"].node.core.is_leader)
    assert values(trio)["n2"] == b"last"
    assert trio["n3"].node.core.stepped_down_at > 0


def test_resync_continues_after_leader_change() -> None:
    trio = trio_of()
    diverge(trio["n3"], "a", b"wrong")
    pass_until(trio, lambda: trio["n3"].node.core.is_suspended)
    trio["n1"].recipients.clear()
    trio["n1"].node.submit_admin(Caller(), TransferLeadership(NodeId("n2")))
    pass_until(trio, lambda: trio["n2"].node.core.is_leader)
    assert is_degraded(trio["n3"])
    pass_until(trio, lambda: not is_degraded(trio["n3"]))
    assert values(trio)["n3"] == b"right"


def test_resync_continues_after_link_was_down_during_a_check() -> None:
    trio = trio_of(every_ms=2_000)
    diverged = trio["n3"]
    diverge(diverged, "a", b"wrong")
    trio.sends_snapshots = False
    pass_until(trio, lambda: diverged.node.core.is_suspended)
    trio.unlink(diverged)
    trio["n1"].recipients.clear()
    trio.pass_time(2 * 2_000)
    trio.sends_snapshots = True
    trio.link(diverged)
    trio.pass_time(3 * limits.RESYNC_REQUEST_INTERVAL_MS)
    assert values(trio) == {"n1": b"right", "n2": b"right", "n3": b"right"}
