"""The feature level rises to the floor immediately, and above it only when every member supports that."""

import pytest
from msgspec.structs import replace

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.node.admin_requests import RaiseLevel, RemoveServer
from resplock.operations import DbSize, Done, Granted
from resplock.raft.entries import EntryKind
from resplock.types import NodeId
from tests.unit.node.servers import (
    Caller,
    Server,
    Trio,
    acquire,
    current_leader_id,
    leader_of,
    lose_leadership,
    pass_until,
)

OLD, NEW = levels.FLOOR, levels.NEWEST
WAIT_MS = 2_000


def trio_of(*newest: int, wait_ms: int = WAIT_MS) -> Trio:
    """Return three nodes that support these levels, led by n1."""
    trio = Trio(newest_level=OLD, upgrade_after_ms=wait_ms)
    for name, level in zip(("n1", "n2", "n3"), newest, strict=True):
        trio.update(name, level)
    trio.elect("n1")
    trio.pass_time(100)
    return trio


def levels_of(trio: Trio) -> list[int]:
    return [server.node.table.feature_level for server in trio.servers.values()]


def upgrade(trio: Trio, name: str) -> object:
    operator = Caller()
    trio[name].node.submit_admin(operator, RaiseLevel())
    trio.pass_time(300)
    [answer] = operator.take()
    return answer.text if isinstance(answer, CommandError) else answer


def status(trio: Trio) -> str:
    return str(trio["n1"].node.upgrade.status())


def test_level_rises_after_delay_once_all_nodes_support_it() -> None:
    trio = trio_of(NEW, NEW, NEW)
    assert status(trio) == f"feature level {NEW} takes effect in 2 seconds, or with RAFT.UPGRADE"
    trio.pass_time(WAIT_MS - 500)
    assert levels_of(trio) == [OLD] * 3
    trio.pass_time(600)
    assert levels_of(trio) == [NEW] * 3
    assert trio["n1"].node.upgrade.status() is None


@pytest.mark.parametrize("older", ["n2", "n3"])
def test_node_on_older_release_blocks_upgrade(older: str) -> None:
    trio = trio_of(*(OLD if name == older else NEW for name in ("n1", "n2", "n3")))
    trio.pass_time(2 * WAIT_MS)
    assert levels_of(trio) == [OLD] * 3
    expected = f"feature level {NEW} is waiting for {older} to run a release that supports it"
    assert status(trio) == expected
    assert upgrade(trio, "n1") == f"not upgraded: {expected}"
    trio.update(older, NEW)
    trio.pass_time(WAIT_MS + 200)
    assert levels_of(trio) == [NEW] * 3


def test_disconnected_node_blocks_upgrade() -> None:
    """It may return with an older release."""
    trio = trio_of(NEW, NEW, NEW)
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    trio.pass_time(2 * WAIT_MS)
    assert levels_of(trio) == [OLD] * 3
    assert status(trio) == f"feature level {NEW} is waiting for n3 to be connected"
    trio.update("n3", OLD)
    trio.isolated = set()
    trio.pass_time(2 * WAIT_MS)
    assert levels_of(trio) == [OLD] * 3


def test_restart_does_not_reset_upgrade_delay() -> None:
    trio = trio_of(NEW, NEW, NEW)
    trio.pass_time(WAIT_MS - 500)
    trio.update("n2", NEW)
    trio.pass_time(600)
    assert levels_of(trio) == [NEW] * 3


def test_rollback_resets_upgrade_delay() -> None:
    trio = trio_of(NEW, NEW, NEW)
    trio.pass_time(WAIT_MS - 500)
    trio.update("n2", OLD)
    trio.pass_time(200)
    trio.update("n2", NEW)
    trio.pass_time(WAIT_MS - 500)
    assert levels_of(trio) == [OLD] * 3
    trio.pass_time(1_000)
    assert levels_of(trio) == [NEW] * 3


def hand_over(trio: Trio, name: str) -> None:
    leader_of(trio).node.core.transfer(NodeId(name))
    trio.pass_time(100)
    assert trio[name].node.core.is_leader


def restart(server: Server, newest: int) -> None:
    """Restart a single node from a snapshot, with this release."""
    server.snapshot()
    server.settings = replace(server.settings, newest_level=newest)
    server.start()
    server.lead()


def test_leader_changes_do_not_reset_upgrade_delay() -> None:
    trio = trio_of(NEW, NEW, NEW)
    for name in ("n2", "n3", "n1"):
        trio.pass_time(400)
        hand_over(trio, name)
    assert levels_of(trio) == [OLD] * 3
    assert status(trio) == f"feature level {NEW} takes effect in 1 seconds, or with RAFT.UPGRADE"
    trio.pass_time(1_000)
    assert levels_of(trio) == [NEW] * 3
    assert trio["n1"].node.core.configuration.upgrade_delay is None


def test_next_leader_knows_that_rollback_has_reset_upgrade_delay() -> None:
    trio = trio_of(NEW, NEW, NEW)
    trio.pass_time(WAIT_MS - 500)
    trio.update("n2", OLD)
    trio.pass_time(200)
    trio.unlink(trio["n1"])  # so that n1 does not see the second upgrade
    trio.isolated = {"n1"}
    trio.update("n2", NEW)
    trio["n1"].node.link_down(NodeId("n2"))
    pass_until(trio, lambda: current_leader_id(trio) in ("n2", "n3"))
    trio.isolated = set()
    trio.link(trio["n1"])
    trio.pass_time(WAIT_MS - 500)
    assert levels_of(trio) == [OLD] * 3
    trio.pass_time(1_000)
    assert levels_of(trio) == [NEW] * 3


def test_restarts_of_idle_single_node_do_not_reset_upgrade_delay() -> None:
    uptime_ms = limits.TIMESTAMP_LOG_INTERVAL_MS + 100
    server = Server(level=OLD, upgrade_after_ms=5 * uptime_ms // 2).lead()
    for expected in (OLD, OLD, NEW):
        restart(server, NEW)
        server.pass_time(uptime_ms)
        assert server.node.table.feature_level == expected


@pytest.mark.parametrize("other", [OLD, NEW + 1])
def test_term_of_another_release_resets_upgrade_delay(other: int) -> None:
    """After a rollback of all nodes, no node of this release has seen a member of the previous one."""
    server = Server(level=OLD, upgrade_after_ms=WAIT_MS).lead()
    server.pass_time(WAIT_MS - 500)
    server.do(acquire("a"))
    restart(server, other)
    server.pass_time(100)
    restart(server, NEW)
    server.pass_time(WAIT_MS - 200)
    assert server.node.table.feature_level == OLD
    server.pass_time(400)
    assert server.node.table.feature_level == NEW


@pytest.mark.parametrize("asked", ["n1", "n2"])
def test_raft_upgrade_raises_level_immediately(asked: str) -> None:
    trio = trio_of(NEW, NEW, NEW, wait_ms=-1)
    trio.pass_time(2 * WAIT_MS)
    assert levels_of(trio) == [OLD] * 3
    assert status(trio) == f"feature level {NEW} is waiting for RAFT.UPGRADE"
    assert upgrade(trio, asked) == Done()
    assert levels_of(trio) == [NEW] * 3
    last = trio["n1"].node.core.membership.index
    assert upgrade(trio, asked) == Done(), "there is nothing left to do"
    assert trio["n1"].node.core.membership.index == last


def test_raft_upgrade_is_rejected_if_leader_is_older() -> None:
    """That leader would reply that there is nothing to do."""
    trio = trio_of(OLD, NEW, NEW)
    refused = "not upgraded: the leader, n1, runs an older release: upgrade it first"
    assert upgrade(trio, "n2") == refused


def test_level_survives_restart_snapshot_removal_and_election() -> None:
    trio = trio_of(NEW, NEW, NEW, wait_ms=0)
    trio.pass_time(200)
    assert levels_of(trio) == [NEW] * 3
    trio["n1"].node.submit(Caller(), [acquire("a")])
    trio.pass_time(100)
    trio["n2"].snapshot()
    for name in ("n2", "n3"):
        trio.update(name, NEW)
    trio.pass_time(200)
    assert levels_of(trio) == [NEW] * 3
    operator = Caller()
    trio["n1"].node.submit_admin(operator, RemoveServer(NodeId("n3")))
    trio.pass_time(300)
    assert operator.take() == [Done()]
    lose_leadership(trio, trio["n1"])
    trio.pass_time(500)
    assert {server.node.core.configuration.level for server in trio.servers.values()} == {NEW}
    assert levels_of(trio)[:2] == [NEW] * 2


@pytest.mark.parametrize("wait_ms", [-1, WAIT_MS])
@pytest.mark.parametrize(
    ("stored", "floor"), [(levels.FIRST, OLD), (levels.RELEASE_0_9, OLD), (levels.FIRST, NEW)]
)
def test_leader_serves_only_from_floor_on_although_member_is_down(
    stored: int, floor: int, wait_ms: int
) -> None:
    trio = Trio(level=stored, floor=floor, upgrade_after_ms=wait_ms)
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    writer, reader = Caller(), Caller()
    leader = trio["n1"]
    leader.node.submit(writer, [acquire("a")])
    leader.node.submit_query(reader, DbSize(0))
    trio.drops_entries = True
    trio.elect("n1")
    trio.pass_time(100)
    assert leader.kinds() == [EntryKind.NOOP]
    trio.drops_entries = False
    trio.pass_time(500)
    assert (len(writer.take()), len(reader.take())) == (1, 1)
    assert leader.kinds()[:3] == [EntryKind.NOOP, EntryKind.CONFIG, EntryKind.BATCH]
    assert levels_of(trio)[:2] == [floor] * 2


def test_command_waits_for_floors_although_node_was_long_without_leader() -> None:
    trio, caller = Trio(level=levels.FIRST), Caller()
    leader = trio["n1"]
    leader.node.token_floor = 1
    trio.isolated = {"n1", "n2", "n3"}
    trio.pass_time(3_000)
    assert leader.node.has_no_leader
    trio.isolated, trio.drops_entries = set(), True
    trio.elect("n1").node.submit(caller, [acquire("a")])
    trio.pass_time(100)
    trio.drops_entries = False
    trio.pass_time(500)
    assert [type(each) for each in caller.take()] == [Granted]


def test_raise_to_floor_keeps_rollback_period_of_next_level() -> None:
    trio = Trio(level=levels.RELEASE_0_5, upgrade_after_ms=WAIT_MS)
    trio.elect("n1")
    trio.pass_time(WAIT_MS - 500)
    assert levels_of(trio) == [OLD] * 3
    trio.pass_time(1_000)
    assert levels_of(trio) == [NEW] * 3


def test_next_leader_raises_level_to_floor_if_first_one_fails() -> None:
    trio = Trio(level=levels.FIRST, floor=NEW, upgrade_after_ms=-1)
    trio.drops_entries = True
    trio.elect("n1")
    trio.unlink(trio["n1"])
    trio.drops_entries, trio.isolated = False, {"n1"}
    trio.pass_time(3_000)
    assert levels_of(trio) == [levels.FIRST, NEW, NEW]
