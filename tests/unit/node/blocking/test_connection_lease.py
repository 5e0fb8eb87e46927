"""When a node closes the connections that stand for a lock, and when it keeps them."""

import pytest

from resplock import limits
from resplock.node.admin_requests import TransferLeadership
from resplock.node.lease_renewals import LeaseRenewals
from resplock.node.messages import LeaseRenewed, RenewLease
from resplock.operations import AcquireOptions, NodeGone
from resplock.types import NodeId
from tests.simulation.sim.mutants.mutation import edit_source
from tests.unit.node.clients import Waiter, execute, holder_of
from tests.unit.node.poison import POISON, Bug, trio_with
from tests.unit.node.servers import TICK_MS, Caller, Server, Trio, acquire, led_by_n1, release
from tests.unit.state.harness import new_table

LONG_MS = 3 * limits.NODE_GONE_MS


def hold(server: Server) -> list[str]:
    """Acquire with ONCLOSE RELEASE. Return a list that gets the reason when the node closes the client."""
    reasons: list[str] = []
    holder = Waiter(server, "holder").wait(on_close=True, ttl_ms=0)
    server.node.connection_lease.add(holder.id, reasons.append)
    return reasons


def watch(server: Server) -> list[str]:
    """Like `hold`, for CLIENT ALIVE with an owner."""
    reasons: list[str] = []
    server.node.connection_lease.add(object(), reasons.append)
    return reasons


@pytest.mark.parametrize("id", ["n1", "n3"])
@pytest.mark.parametrize("breaks_links", [False, True])
def test_connection_closes_before_its_lock_is_released(
    trio: Trio, id: str, breaks_links: bool
) -> None:
    reasons = hold(trio[id])
    trio["n3"].node.disks.record_sync(trio["n3"].now_ms, 8_000_000)  # delays the leader's step-down
    trio.pass_time(1_000)
    trio.isolated = {id}
    if breaks_links:
        trio.unlink(trio[id])
    trio.pass_time(limits.NODE_GONE_MS - 200)
    assert len(reasons) == 1
    assert holder_of(trio["n2"]) == b"holder"
    trio.pass_time(limits.NODE_GONE_MS)
    assert holder_of(trio["n2"]) is None


def test_connection_survives_failover(trio: Trio) -> None:
    reasons = hold(trio["n3"])
    trio.pass_time(LONG_MS)
    trio.isolated = {"n1"}
    trio.pass_time(LONG_MS)
    assert (reasons, holder_of(trio["n2"])) == ([], b"holder")


def test_watchers_survive_writes_and_failover(trio: Trio) -> None:
    on_leader, on_follower = watch(trio["n1"]), watch(trio["n3"])
    for number in range(LONG_MS // 100):
        trio["n1"].do(acquire(f"{number}"))
        trio.pass_time(100)
    assert not on_leader
    trio.isolated = {"n1"}
    trio.pass_time(LONG_MS)
    assert not on_follower


def test_lagging_follower_closes_only_watchers(trio: Trio) -> None:
    holder, watcher = hold(trio["n3"]), watch(trio["n3"])
    trio.pass_time(1_000)
    trio.drops_entries_to = {"n3"}
    trio["n1"].do(acquire("missed"))
    trio.pass_time(2_000)
    assert not watcher
    trio.pass_time(limits.NODE_GONE_MS - 2_000)
    assert len(watcher) == 1
    trio.pass_time(LONG_MS)
    assert not holder


def test_stuck_follower_closes_watcher(monkeypatch: pytest.MonkeyPatch) -> None:
    bug = Bug(monkeypatch)
    trio = trio_with(bug)
    monkeypatch.setattr(trio, "send_snapshot", lambda server, to: None)
    bug.strikes = {"n3"}
    watcher = watch(trio["n3"])
    trio["n1"].do(POISON)
    trio.pass_time(limits.NODE_GONE_MS)
    assert trio["n3"].node.core.is_suspended
    assert len(watcher) == 1


def test_former_leader_renews_lease_although_it_redirects_clients() -> None:
    trio = led_by_n1(redirects=True)
    reasons = hold(trio["n1"])
    trio.settle()
    trio["n1"].node.submit_admin(Caller(), TransferLeadership(NodeId("n2")))
    trio.pass_time(LONG_MS)
    assert trio["n2"].node.core.is_leader
    assert (reasons, holder_of(trio["n2"])) == ([], b"holder")


def test_pause_ends_lease_unless_node_is_sole_voter(trio: Trio) -> None:
    for server, is_closed in ((trio["n1"], True), (Server().lead(), False)):
        server.now_ms += LONG_MS
        reasons = hold(server)
        server.turn()
        assert not reasons, "a pause before the acquire does not count"
        server.now_ms += LONG_MS
        server.turn()
        assert bool(reasons) is is_closed


def test_applying_own_node_gone_closes_connection_within_lease(trio: Trio) -> None:
    """The leader may have a shorter election timeout, or a faster clock."""
    reasons = hold(trio["n3"])
    trio.settle()
    execute(trio, "n1", NodeGone(NodeId("n2")), NodeGone(NodeId("n3"), trio["n3"].incarnation))
    trio.pass_time(200)
    assert not reasons
    execute(trio, "n1", NodeGone(NodeId("n3")))
    trio.pass_time(200)
    assert len(reasons) == 1


def test_timer_of_previous_process_does_not_end_lease_of_its_successor() -> None:
    servers = led_by_n1()
    tied = AcquireOptions(on_close=True, client=servers["n3"].node.client_id(99))
    execute(servers, "n1", acquire("other", "old", options=tied))
    servers.pass_time(300)
    nodes = [servers[id] for id in ("n1", "n2", "n3")]
    for node in nodes:
        servers.unlink(node)
        node.incarnation += 1
        node.start()
    for node in nodes:
        servers.link(node)
    servers.elect("n1")
    servers.pass_time(2_500)
    reasons = hold(servers["n3"])
    servers.pass_time(100)
    servers.isolated = {"n3"}
    servers.unlink(servers["n3"])
    for _ in range(45):
        assert holder_of(servers["n1"]) or reasons
        servers.pass_time(100)
    assert not holder_of(servers["n1"])


def test_replayed_node_gone_of_previous_process_closes_no_connection() -> None:
    servers = led_by_n1()
    node = servers["n3"]
    servers.isolated = {"n3"}
    servers.unlink(node)
    execute(servers, "n1", NodeGone(node.node.core.id, 0))
    node.incarnation += 1
    node.start()
    reasons = hold(node)
    servers.isolated = set()
    servers.link(node)
    servers.pass_time(1_000)
    assert holder_of(servers["n1"])
    assert not reasons


def test_repeated_or_foreign_renewal_does_not_extend_lease(trio: Trio) -> None:
    follower = trio["n3"]
    reasons = hold(follower)
    trio.pass_time(1_000)
    trio.isolated = {"n3"}
    old = LeaseRenewed(follower.now_ms - 300, 0)
    for _ in range(limits.NODE_GONE_MS // 100):
        for message in (old, LeaseRenewed(follower.now_ms + LONG_MS, 0)):
            follower.node.receive(NodeId("n1"), message)
        trio.pass_time(100)
    assert len(reasons) == 1


def test_round_of_later_term_confirms_no_renewal(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = trio["n1"]
    leader.node.receive(NodeId("n3"), RenewLease(leader.node.core.term, 1))
    leader.node.core.step_down()
    received = []
    monkeypatch.setattr(trio["n3"].node, "receive", lambda _, message: received.append(message))
    trio.pass_time(2_000)
    trio["n2"].node.submit_admin(Caller(), TransferLeadership(NodeId("n1")))
    trio.pass_time(1_000)
    round = leader.node.core.start_round()
    trio.pass_time(100)
    assert leader.node.core.confirmed_round == round
    assert not [each for each in received if isinstance(each, LeaseRenewed)]


def check_renewals_keep_lock_over_flapping_link(trio: Trio) -> None:
    """H14: the link is down whenever the leader searches for failed nodes, and up in between."""
    leader, follower = trio["n1"], trio["n3"]
    reasons = hold(follower)
    trio.pass_time(1_000)
    for _ in range(LONG_MS // TICK_MS):
        is_down = leader.node._leader.failure_detector.is_due(leader.now_ms + TICK_MS)
        if is_down:
            leader.node.link_down(follower.id)
        trio.pass_time(TICK_MS)
        if is_down:
            leader.node.link_up(follower.id, follower.incarnation)
        assert holder_of(leader) == b"holder", "released under a valid lease"
        assert not reasons


def check_new_leader_reveals_lag(trio: Trio) -> None:
    """H15: only the old leader knows that the lock was released, and the new one cannot commit its no-op."""
    old = trio["n1"]
    old.do(acquire("a"))
    watcher = watch(trio["n3"])
    trio.pass_time(1_000)
    old.do(release("a"))
    while holder_of(old) is not None:
        assert trio.deliver_all()
        for server in trio.servers.values():
            server.turn()
    trio.isolated, trio.drops_entries = {"n1"}, True
    trio.pass_time(limits.NODE_GONE_MS)
    assert any(trio[id].node.core.is_leader for id in ("n2", "n3"))
    assert holder_of(trio["n3"]) == b"me"
    assert watcher, "the watcher has outlived its lock"
    assert "behind the leader" in watcher[0]


def test_renewals_keep_lock_over_flapping_link(trio: Trio) -> None:
    check_renewals_keep_lock_over_flapping_link(trio)


def test_new_leader_reveals_lag_before_it_knows_commit_index(trio: Trio) -> None:
    check_new_leader_reveals_lag(trio)


def test_mutant_that_hides_renewals_from_failure_detector_is_detected(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    call = "self._failure_detector.on_request(link.peer, link.incarnation)"
    edit_source(monkeypatch, LeaseRenewals.receive, call, "pass")
    with pytest.raises(AssertionError, match="valid lease"):
        check_renewals_keep_lock_over_flapping_link(trio)


def test_mutant_that_omits_term_start_is_detected(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    edit_source(monkeypatch, LeaseRenewals._confirm, "core.term_start", "0")
    with pytest.raises(AssertionError, match="outlived"):
        check_new_leader_reveals_lag(trio)


@pytest.mark.parametrize("takes_snapshot", [False, True])
def test_earlier_outage_closes_no_later_holder(takes_snapshot: bool) -> None:
    """H16: the node applies its own `NodeGone` only after the new holder has connected."""
    trio = led_by_n1()
    follower = trio["n3"]
    earlier = hold(follower)
    trio.pass_time(500)
    trio.isolated = {"n3"}
    trio.pass_time(LONG_MS)
    assert (len(earlier), holder_of(trio["n1"])) == (1, None)
    trio.isolated, trio.drops_entries_to = set(), {"n3"}
    trio.pass_time(300)
    later = hold(follower)
    trio.pass_time(300)
    if takes_snapshot:
        follower.node.connection_lease.on_state_replaced(new_table())
    trio.drops_entries_to = set()
    trio.pass_time(LONG_MS)
    assert follower.node.core.applied_index == trio["n1"].node.core.applied_index
    assert (later, holder_of(trio["n1"])) == ([], b"holder")
