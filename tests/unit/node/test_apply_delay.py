"""A follower that is behind: how much it keeps in memory, and whether it is ready."""

from pathlib import Path
from unittest.mock import Mock

from resplock import limits
from resplock.raft.log import entry_bytes
from resplock.server.health import DataPaths, annotate_disk, assess
from tests.unit.node.servers import Server, Trio, acquire, image, led_by_n1

ENTRIES = 50


def give_backlog(trio: Trio) -> Server:
    """Return n3, with committed entries that it has only received. Its budget is one entry per turn."""
    follower = trio["n3"]
    follower.turn = lambda: None
    for number in range(ENTRIES):
        trio["n1"].do(acquire(f"{number}"))
        trio.pass_time(50)
    trio.pass_time(100)
    del follower.turn
    follower.is_late = True
    return follower


def is_ready(server: Server) -> bool:
    view = Mock(is_leader=server.node.core.is_leader, leader=Mock(id="n1"))
    health = assess(server.node, view, lambda _: None, DataPaths(Path()))
    return annotate_disk(health, server.node).is_ready


def test_backlog_beyond_tail_limit_is_applied_from_disk() -> None:
    trio = led_by_n1(tail_bytes_max=500)
    follower = give_backlog(trio)
    follower.turn()
    assert follower.node.core.apply_lag == ENTRIES - 1
    assert sum(map(entry_bytes, follower.node.core.log.tail)) <= 500
    trio.settle()
    assert image(follower.node.table) == image(trio["n1"].node.table)


def test_follower_is_not_ready_while_far_behind(trio: Trio) -> None:
    trio.drops_entries_to = {"n3"}
    trio["n1"].do(acquire("a"))
    trio.pass_time(limits.APPLY_DELAY_MS_MAX - 500)
    assert is_ready(trio["n3"])
    trio.pass_time(1_000)
    assert [is_ready(each) for each in trio.servers.values()] == [True, True, False]
    trio.drops_entries_to = set()
    trio.pass_time(500)
    assert is_ready(trio["n3"])


def test_lagging_follower_stays_ready_if_leader_may_not_be(trio: Trio) -> None:
    trio.drops_entries_to = {"n3"}
    trio["n1"].do(acquire("a"))
    for _ in range(3):
        trio["n1"].node.disks.record_sync(trio["n1"].now_ms, 600_000)
    trio.pass_time(limits.APPLY_DELAY_MS_MAX + 500)
    assert trio["n3"].node.apply_delay.delay_ms >= limits.APPLY_DELAY_MS_MAX
    assert is_ready(trio["n3"])
