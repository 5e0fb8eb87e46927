"""Leader priorities with the real delays and a simulated clock."""

from collections import deque

import pytest

from resplock import levels, limits
from resplock.node import NotReadyReason, NotReadySource
from resplock.node.admin_requests import (
    AddServer,
    AdminRequest,
    CheckConsistency,
    TransferLeadership,
)
from resplock.node.messages import (
    LeaderPriority,
    PeerReached,
    PinLeadership,
    SurveyRequest,
    decode,
    encode,
)
from resplock.operations import Done, Granted
from resplock.raft.messages import PeerError
from resplock.types import NodeId
from tests.unit.node.clients import request_admin
from tests.unit.node.servers import (
    Caller,
    Server,
    Trio,
    acquire,
    current_leader_id,
    member_of,
    set_priorities,
)

PROBATION_MS = limits.LEADER_PROBATION_MS
SLACK_MS = 2_000
"""Covers the intervals between the leader's checks, and the transfer."""


def wait_for(trio: Trio, ids: set[str], limit_ms: int) -> int:
    """Pass time until one of these nodes leads, and return how long that took."""
    for elapsed_ms in range(0, limit_ms, 100):
        if current_leader_id(trio) in ids:
            return elapsed_ms
        trio.pass_time(100)
    raise AssertionError(f"{current_leader_id(trio)} still leads")


def restart(trio: Trio, id: str) -> None:
    """Crash a node, and restart it once another one leads."""
    trio.isolated = {id}
    trio.update(id, levels.NEWEST)
    wait_for(trio, set(trio.servers) - {id}, 5_000)
    trio.isolated = set()


def test_default_priorities_send_nothing_and_change_nothing(trio: Trio) -> None:
    trio["n2"].node.priorities.mark_stopping()
    assert trio["n2"].node.take_messages() == []
    trio.pass_time(2 * PROBATION_MS)
    assert (current_leader_id(trio), trio["n1"].node.core.term) == ("n1", 1)
    assert not any(server.node.priorities.is_active for server in trio.servers.values())


@pytest.mark.parametrize("priority", [0, 7])
def test_equal_priorities_change_nothing(trio: Trio, priority: int) -> None:
    set_priorities(trio, n1=priority, n2=priority, n3=priority)
    trio.pass_time(2 * PROBATION_MS)
    assert (current_leader_id(trio), trio["n1"].node.core.term) == ("n1", 1)
    assert trio["n1"].node.priorities.status() is None


def test_leadership_moves_straight_to_the_highest_priority(trio: Trio) -> None:
    set_priorities(trio, n2=2, n3=3)
    trio.pass_time(1_000)
    assert trio["n1"].node.priorities.status() == (
        "n3 has a higher leader priority than n1, but it must stay healthy for another 9 s"
    )
    assert wait_for(trio, {"n3"}, PROBATION_MS + SLACK_MS) >= PROBATION_MS - 1_000
    assert trio["n3"].node.core.term == 2


def test_clients_get_no_errors_during_leadership_transfer(trio: Trio) -> None:
    set_priorities(trio, n1=0, n3=2)
    clients = {id: Caller() for id in trio.servers}
    rounds = SLACK_MS // 10
    for number in range(rounds):
        for id, client in clients.items():
            trio[id].node.submit(client, [acquire(f"{id}/{number}")])
        trio.pass_time(10)
    assert current_leader_id(trio) == "n3"
    trio.pass_time(200)
    for client in clients.values():
        assert [type(result) for result in client.take()] == [Granted] * rounds


def test_link_reset_in_idle_cluster_does_not_prevent_transfer(trio: Trio) -> None:
    """Two nodes share two sessions. Each node resets its link when it notices that one of them has ended."""
    set_priorities(trio, n3=2)
    for one, other in ((trio["n3"], trio["n1"]), (trio["n1"], trio["n3"])):
        one.node.link_up(other.id, other.incarnation)
        trio.pass_time(100)
    wait_for(trio, {"n3"}, PROBATION_MS + SLACK_MS)


def test_priority_zero_leader_transfers_leadership_promptly(trio: Trio) -> None:
    set_priorities(trio, n1=0)
    wait_for(trio, {"n2", "n3"}, SLACK_MS)


def test_priority_zero_leads_when_only_it_has_the_newest_entry(trio: Trio) -> None:
    set_priorities(trio, n3=0)
    trio.isolated = {"n2"}
    client = Caller()
    trio["n1"].node.submit(client, [acquire("a")])
    trio.pass_time(200)
    assert isinstance(client.take()[0], Granted)
    trio.isolated = {"n1"}
    trio.unlink(trio["n1"])
    wait_for(trio, {"n3"}, 5_000)
    wait_for(trio, {"n2"}, SLACK_MS)
    assert trio["n2"].node.core.last_index == trio["n3"].node.core.last_index


@pytest.mark.standard
@pytest.mark.parametrize("problem", ["stopping", "not ready", "stale", "silent", "lagging"])
def test_node_that_cannot_lead_is_passed_over(trio: Trio, problem: str) -> None:
    set_priorities(trio, n2=2, n3=3)
    trio.pass_time(PROBATION_MS // 2)
    node = trio["n3"].node
    if problem == "stopping":
        node.priorities.mark_stopping()
    elif problem == "not ready":
        node.readiness.set(NotReadySource.DATA_DIRECTORY, NotReadyReason("deleted", "", ""))
    elif problem == "stale":
        node.core.mark_stale()
        trio.drops_entries_to = {"n3"}
    elif problem == "silent":
        trio.isolated = {"n3"}
    else:
        trio.drops_entries_to = {"n3"}
        trio["n1"].node.submit(Caller(), [acquire("a")])
    wait_for(trio, {"n2"}, PROBATION_MS)
    trio.pass_time(PROBATION_MS + SLACK_MS)
    assert (current_leader_id(trio), trio["n2"].node.core.term) == ("n2", 2)
    assert "down, unhealthy or not caught up" in trio["n2"].node.priorities.status()


def test_only_a_lasting_apply_backlog_makes_a_node_ineligible(trio: Trio) -> None:
    set_priorities(trio, n3=2)
    server = trio["n3"]
    core, priorities = server.node.core, server.node.priorities
    core.is_suspended = True
    trio["n1"].node.submit(Caller(), [acquire("a")])
    trio.pass_time(400)
    assert core.apply_lag
    assert priorities.own.is_eligible
    trio.pass_time(1_000)
    assert not priorities.own.is_eligible
    core.is_suspended = False
    wait_for(trio, {"n3"}, PROBATION_MS + SLACK_MS)


def test_diverged_node_announces_that_it_cannot_lead(trio: Trio) -> None:
    set_priorities(trio, n3=3)
    trio.pass_time(100)
    node = trio["n3"].node
    node.recovery.health.mark_diverged("test")
    node.tick(trio["n3"].now_ms)
    assert ("n1", LeaderPriority(3, False)) in node.take_messages()


@pytest.mark.standard
def test_each_short_tenure_doubles_the_probation_whichever_node_leads(trio: Trio) -> None:
    set_priorities(trio, n3=2)
    for probation_ms in (PROBATION_MS, 2 * PROBATION_MS, 4 * PROBATION_MS):
        assert wait_for(trio, {"n3"}, probation_ms + SLACK_MS) >= probation_ms - SLACK_MS
        trio.pass_time(100)
        restart(trio, "n3")
    trio.pass_time(SLACK_MS)
    assert "recently lost leadership" in trio[current_leader_id(trio)].node.priorities.status()
    set_priorities(trio, n3=3)
    wait_for(trio, {"n3"}, PROBATION_MS + SLACK_MS)


def test_full_tenure_resets_the_probation(trio: Trio) -> None:
    set_priorities(trio, n3=2)
    wait_for(trio, {"n3"}, PROBATION_MS + SLACK_MS)
    restart(trio, "n3")
    wait_for(trio, {"n3"}, 2 * PROBATION_MS + SLACK_MS)
    trio.pass_time(100)
    for server in trio.servers.values():
        server.now_ms += limits.LEADER_TENURE_MS_MIN
    trio.pass_time(100)
    restart(trio, "n3")
    wait_for(trio, {"n3"}, PROBATION_MS + SLACK_MS)


def test_failed_transfer_doubles_probation(trio: Trio) -> None:
    set_priorities(trio, n3=2)
    first = trio["n1"]
    trio.pass_time(PROBATION_MS - 1_000)
    trio.drops_timeout_now = True
    trio.pass_time(1_000 + SLACK_MS)
    assert (len(first.node.priorities.unlogged), current_leader_id(trio)) == (1, "n1")
    trio.drops_timeout_now = False
    assert wait_for(trio, {"n3"}, 2 * PROBATION_MS + SLACK_MS) >= 2 * PROBATION_MS - SLACK_MS


@pytest.mark.parametrize(("at", "target"), [("n1", "n2"), ("n2", "n2"), ("n3", None)])
def test_operator_transfer_pins_leadership_temporarily(
    trio: Trio, at: str, target: NodeId | None
) -> None:
    set_priorities(trio, n1=2, n3=0)
    trio.pass_time(SLACK_MS)
    assert request_admin(trio, at, TransferLeadership(target)) == [Done()]
    trio.pass_time(2 * PROBATION_MS + SLACK_MS)
    assert current_leader_id(trio) == "n2"
    assert "an operator's transfer keeps" in trio["n2"].node.priorities.status()
    for server in trio.servers.values():
        server.now_ms += limits.LEADER_PIN_MS
    wait_for(trio, {"n1"}, SLACK_MS)


@pytest.mark.parametrize(
    ("at", "admin_request", "pinned"),
    [
        ("n1", TransferLeadership(NodeId("n1")), "n1"),
        ("n2", TransferLeadership(NodeId("n1")), "n1"),
        ("n1", CheckConsistency(NodeId("n2")), "n2"),
    ],
)
def test_priority_change_unpins_leadership(
    trio: Trio, at: str, admin_request: AdminRequest, pinned: str
) -> None:
    set_priorities(trio, n3=2)
    request_admin(trio, at, admin_request)
    trio.pass_time(PROBATION_MS + SLACK_MS)
    assert current_leader_id(trio) == pinned
    set_priorities(trio, n3=3)
    wait_for(trio, {"n3"}, SLACK_MS)


@pytest.mark.parametrize("second", ["n2", "n3"])
def test_stopping_leader_chooses_by_priority_and_pins_nothing(trio: Trio, second: str) -> None:
    set_priorities(trio, **{"n1": 3, second: 2})
    trio.pass_time(SLACK_MS)
    trio["n1"].node.priorities.mark_stopping()
    assert request_admin(trio, "n1", TransferLeadership()) == [Done()]
    assert current_leader_id(trio) == second
    trio.update("n1", levels.NEWEST)
    wait_for(trio, {"n1"}, 2 * PROBATION_MS + SLACK_MS)


class Mesh(Trio):
    """Any number of servers, led by n1, whose links can silently drop messages in either direction."""

    def __init__(self, size: int = 3) -> None:
        super().__init__()
        self.cuts: set[tuple[str, str]] = set()
        names = [f"n{number}" for number in range(1, size + 1)]
        self.servers = {id: Server(names, id) for id in names}
        for server in self.servers.values():
            self.link(server)
        self.elect("n1")
        self.pass_time(100)

    def cut(self, one: str, other: str) -> None:
        self.cuts |= {(one, other), (other, one)}

    def deliver_all(self) -> bool:
        for id, server in self.servers.items():
            blocked = {receiver for sender, receiver in self.cuts if sender == id}
            server.outbox = deque(each for each in server.outbox if each.to_id not in blocked)
            server.node_outbox = deque(
                each for each in server.node_outbox if each[0] not in blocked
            )
        return super().deliver_all()


def assert_n1_keeps_leading(mesh: Mesh, reason: str) -> None:
    mesh.pass_time(2 * SLACK_MS)
    assert (current_leader_id(mesh), mesh["n1"].node.core.term) == ("n1", 1)
    assert reason in mesh["n1"].node.priorities.status()


@pytest.mark.parametrize("fault", ["closed", "silent", "from target", "to target"])
def test_transfer_waits_until_target_reaches_every_follower(fault: str) -> None:
    mesh = Mesh()
    if fault != "to target":
        mesh.cuts.add(("n2", "n3"))
    if fault != "from target":
        mesh.cuts.add(("n3", "n2"))
    if fault == "closed":
        mesh["n2"].node.link_down(NodeId("n3"))
        mesh["n3"].node.link_down(NodeId("n2"))
    set_priorities(mesh, n1=0, n2=2, n3=0)
    assert_n1_keeps_leading(mesh, "has not confirmed that it can reach n3")
    mesh.cuts.clear()
    mesh.link(mesh["n3"])
    wait_for(mesh, {"n2"}, SLACK_MS)


def test_restored_link_starts_a_new_probation() -> None:
    mesh = Mesh()
    mesh.cut("n2", "n3")
    set_priorities(mesh, n2=2)
    mesh.pass_time(PROBATION_MS + SLACK_MS)
    mesh.cuts.clear()
    assert wait_for(mesh, {"n2"}, PROBATION_MS + SLACK_MS) >= PROBATION_MS - 1_000


@pytest.mark.parametrize("delay_ms", range(0, 500, 100))
def test_reports_from_before_a_priority_change_are_ignored(delay_ms: int) -> None:
    mesh = Mesh()
    set_priorities(mesh, n1=0, n2=0, n3=0)
    mesh.pass_time(SLACK_MS + delay_ms)
    mesh.cut("n2", "n3")
    set_priorities(mesh, n2=2)
    assert_n1_keeps_leading(mesh, "reach n3")


def test_late_probe_reply_does_not_count_for_the_next_survey() -> None:
    mesh = Mesh()
    node = mesh["n2"].node
    node.receive(NodeId("n1"), SurveyRequest(1))
    [(_, probe)] = node.take_messages()
    mesh["n3"].node.receive(NodeId("n2"), probe)
    [(_, late_reply)] = mesh["n3"].node.take_messages()
    node.receive(NodeId("n1"), SurveyRequest(2))
    node.take_messages()
    node.receive(NodeId("n3"), late_reply)
    assert node.take_messages() == []


def test_target_that_reaches_as_many_but_other_voters_is_passed_over() -> None:
    mesh = Mesh(5)
    mesh.cut("n1", "n5")
    mesh.cut("n2", "n4")
    set_priorities(mesh, n1=0, n2=2, n3=0, n4=0, n5=0)
    assert_n1_keeps_leading(mesh, "reach n4")


def test_next_priority_is_chosen_if_highest_is_cut_off() -> None:
    mesh = Mesh(5)
    mesh.cut("n2", "n5")
    set_priorities(mesh, n1=0, n2=3, n3=2)
    wait_for(mesh, {"n3"}, SLACK_MS)
    mesh.pass_time(PROBATION_MS + SLACK_MS)
    assert (current_leader_id(mesh), mesh["n3"].node.core.term) == ("n3", 2)


def test_voter_that_leader_cannot_reach_does_not_block_transfer() -> None:
    mesh = Mesh()
    mesh.isolated = {"n3"}
    set_priorities(mesh, n1=0, n2=2)
    wait_for(mesh, {"n2"}, SLACK_MS)


def test_target_must_reach_learners() -> None:
    mesh = Mesh()
    mesh.servers["n4"] = Server((), "n4")
    mesh.link(mesh["n4"])
    mesh.drops_entries_to = {"n4"}
    mesh.cut("n2", "n4")
    assert request_admin(mesh, "n1", AddServer(member_of("n4"))) == [Done()]
    set_priorities(mesh, n1=0, n2=2, n3=0)
    assert_n1_keeps_leading(mesh, "reach n4")
    mesh.cuts.clear()
    wait_for(mesh, {"n2"}, SLACK_MS)
    assert "n4" not in mesh["n2"].node.core.membership.voter_ids


def test_transfer_without_id_prefers_connectivity_to_priority() -> None:
    mesh = Mesh(5)
    mesh.cut("n2", "n5")
    set_priorities(mesh, n1=4, n2=3, n3=2)
    mesh.pass_time(SLACK_MS)
    assert request_admin(mesh, "n1", TransferLeadership()) == [Done()]
    assert current_leader_id(mesh) == "n3"


def test_priority_messages_have_fixed_encoding_and_range() -> None:
    for message, data in (
        (LeaderPriority(2, True), b"\x93\x15\x02\xc3"),
        (PinLeadership(7), b"\x92\x16\x07"),
        (SurveyRequest(7), b"\x92\x17\x07"),
        (PeerReached(7, NodeId("n2")), b"\x93\x18\x07\xa2n2"),
    ):
        assert (encode(message), decode(data)) == (data, message)
    for priority in (-1, limits.LEADER_PRIORITY_MAX + 1):
        with pytest.raises(PeerError):
            decode(encode(LeaderPriority(priority, True)))
