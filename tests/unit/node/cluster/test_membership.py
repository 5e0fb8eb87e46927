"""Membership changes: operator requests, and automatic changes when a peer connects."""

import copy
from collections import deque

import pytest
from msgspec.structs import replace

from resplock import limits
from resplock.errors import CommandError
from resplock.node import NotReadyReason, NotReadySource
from resplock.node.admin_requests import AddServer, AdminRequest, RemoveServer, TransferLeadership
from resplock.operations import Done, GetLock, InDoubt, NoLeader
from resplock.raft.configurations import member_ids
from resplock.raft.entries import Configuration, EntryKind
from resplock.types import NodeId
from tests.unit.node.servers import Caller, Server, Trio, acquire, lose_leadership, member_of

N1, N2, N3, N4, N9 = map(NodeId, ("n1", "n2", "n3", "n4", "n9"))
REMOVED = NoLeader("this node was removed from the cluster")


def ask(trio: Trio, name: str, request: AdminRequest, duration_ms: int = 300) -> list[object]:
    operator = Caller()
    trio[name].node.submit_admin(operator, request)
    trio.pass_time(duration_ms)
    return list(operator.take())


def error_text(answers: list[object]) -> str:
    [refused] = answers
    assert isinstance(refused, CommandError)
    return refused.text


def configuration(trio: Trio, name: str = "n1") -> Configuration:
    return trio[name].node.core.configuration


def join(trio: Trio, name: str) -> Server:
    """A server without a configuration, linked to all."""
    server = trio.servers[name] = Server((), name)
    server.now_ms, server.unix_ms = trio["n1"].now_ms, trio["n1"].unix_ms
    trio.link(server)
    for other in trio.servers.values():
        if other is not server:
            other.node.member_seen(member_of(name))
    return server


# --- adding --------------------------------------------------------------------------------------


def test_new_server_is_learner_until_caught_up(trio: Trio) -> None:
    trio["n1"].node.submit(Caller(), [acquire("a")])
    assert ask(trio, "n1", AddServer(member_of("n4"))) == [Done()]
    assert configuration(trio).learners == (member_of("n4"),), "it is not there"
    server = join(trio, "n4")
    trio.pass_time(500)
    assert member_ids(configuration(trio).voters) == ("n1", "n2", "n3", "n4")
    assert server.commands() == trio["n1"].commands()


def test_adding_existing_member_changes_nothing(trio: Trio) -> None:
    assert ask(trio, "n1", AddServer(member_of("n4"))) == [Done()]
    before = configuration(trio)
    last = trio["n1"].node.core.membership.index
    assert ask(trio, "n1", AddServer(member_of("n4"))) == [Done()]
    assert ask(trio, "n2", AddServer(member_of("n4"))) == [Done()]
    assert ask(trio, "n1", AddServer(member_of("n2"))) == [Done()], "a voter stays one"
    assert configuration(trio) == before
    assert trio["n1"].node.core.membership.index == last


def test_adding_existing_member_updates_its_address(trio: Trio) -> None:
    moved = replace(member_of("n2"), peer_address="elsewhere:2")
    assert ask(trio, "n1", AddServer(moved)) == [Done()]
    assert moved in configuration(trio, "n3").voters


def test_single_node_updates_own_address_when_adding_peer() -> None:
    server, operator = Server().lead(), Caller()
    [known] = server.node.core.configuration.voters
    moved = replace(known, client_address="elsewhere:1", peer_address="elsewhere:2")
    server.node.member_seen(moved)
    server.pass_time(100)
    assert server.node.core.configuration.voters == (known,), "nobody looks for it yet"
    server.node.submit_admin(operator, AddServer(member_of("n4")))
    server.pass_time(300)
    assert operator.take() == [Done()]
    assert server.node.core.configuration.voters == (moved,)
    assert server.node.core.configuration.learners == (member_of("n4"),)


def test_adding_known_id_with_new_uuid_replaces_server(trio: Trio) -> None:
    wiped = trio.wipe("n3")
    assert ask(trio, "n1", AddServer(wiped), 100) == [Done()]
    assert "n3/u-n3" in configuration(trio).removed
    trio["n1"].node.member_seen(wiped)
    trio.pass_time(1_000)
    assert wiped in configuration(trio).voters


def test_removed_server_cannot_be_added_again(trio: Trio) -> None:
    assert ask(trio, "n1", RemoveServer(N3)) == [Done()]
    assert error_text(ask(trio, "n1", AddServer(member_of("n3")))) == (
        "the membership was not changed: a removed server cannot rejoin, and its tombstone cannot be "
        "dropped"
    )


# --- removing ------------------------------------------------------------------------------------


def test_removing_unknown_server_succeeds_without_change(trio: Trio) -> None:
    before = trio["n1"].node.core.membership.index
    assert ask(trio, "n1", RemoveServer(N9)) == [Done()]
    assert trio["n1"].node.core.membership.index == before


def test_last_voter_is_not_removed() -> None:
    server = Server().lead()
    server.pass_time(100)
    operator = Caller()
    server.node.submit_admin(operator, RemoveServer(N1))
    server.pass_time(100)
    assert error_text(list(operator.take())) == (
        "the membership was not changed: the last voter cannot be removed"
    )


@pytest.mark.parametrize("asked", ["n1", "n2"])
def test_removed_leader_replies_and_steps_down(trio: Trio, asked: str) -> None:
    """No peer contacts it afterward, so it must determine by itself that its removal is committed."""
    assert ask(trio, asked, RemoveServer(N1), 2_000) == [Done()]
    assert not trio["n1"].node.core.is_leader
    [leader] = [server for server in trio.servers.values() if server.node.core.is_leader]
    assert member_ids(leader.node.core.configuration.voters) == ("n2", "n3")
    caller = Caller()
    leader.node.submit(caller, [acquire("a")])
    trio.pass_time(100)
    assert len(caller.take()) == 1


def test_follower_can_remove_itself(trio: Trio) -> None:
    assert ask(trio, "n3", RemoveServer(N3)) == [Done()]
    assert member_ids(configuration(trio).voters) == ("n1", "n2")


def test_self_removal_succeeds_without_reply_from_leader(trio: Trio) -> None:
    """The leader closes its links to non-members, possibly before the reply is sent."""
    operator, core = Caller(), trio["n3"].node.core
    core.config = copy.replace(core.config, uuid=member_of("n3").uuid)
    trio["n1"].node_outbox = deque(maxlen=0)
    trio["n3"].node.submit_admin(operator, RemoveServer(N3))
    trio.pass_time(200)
    assert operator.take() == [Done()]
    trio.unlink(trio["n3"])
    assert ask(trio, "n3", RemoveServer(N3), 20) == [Done()]
    assert ask(trio, "n3", RemoveServer(N2), 2_000) == [REMOVED]


def test_non_member_tells_clients_why_it_has_no_leader(trio: Trio) -> None:
    """It hears from no leader, although the cluster may have one."""
    core, removed, new = trio["n3"].node.core, Caller(), Caller()
    core.config = copy.replace(core.config, uuid=member_of("n3").uuid)
    assert ask(trio, "n1", RemoveServer(N3)) == [Done()]
    trio.unlink(trio["n3"])
    trio["n3"].node.submit(removed, [acquire("a")])
    trio["n3"].node.submit_query(removed, GetLock(acquire("a").name))
    join(trio, "n4").node.submit(new, [acquire("a")])
    trio.pass_time(2_000)
    assert removed.take() == [REMOVED, REMOVED]
    assert new.take() == [
        NoLeader("this node is not a member of a cluster yet: it is waiting for RAFT.ADD")
    ]


def test_removal_waits_for_pending_addition(trio: Trio) -> None:
    """Success must mean that the server is not a member, and will not become one."""
    trio.drops_entries = True
    operator, other = Caller(), Caller()
    trio["n1"].node.submit_admin(operator, AddServer(member_of("n4")))
    trio.pass_time(limits.MEMBERSHIP_CHANGE_MS_MAX + 100)
    assert error_text(list(operator.take())).startswith("the request timed out")
    trio["n1"].node.submit_admin(other, RemoveServer(N4))
    trio.pass_time(200)
    assert other.take() == [], "the configuration with it may still be committed"
    trio.drops_entries = False
    trio.pass_time(500)
    assert other.take() == [Done()]
    assert not configuration(trio).learners


# --- ordering and timeouts ------------------------------------------------------------------------


def test_admin_requests_execute_in_order(trio: Trio) -> None:
    operator, answered = Caller(), []
    requests: list[AdminRequest] = [
        AddServer(member_of("n4")),
        RemoveServer(N4),
        RemoveServer(N3),
        TransferLeadership(N2),
    ]
    for request in requests:
        trio["n1"].node.submit_admin(operator, request)
    for _ in range(100):
        trio.pass_time(10)
        answered += operator.take()
    assert answered == [Done()] * 4
    assert "n4/u-n4" in configuration(trio, "n2").removed
    assert member_ids(configuration(trio, "n2").voters) == ("n1", "n2")
    assert trio["n2"].node.core.is_leader


def test_uncommitted_change_times_out_and_can_be_retried(trio: Trio) -> None:
    trio.drops_entries = True
    operator = Caller()
    trio["n1"].node.submit_admin(operator, RemoveServer(N3))
    trio.pass_time(limits.MEMBERSHIP_CHANGE_MS_MAX - 100)
    assert operator.take() == []
    trio.pass_time(200)
    assert error_text(list(operator.take())) == (
        "the request timed out, but may still take effect: retry it"
    )
    trio.drops_entries = False
    assert ask(trio, "n1", RemoveServer(N3)) == [Done()]


def test_removal_that_would_lose_quorum_is_rejected(trio: Trio) -> None:
    """One of the two remaining voters would be down."""
    trio.unlink(trio["n3"])
    refused = ask(trio, "n1", RemoveServer(N2), limits.MEMBERSHIP_CHANGE_MS_MAX + 100)
    assert "remove those that are permanently lost" in error_text(refused)
    assert ask(trio, "n1", RemoveServer(N3)) == [Done()]
    assert ask(trio, "n1", RemoveServer(N2)) == [Done()]


def test_timeout_of_queued_request_starts_when_it_begins(trio: Trio) -> None:
    trio.drops_entries = True
    operator = Caller()
    trio["n1"].node.submit_admin(operator, RemoveServer(N3))
    trio["n1"].node.submit_admin(operator, RemoveServer(N2))
    trio.pass_time(limits.MEMBERSHIP_CHANGE_MS_MAX + 100)
    assert len(operator.take()) == 1
    trio.drops_entries = False
    trio.pass_time(500)
    assert operator.take() == [Done()]


def test_admin_requests_survive_leader_change(trio: Trio) -> None:
    operators = {name: Caller() for name in ("n1", "n2", "n3")}
    trio.drops_entries = True
    for number, (name, operator) in enumerate(operators.items()):
        trio[name].node.submit_admin(operator, AddServer(member_of(f"n{number + 4}")))
    trio.pass_time(100)
    lose_leadership(trio, trio["n1"])
    trio.drops_entries = False
    trio.elect("n2")
    trio.pass_time(500)
    assert [operator.take() for operator in operators.values()] == [[Done()]] * 3
    assert member_ids(configuration(trio, "n2").learners) == ("n4", "n5", "n6")


def test_started_request_is_in_doubt_without_leader(trio: Trio) -> None:
    begun = {name: Caller() for name in ("n1", "n2")}
    trio.drops_entries = True
    for name, operator in begun.items():
        trio[name].node.submit_admin(operator, AddServer(member_of("n4")))
    trio.pass_time(100)
    trio.isolated = {"n1", "n2", "n3"}
    for server in trio.servers.values():
        trio.unlink(server)
    trio.pass_time(600)
    fresh = Caller()
    trio["n1"].node.submit_admin(fresh, AddServer(member_of("n5")))
    trio.pass_time(3 * 500)
    assert [operator.take() for operator in begun.values()] == [[InDoubt()]] * 2
    assert fresh.take() == [NoLeader()]


def test_request_received_while_stepping_down_is_returned(trio: Trio) -> None:
    operator, leader = Caller(), trio["n1"]
    trio["n2"].node.submit_admin(operator, RemoveServer(N3))
    trio["n2"].turn()
    _, request = trio["n2"].node_outbox.popleft()
    leader.node.receive(N2, request)
    leader.node.core.step_down()
    leader.turn()
    assert [type(message).__name__ for _, message in leader.node_outbox] == ["NotProposed"]
    trio.elect("n2")
    trio.pass_time(1_000)
    assert operator.take() == [Done()]


# --- leadership transfer --------------------------------------------------------------------------


def test_transfer_to_current_leader_succeeds_without_election(trio: Trio) -> None:
    term = trio["n1"].node.core.term
    assert ask(trio, "n1", TransferLeadership(N1)) == [Done()]
    assert ask(trio, "n3", TransferLeadership(N1)) == [Done()]
    assert trio["n1"].node.core.term == term


def test_transfer_away_from_former_leader_is_no_op(trio: Trio) -> None:
    assert ask(trio, "n1", TransferLeadership(None, initial_leader=N3)) == [Done()]
    assert trio["n1"].node.core.is_leader


def test_conflicting_transfers_terminate(trio: Trio) -> None:
    operators = {"n1": Caller(), "n2": Caller(), "n3": Caller()}
    for name, target in (("n1", N2), ("n2", N1), ("n3", N3)):
        trio[name].node.submit_admin(operators[name], TransferLeadership(target))
    trio.pass_time(1_000)
    assert [operator.take() for operator in operators.values()] == [[Done()]] * 3
    terms = [server.node.core.term for server in trio.servers.values()]
    trio.pass_time(1_000)
    assert [server.node.core.term for server in trio.servers.values()] == terms


def test_transfer_to_lagging_node_times_out(trio: Trio) -> None:
    trio.drops_entries = True
    trio["n1"].node.submit(Caller(), [acquire("a")])
    trio["n1"].turn()
    refused = error_text(ask(trio, "n1", TransferLeadership(N2), 800))
    assert refused == "not transferred: the other node did not take over in time"
    trio.drops_entries = False
    assert ask(trio, "n1", TransferLeadership(N2)) == [Done()]
    assert trio["n2"].node.core.is_leader


def test_transfer_to_unreachable_node_is_rejected(trio: Trio) -> None:
    trio.unlink(trio["n2"])
    assert (
        error_text(ask(trio, "n1", TransferLeadership(N2), 50))
        == "not transferred: that node is unreachable"
    )


# --- automatic changes ----------------------------------------------------------------------------


def test_hello_of_unchanged_or_unknown_peer_keeps_membership(trio: Trio) -> None:
    before = trio["n1"].node.core.membership.index
    for name in ("n2", "n3"):
        trio["n1"].node.member_seen(member_of(name))
    trio["n1"].node.member_seen(member_of("n9"))  # no operator has added it
    trio["n1"].node.member_seen(replace(member_of("n2"), uuid=""))
    trio.pass_time(300)
    assert trio["n1"].node.core.membership.index == before


def test_replaced_server_with_old_directory_is_not_readmitted(trio: Trio) -> None:
    wiped = trio.wipe("n3")
    trio["n1"].node.member_seen(wiped)
    trio.pass_time(1_000)
    assert wiped in configuration(trio).voters
    before = trio["n1"].node.core.membership.index
    trio["n1"].node.member_seen(member_of("n3"))  # the old directory is back
    trio.pass_time(500)
    assert trio["n1"].node.core.membership.index == before


def test_two_wiped_servers_are_replaced_one_at_a_time() -> None:
    trio = Trio()
    trio.elect("n1")
    for name in ("n4", "n5"):
        join(trio, name)
        assert ask(trio, "n1", AddServer(member_of(name)), 1_000) == [Done()]
    assert len(configuration(trio).voters) == 5
    wiped = [trio.wipe("n2"), trio.wipe("n4")]
    for member in wiped:
        trio["n1"].node.member_seen(member)
    changes = len(changes_of(trio["n1"]))
    trio.pass_time(2_000)
    assert all(member in configuration(trio).voters for member in wiped)
    assert len(changes_of(trio["n1"])) == changes + 4


def test_replacement_does_not_wait_for_blocked_requests(trio: Trio) -> None:
    """Without n3, the removal would lose the quorum, so each retry waits for its timeout."""
    trio.unlink(trio["n3"])
    operator = Caller()
    for _ in range(3):
        trio["n1"].node.submit_admin(operator, RemoveServer(N2))
    trio.pass_time(200)
    wiped = trio.wipe("n3")
    trio["n1"].node.member_seen(wiped)
    trio.pass_time(2_000)
    assert configuration(trio).voters == (member_of("n1"), wiped)
    assert operator.take() == [Done()] * 3


def test_promotion_does_not_wait_for_blocked_request(trio: Trio) -> None:
    assert ask(trio, "n1", AddServer(member_of("n4"))) == [Done()]
    trio.unlink(trio["n3"])
    operator = Caller()
    trio["n1"].node.submit_admin(operator, RemoveServer(N2))
    trio.pass_time(200)
    assert operator.take() == []
    join(trio, "n4")
    trio.pass_time(2_000)
    assert operator.take() == [Done()]
    assert member_ids(configuration(trio).voters) == ("n1", "n3", "n4")


def test_leader_that_is_not_ready_changes_no_member(trio: Trio) -> None:
    assert ask(trio, "n1", AddServer(member_of("n4"))) == [Done()]
    before, readiness = configuration(trio), trio["n1"].node.readiness
    readiness.set(NotReadySource.VERIFICATION, NotReadyReason("verifying", "n1 waits for n9", ""))
    join(trio, "n4")
    wiped = trio.wipe("n3")
    trio["n1"].node.member_seen(wiped)
    for request in (AddServer(member_of("n5")), RemoveServer(N4)):
        assert "not changed: n1 waits for n9" in error_text(ask(trio, "n2", request))
    assert configuration(trio) == before
    readiness.set(NotReadySource.VERIFICATION, None)
    trio.pass_time(1_000)
    assert {wiped, member_of("n4")} <= set(configuration(trio).voters)


def test_impossible_replacement_does_not_block_other_changes(trio: Trio) -> None:
    """A server with the leader's own ID and a different UUID is an operator error."""
    trio["n1"].node.member_seen(member_of("n1", "u-other"))
    assert ask(trio, "n1", AddServer(member_of("n4"))) == [Done()]
    join(trio, "n4")
    trio.pass_time(500)
    assert member_of("n1") in configuration(trio).voters
    assert member_of("n4") in configuration(trio).voters


def changes_of(server: Server) -> list[object]:
    return [entry for entry in server.entries if entry.kind is EntryKind.CONFIG]
