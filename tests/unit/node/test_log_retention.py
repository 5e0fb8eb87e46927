"""How much of the log a leader retains for lagging members."""

import pytest

from resplock import limits
from resplock.node import NodeSettings
from resplock.node.cluster.peers import PeerLinks
from resplock.node.log_retention import LogRetention
from resplock.raft.entries import SnapshotMeta
from resplock.raft.progress import PeerState
from resplock.state.snapshots import restore
from resplock.types import Index, NodeId
from tests.unit.node.servers import Server, Trio, acquire, led_by_n1

N3 = NodeId("n3")


def move_on(trio: Trio, snapshots: int) -> None:
    """Take snapshots, with some commands before each."""
    leader = trio["n1"]
    for _ in range(snapshots):
        leader.do(*(acquire(f"{each}") for each in range(20)))
        trio.pass_time(100)
        leader.snapshot()


def begin_to_send() -> tuple[Trio, SnapshotMeta, list[bytes]]:
    """Return a cluster in which n3 was away for long, and is being sent a snapshot."""
    trio = led_by_n1(tail_bytes_max=1)
    leader = trio["n1"]
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    trio.pass_time(leader.settings.election_timeout_ms)
    move_on(trio, snapshots=2)
    assert leader.log.first_index > trio["n3"].log.last_index + 1, "nobody waits for who is away"
    trio.isolated = set()
    trio.link(trio["n3"])
    trio.sends_snapshots = False
    trio.pass_time(500)
    assert leader.node.core.progress[N3].state is PeerState.SNAPSHOT
    return trio, leader.node.snapshots.start_send(N3), leader.chunks


def arrive(server: Server, leader: Server, meta: SnapshotMeta, chunks: list[bytes]) -> None:
    server.chunks = chunks
    assert server.node.snapshots.on_received(meta, restore(iter(chunks)))
    leader.node.snapshots.on_sent(server.id, Index(meta.index), ok=True)


def test_no_snapshot_starts_before_received_one_is_installed() -> None:
    """It would have the old state under the received snapshot's index, and replace that file."""
    trio, meta, chunks = begin_to_send()
    follower = trio["n3"]
    arrive(follower, trio["n1"], meta, chunks)
    assert follower.node.core.applied_index == meta.index
    assert follower.node.table.last_version < trio["n1"].node.table.last_version
    assert not follower.node.snapshots.can_start
    follower.turn()
    assert follower.node.snapshots.can_start


def test_log_after_snapshot_in_transfer_is_retained() -> None:
    """The follower needs no second snapshot, however many were taken meanwhile."""
    trio, meta, chunks = begin_to_send()
    leader = trio["n1"]
    move_on(trio, snapshots=3)
    arrive(trio["n3"], leader, meta, chunks)
    trio.pass_time(500)
    assert trio["n3"].node.core.applied_index == leader.node.core.applied_index
    assert leader.node.core.progress[N3].state is PeerState.REPLICATE
    move_on(trio, snapshots=2)
    assert leader.log.first_index > meta.index, "nobody needs it any more"


def test_log_is_retained_for_connected_follower_that_is_silent() -> None:
    """Its position also precedes the first snapshot that the leader's process takes."""
    trio = led_by_n1(tail_bytes_max=1)
    trio.isolated = {"n3"}
    trio.pass_time(2 * trio["n1"].settings.election_timeout_ms)
    move_on(trio, snapshots=3)
    trio.isolated, trio.sends_snapshots = set(), False
    trio.pass_time(500)
    assert trio["n3"].node.core.applied_index == trio["n1"].node.core.applied_index


def test_retained_log_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SNAPSHOT_LOG_BYTES_MIN", 1)
    trio, meta, chunks = begin_to_send()
    leader = trio["n1"]
    while leader.log.first_index <= meta.index:
        move_on(trio, snapshots=1)
        assert len(leader.log.kept) < 500
    arrive(trio["n3"], leader, meta, chunks)
    trio.pass_time(500)
    assert leader.node.core.progress[N3].state is PeerState.SNAPSHOT, "it needs another one"


def test_small_disk_bounds_interval_and_retained_log() -> None:
    settings = NodeSettings(log_interval_bytes_max=1000)
    leader = Server()
    leader.settings = settings
    leader.start()
    leader.lead()
    leader.do(acquire("x" * 800))
    assert not leader.node.snapshots.is_due
    leader.do(acquire("y" * 200))
    assert leader.node.snapshots.is_due

    trio, _, _ = begin_to_send()
    core = trio["n1"].node.core
    retention = LogRetention(core, PeerLinks(core), settings.log_interval_bytes_max)
    for index in (1, 2, 3, 4):
        retention.on_snapshot_started(index, 1100)
    retention.on_transfer_started(N3, 2)
    assert retention.compactable_index(3, 1000) == 1, "two intervals are kept"
    retention.on_transfer_ended(N3)
    retention.on_transfer_started(N3, 1)
    assert retention.compactable_index(3, 1000) == 3, "three are not"
