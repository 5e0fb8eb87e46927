"""A node whose sync does not complete: when it counts as stalled, and how it steps aside."""

from resplock import limits
from resplock.operations import Granted
from tests.unit.node.servers import Caller, Server, Trio, acquire, current_leader_id

TIMEOUT_MS = limits.ELECTION_TIMEOUT_MS_DEFAULT
MARGIN_MS = 3 * TIMEOUT_MS // limits.HEARTBEATS_PER_ELECTION_TIMEOUT
"""Three Raft ticks."""


def hang(trio: Trio, *ids: str) -> Caller:
    """Submit a command whose sync does not complete on these nodes, and return its client."""
    for id in ids:
        trio[id].holds_syncs = True
    caller = Caller()
    trio["n1"].node.submit(caller, [acquire("a")])
    trio["n1"].node.core.send_to_all_followers()
    trio.settle()
    return caller


def recover(server: Server) -> None:
    server.holds_syncs = False
    server.finish_sync()


def stalled_ids(trio: Trio) -> list[str]:
    return [id for id, server in trio.servers.items() if server.node.core.is_stalled]


def announce_syncs(trio: Trio, duration_ms: int, *ids: str) -> None:
    for id in ids:
        for _ in range(3):
            trio[id].node.disks.record_sync(trio[id].now_ms, duration_ms * 1000)
    trio.pass_time(100)


def test_follower_is_stalled_from_election_timeout_until_sync_completes(trio: Trio) -> None:
    hang(trio, "n2")
    trio.pass_time(TIMEOUT_MS - MARGIN_MS)
    assert stalled_ids(trio) == []
    trio.pass_time(2 * MARGIN_MS)
    assert stalled_ids(trio) == ["n2"]
    recover(trio["n2"])
    assert (stalled_ids(trio), trio["n2"].node.stall.pending_ms) == ([], 0)


def test_consecutive_slow_syncs_do_not_add_up_to_stall(trio: Trio) -> None:
    trio["n2"].holds_syncs = True
    for _ in range(4):
        hang(trio)
        trio.pass_time(TIMEOUT_MS - MARGIN_MS)
        assert stalled_ids(trio) == []
        trio["n2"].finish_sync()


def test_process_pause_is_not_blamed_on_disk(trio: Trio) -> None:
    hang(trio, "n2")
    trio["n2"].pass_time(10 * TIMEOUT_MS, tick_ms=10 * TIMEOUT_MS)
    assert stalled_ids(trio) == []


def test_hung_leader_hands_over_after_election_timeout(trio: Trio) -> None:
    caller = hang(trio, "n1")
    trio.pass_time(TIMEOUT_MS - MARGIN_MS)
    assert [type(result) for result in caller.take()] == [Granted]
    assert current_leader_id(trio) == "n1"
    trio.pass_time(3 * MARGIN_MS)
    assert current_leader_id(trio) in ("n2", "n3")


def test_hung_leader_falls_silent_if_transfer_fails(trio: Trio) -> None:
    trio.drops_timeout_now = True
    hang(trio, "n1")
    trio.pass_time(5 * TIMEOUT_MS)
    assert current_leader_id(trio) in ("n2", "n3")


def test_leader_whose_transfer_failed_hands_over_in_its_next_stall(trio: Trio) -> None:
    core = trio["n1"].node.core
    trio.drops_timeout_now = True
    hang(trio, "n1")
    trio.pass_time(TIMEOUT_MS + MARGIN_MS)
    assert core.transferee is not None
    recover(trio["n1"])
    trio.pass_time(4 * TIMEOUT_MS)
    assert (current_leader_id(trio), core.transferee) == ("n1", None)
    trio.drops_timeout_now = False
    hang(trio, "n1")
    trio.pass_time(TIMEOUT_MS + 2 * MARGIN_MS)
    assert current_leader_id(trio) in ("n2", "n3")


def test_leader_does_not_transfer_to_disks_that_stall_just_after_its_own(trio: Trio) -> None:
    assert [type(result) for result in hang(trio, "n1").take()] == [Granted]
    trio.pass_time(MARGIN_MS)
    later = hang(trio, "n2", "n3")
    trio.pass_time(TIMEOUT_MS + MARGIN_MS)
    assert (later.take(), stalled_ids(trio)) == ([], ["n1", "n2", "n3"])
    assert (current_leader_id(trio), trio["n1"].node.core.transferee) == ("n1", None)


def test_leadership_stays_if_all_disks_stall_together(trio: Trio) -> None:
    caller = hang(trio, "n1", "n2", "n3")
    trio.pass_time(2 * trio["n1"].settings.outage_ms)
    assert stalled_ids(trio) == ["n1", "n2", "n3"]
    assert not any(each.node.stall.should_close_blocked_clients for each in trio.servers.values())
    for server in trio.servers.values():
        recover(server)
    trio.pass_time(2 * TIMEOUT_MS)
    assert (current_leader_id(trio), trio["n1"].node.core.term) == ("n1", 1)
    assert [type(result) for result in caller.take()] == [Granted]


def test_equally_slow_disks_get_two_more_syncs(trio: Trio) -> None:
    announce_syncs(trio, 600, "n1", "n2", "n3")
    hang(trio, "n2")
    trio.pass_time(TIMEOUT_MS + 2 * 600 - MARGIN_MS)
    assert stalled_ids(trio) == []
    trio.pass_time(2 * MARGIN_MS)
    assert stalled_ids(trio) == ["n2"]


def test_slow_disk_gets_no_grace_while_faster_ones_commit(trio: Trio) -> None:
    announce_syncs(trio, 600, "n2")
    hang(trio, "n2")
    trio.pass_time(TIMEOUT_MS + MARGIN_MS)
    assert stalled_ids(trio) == ["n2"]


def test_dispensable_node_closes_blocked_clients_after_outage(trio: Trio) -> None:
    stall = trio["n2"].node.stall
    hang(trio, "n2")
    trio.pass_time(trio["n2"].settings.outage_ms - MARGIN_MS)
    assert not stall.should_close_blocked_clients
    trio.pass_time(2 * MARGIN_MS)
    assert stall.should_close_blocked_clients
    recover(trio["n2"])
    assert not stall.should_close_blocked_clients


def test_follower_forwards_commands_during_its_sync(trio: Trio) -> None:
    hang(trio, "n2")
    caller = Caller()
    trio["n2"].node.submit(caller, [acquire("b")])
    trio.pass_time(MARGIN_MS)
    assert trio["n2"].node.core.is_syncing
    assert [type(result) for result in caller.take()] == [Granted]
