"""A removal never leaves the cluster without a quorum of consistent voters."""

import pytest

from resplock.errors import CommandError
from resplock.node.admin_requests import CheckConsistency, RemoveServer, TransferLeadership
from resplock.operations import Done
from resplock.raft.configurations import without_member
from tests.unit.node.divergence import diverge, trio_with_checks
from tests.unit.node.servers import Caller, Trio, pass_until


def request(trio: Trio, *requests):
    """Submit the requests together, and return the result of the last one."""
    callers = [Caller() for _ in requests]
    for caller, each in zip(callers, requests, strict=True):
        trio["n1"].node.submit_admin(caller, each)
    pass_until(trio, lambda: bool(callers[-1].results))
    return callers[-1].results[0]


def assert_rejected(result, diverged: str) -> None:
    assert isinstance(result, CommandError)
    assert f"{diverged} has diverged" in str(result)


@pytest.fixture
def trio() -> Trio:
    """A cluster in which n3 has diverged for the second time, so that it is not repaired."""
    trio = trio_with_checks()
    trio["n3"].node.recovery.health.resynced_ms = 0
    diverge(trio["n3"], "a", b"2")
    request(trio, CheckConsistency())
    return trio


@pytest.mark.parametrize("id", ["n1", "n2"])
def test_consistent_voter_is_not_removed(trio: Trio, id: str) -> None:
    assert_rejected(request(trio, RemoveServer(id)), "n3")


def test_diverged_voter_can_be_removed_first(trio: Trio) -> None:
    assert request(trio, RemoveServer("n3")) == Done()
    assert request(trio, RemoveServer("n2")) == Done()


def test_new_leader_learns_of_divergence_before_it_removes_voter(trio: Trio) -> None:
    assert_rejected(request(trio, TransferLeadership("n2"), RemoveServer("n1")), "n3")


def test_automatic_removal_is_guarded_too(trio: Trio) -> None:
    node = trio["n1"].node
    before = node.core.configuration
    node.suggest_configuration(before, without_member(before, "n2"))
    trio.pass_time(1_000)
    assert node.core.configuration == before


def test_removal_does_not_decide_between_disputed_states(trio: Trio) -> None:
    assert request(trio, RemoveServer("n3")) == Done()
    diverge(trio["n1"], "a", b"3")
    request(trio, CheckConsistency())
    assert_rejected(request(trio, RemoveServer("n2")), "n1")


def test_voter_can_be_removed_after_repair(trio: Trio) -> None:
    request(trio, CheckConsistency(trusted="n1"))
    pass_until(trio, lambda: trio["n1"].node.recovery.checker.last.is_consistent)
    assert request(trio, RemoveServer("n2")) == Done()


def test_trust_ends_when_diverged_node_is_removed(trio: Trio) -> None:
    request(trio, CheckConsistency(trusted="n1"))
    assert request(trio, RemoveServer("n3")) == Done()
    diverge(trio["n1"], "a", b"3")
    assert b"no majority agrees" in request(trio, CheckConsistency()).value
