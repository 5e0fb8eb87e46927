"""Sync latencies, and what a node concludes from them. The syncs are only recorded, and take no time."""

import pytest

from resplock import levels, limits
from resplock.node.admin_requests import TransferLeadership
from resplock.types import NodeId
from tests.unit.node.clients import request_admin
from tests.unit.node.servers import Server, Trio, current_leader_id, set_priorities

HANDOVER_MS = limits.SLOW_DISK_MS + 3 * (limits.ELECTION_TIMEOUT_MS_DEFAULT + 4 * 600)
"""The time until a disk with 600 ms syncs is an outlier, and three of the leader's checks."""


def sync(server: Server, *durations_ms: int) -> None:
    for duration_ms in durations_ms:
        server.node.disks.record_sync(server.now_ms, duration_ms * 1000)


def run(trio: Trio, duration_ms: int, interval_ms: int = 1_000, **sync_ms: int) -> None:
    """Pass time, with one sync per interval on each node."""
    for _ in range(duration_ms // interval_ms):
        for id, server in trio.servers.items():
            sync(server, sync_ms.get(id, 1))
        trio.pass_time(interval_ms)


def outliers(trio: Trio) -> list[str]:
    return [id for id, server in trio.servers.items() if server.node.disks.is_outlier]


# --- measuring ------------------------------------------------------------------------------------


def test_fast_disks_send_nothing(trio: Trio) -> None:
    sync(trio["n1"], *[10] * 100)
    assert trio["n1"].node.take_messages() == []
    assert not trio["n1"].node.disks.is_active


@pytest.mark.parametrize(
    ("durations_ms", "typical_ms", "longest_ms"),
    [
        ([8_000], 0, 8_000),
        ([1, 8_000, 1], 0, 8_000),
        ([600] * 3, 600, 600),
        ([1, 600] * 16, 290, 600),
    ],
    ids=["one stall", "a stall among fast syncs", "constant", "throttled"],
)
def test_peers_learn_latency(
    trio: Trio, durations_ms: list[int], typical_ms: int, longest_ms: int
) -> None:
    sync(trio["n2"], *durations_ms)
    trio.pass_time(100)
    latency = trio["n3"].node.disks.latency_of(NodeId("n2"))
    assert latency == (trio["n2"].node.disks.own)
    assert (latency.typical_ms, latency.longest_ms) == (pytest.approx(typical_ms, 0.3), longest_ms)


@pytest.mark.parametrize(
    ("slow", "needed_ms"),
    [(["n2"], [0, 900, 0]), (["n1"], [900] * 3), (["n2", "n3"], [900] * 3)],
    ids=["follower", "leader", "quorum"],
)
def test_long_sync_counts_only_where_writes_wait_for_it(
    trio: Trio, slow: list[str], needed_ms: list[int]
) -> None:
    for id in slow:
        sync(trio[id], 900)
    trio.pass_time(100)
    assert [each.node.disks.longest_needed_ms for each in trio.servers.values()] == needed_ms


def test_grace_ends_after_fast_syncs_or_idle_time_or_restart(trio: Trio) -> None:
    core = trio["n1"].node.core
    for recover in (
        lambda: sync(trio["n2"], *[1] * 32),
        lambda: trio.pass_time(limits.SYNC_WINDOW_MS),
        lambda: trio.update("n2", levels.NEWEST),
    ):
        sync(trio["n2"], 600)
        trio.pass_time(100)
        assert core.grace_ticks == {"n2": 24}
        recover()
        trio.pass_time(100)
        assert core.grace_ticks == {}


def test_vote_duration_follows_latest_sync(trio: Trio) -> None:
    for duration_ms, vote_ticks in ((600, 24), (8_000, 320), (1, 0)):
        sync(trio["n2"], duration_ms)
        trio.pass_time(100)
        assert trio["n2"].node.core.vote_ticks == vote_ticks


def test_follower_gives_grace_only_to_irreplaceable_leader(trio: Trio) -> None:
    sync(trio["n1"], 600)
    trio.pass_time(100)
    assert trio["n2"].node.core.grace_ticks == {}
    trio["n2"].node.link_down(NodeId("n3"))
    trio.pass_time(100)
    assert trio["n2"].node.core.grace_ticks == {"n1": 24}


def test_transferee_gets_no_grace_if_faster_quorum_exists(trio: Trio) -> None:
    """The leader proposes nothing during a transfer, so one stalled disk would block all renewals."""
    sync(trio["n2"], 3_000)
    trio.pass_time(100)
    node = trio["n1"].node
    assert node.core.transfer(NodeId("n2")) is None
    assert node.disks.grace_ms(NodeId("n2")) == 0


@pytest.mark.parametrize(
    ("durations_ms", "grace_ms"), [([4_000, 1, 1], 2_000), ([2_000] * 3, 4_000)]
)
def test_one_stall_of_all_disks_delays_failover_only_briefly(
    trio: Trio, durations_ms: list[int], grace_ms: int
) -> None:
    for server in trio.servers.values():
        sync(server, *durations_ms)
    trio.pass_time(100)
    assert trio["n2"].node.disks.grace_ms(NodeId("n1")) == grace_ms


def test_slow_followers_wait_for_leader_that_has_yet_to_announce_slow_sync(trio: Trio) -> None:
    followers = [trio["n2"], trio["n3"]]
    for follower in followers:
        sync(follower, 600)
    trio.pass_time(100)
    trio.isolated = {"n1"}
    trio.pass_time(2 * limits.ELECTION_TIMEOUT_MS_DEFAULT + 100)
    assert [follower.node.core.leader_id for follower in followers] == ["n1", "n1"]


# --- handovers ------------------------------------------------------------------------------------


def test_slow_leader_hands_over_and_stays_a_follower_despite_its_priority(trio: Trio) -> None:
    set_priorities(trio, n1=5, n3=2)
    run(trio, limits.SLOW_DISK_MS, n1=600)
    assert (current_leader_id(trio), outliers(trio)) == ("n1", [])
    run(trio, HANDOVER_MS + limits.LEADER_PROBATION_MS, n1=600)
    assert (current_leader_id(trio), outliers(trio), trio["n3"].node.core.term) == ("n3", ["n1"], 2)


@pytest.mark.standard
def test_nearly_idle_slow_leader_hands_over_within_30_s(trio: Trio) -> None:
    run(trio, limits.SYNC_WINDOW_MS, limits.TIMESTAMP_LOG_INTERVAL_MS)
    run(trio, 30_000, limits.TIMESTAMP_LOG_INTERVAL_MS, n1=600)
    assert current_leader_id(trio) in ("n2", "n3")


def test_disk_that_slows_down_ends_operator_pin(trio: Trio) -> None:
    set_priorities(trio, n1=2)
    request_admin(trio, "n1", TransferLeadership(NodeId("n2")))
    run(trio, HANDOVER_MS + 2_000, n2=600)
    assert current_leader_id(trio) == "n1"


@pytest.mark.parametrize(
    "sync_ms",
    [{"n1": 600, "n2": 600, "n3": 600}, {"n1": 600, "n2": 400}, {"n1": 80}],
    ids=["all slow", "a slow majority", "not slow enough"],
)
def test_leadership_stays_without_much_faster_quorum(trio: Trio, sync_ms: dict[str, int]) -> None:
    run(trio, HANDOVER_MS + 2_000, **sync_ms)
    assert (trio["n1"].node.core.term, outliers(trio)) == (1, [])


def test_outlier_takes_clients_again_once_quorum_needs_it(trio: Trio) -> None:
    run(trio, limits.SLOW_DISK_MS + 3_000, n2=600)
    assert outliers(trio) == ["n2"]
    trio.unlink(trio["n3"])
    trio.pass_time(100)
    assert outliers(trio) == []
