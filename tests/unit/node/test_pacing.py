"""The decisions of `Pacing`. See also `test_node` for batching, and `test_eager_replication`."""

import pytest

from resplock import limits
from tests.unit.node.servers import Caller, Server, Trio, acquire

TIMEOUT_MS = limits.ELECTION_TIMEOUT_MS_DEFAULT


def sync(server: Server, duration_us: int, count: int = 1) -> None:
    for _ in range(count):
        server.node.disks.record_sync(server.now_ms, duration_us)


def submit(server: Server, clients: int, commands: int = 1) -> None:
    for _ in range(clients):
        server.node.submit(Caller(), [acquire("a")] * commands)


@pytest.mark.parametrize(("commands", "limit_us"), [(1, 5_000), (2, 5_000), (3, 1_000)])
def test_sync_is_inline_only_after_fast_one(commands: int, limit_us: int) -> None:
    server = Server().lead()
    node = server.node
    submit(server, 1, commands)
    server.driver.propose(server.now_ms, server.unix_ms)
    assert node.ready().sync
    assert node.pacing.should_sync_inline(server.now_ms)
    for duration_us in (limit_us, limit_us - 1):
        sync(server, duration_us)
        assert node.pacing.should_sync_inline(server.now_ms) == (duration_us < limit_us)


def test_disk_that_throttles_some_syncs_is_not_synced_inline() -> None:
    server = Server()
    sync(server, limits.SLOW_SYNC_MS * 1000)
    sync(server, 1, count=100)
    end_ms = server.now_ms + limits.SYNC_WINDOW_MS
    assert not server.node.pacing.should_sync_inline(end_ms - 1)
    assert server.node.pacing.should_sync_inline(end_ms)


@pytest.mark.parametrize(
    ("arrivals", "decisions"),
    [([0], [False]), ([1], [False]), ([2, 0], [True, False]), ([2, 1, 0], [True, True, False])],
)
def test_turn_is_postponed_only_while_further_clients_arrive(
    arrivals: list[int], decisions: list[bool]
) -> None:
    server = Server().lead()
    for clients, is_postponed in zip(arrivals, decisions, strict=True):
        submit(server, clients)
        assert server.node.pacing.should_postpone_turn() is is_postponed


@pytest.mark.parametrize(("sync_us", "is_postponed"), [(1, False), (50_000, True)])
def test_turn_of_many_clients_is_postponed_only_if_sync_costs_more(
    sync_us: int, is_postponed: bool
) -> None:
    server = Server().lead()
    sync(server, sync_us, count=50)
    submit(server, 200)
    assert server.node.pacing.should_postpone_turn() is is_postponed


def test_leader_with_slow_disk_proposes_at_intervals_without_waiting_for_commit(trio: Trio) -> None:
    leader = trio["n1"]
    core, pacing = leader.node.core, leader.node.pacing
    sync(leader, limits.SLOW_SYNC_MS * 1000)
    submit(leader, 1, limits.BATCH_COMMANDS_TARGET)
    leader.turn()
    last_index = core.last_index
    assert core.commit_index < last_index, "nothing was in flight, so the batch did not wait"
    assert pacing.next_batch_ms == 0
    submit(leader, 1)
    leader.now_ms += limits.SLOW_DISK_BATCH_MS - 1
    leader.turn()
    assert (core.last_index, pacing.next_batch_ms) == (last_index, limits.SLOW_DISK_BATCH_MS)
    leader.now_ms += 1
    leader.turn()
    assert core.last_index > last_index


def test_follower_needs_no_batch_timer(trio: Trio) -> None:
    sync(trio["n2"], limits.SLOW_SYNC_MS * 1000)
    submit(trio["n2"], 1)
    assert trio["n2"].node.pacing.next_batch_ms == 0


def test_fast_commit_ends_batch_interval(trio: Trio) -> None:
    pacing, now_ms = trio["n1"].node.pacing, trio["n1"].node.core.clock_ms
    for _ in range(limits.SLOW_COMMITS):
        assert pacing.batch_interval_ms == 0
        pacing.on_applied(now_ms - limits.SLOW_COMMIT_MS)
    assert pacing.batch_interval_ms > 0
    pacing.on_applied(now_ms - limits.SLOW_COMMIT_MS + 1)
    assert pacing.batch_interval_ms == 0


def test_only_batch_of_few_clients_goes_to_quorum_first(trio: Trio) -> None:
    node = trio["n1"].node
    for extra in (0, 1):
        node.pacing.on_proposal(limits.QUORUM_ONLY_CLIENTS_MAX + extra, node.core.clock_ms)
        assert node.core.quorum_first == (extra == 0)


def test_write_window_period_grows_with_syncs() -> None:
    server = Server().lead()
    assert server.node.pacing.write_window_period_ms == TIMEOUT_MS
    sync(server, 600_000, count=3)
    assert server.node.pacing.write_window_period_ms >= TIMEOUT_MS + 2 * 600


def test_write_window_room_grows_with_syncs_up_to_limit_and_is_shared(trio: Trio) -> None:
    def room(server: Server, sync_ms: int) -> int:
        server.node.pacing.apply_rate.record(30_000, 1)
        sync(server, sync_ms * 1000)
        return server.node.pacing.write_window_room

    long_ms = limits.LONG_SYNC_MS
    fast, slow, slowest, stall = (
        room(Server().lead(), sync_ms) for sync_ms in (10, long_ms, 2 * long_ms, 20 * long_ms)
    )
    assert 0 == fast < slow < slowest == stall
    assert room(trio["n1"], long_ms) == slow // 3
