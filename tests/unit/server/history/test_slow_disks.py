"""When the history attributes an expiry to a slow disk."""

import pytest

from resplock.node.messages import SyncLatency
from resplock.server.clocks import now_ms, unix_ms
from resplock.types import NodeId
from tests.unit.node.servers import Trio
from tests.unit.server.history.replica import EPOCH, Replica


@pytest.mark.parametrize(
    ("end_ms", "duration_ms", "role", "reason"),
    [
        (10_000, 8_000, "leader", b"slow-disk"),
        (10_000, 8_000, "needed follower", b"slow-disk"),
        (10_000, 8_000, "follower", None),
        (5_000, 1_200, "leader", b"slow-disk"),
        (5_000, 800, "leader", None),
        (-1_000, 8_000, "leader", None),
    ],
)
async def test_expiry_needs_long_sync_of_a_disk_that_mattered(
    replica: Replica, end_ms: int, duration_ms: int, role: str, reason: bytes | None
) -> None:
    """The hold lasts from 0 to 10 s, and its client is not connected to this node."""
    disks = replica.disks = Trio()["n1"].node.disks
    replica.core.is_leader = role == "leader"
    local_end_ms = EPOCH + end_ms + now_ms() - unix_ms()
    disks.record_sync(local_end_ms, duration_ms * 1000)
    if role == "needed follower":
        disks.on_announcement(NodeId("n2"), SyncLatency(0, duration_ms), local_end_ms)
        disks.on_announcement(NodeId("n2"), SyncLatency(0, 0), local_end_ms + 100)
    replica.run("LOCK.ACQUIRE job a TTL 10000")
    replica.run(after_ms=10_000)
    assert await replica.holds("end", "reason") == [(b"expired", reason)]
