"""A skipped command does not survive in a snapshot, and a correct snapshot is not mistaken for one."""

import pytest

from resplock import levels, limits
from resplock.node.admin_requests import SkipCommand
from resplock.operations import Done, SetString
from resplock.raft.entries import EntryKind, skipped_range_of
from resplock.state.snapshots import restore
from resplock.state.snapshots.frozen_table import FrozenTable
from resplock.state.table import LockTable
from tests.unit.node.poison import (
    POISON,
    WORSE,
    Bug,
    are_healthy,
    assert_recovered,
    failed_index,
    skip,
    skip_count,
    trio_with,
)
from tests.unit.node.servers import Caller, Server, Trio, leader_of, name, pass_until
from tests.unit.state.harness import new_table

at_both_levels = pytest.mark.parametrize("level", [levels.RELEASE_0_4, levels.RELEASE_0_5])


@pytest.fixture(autouse=True)
def _snapshots_of_0_4(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave the skipped commands out of snapshots at level 14, as in the files that 0.4.0 wrote."""
    freeze = FrozenTable.__init__

    def freeze_without_skipped(frozen: FrozenTable, table: LockTable) -> None:
        freeze(frozen, table)
        if table.feature_level == levels.RELEASE_0_4:
            frozen.skipped = []

    monkeypatch.setattr(FrozenTable, "__init__", freeze_without_skipped)


def has_poison(server: Server) -> bool:
    return server.node.table.locks.get(POISON.name) is not None


def applied_by_n3_alone(bug: Bug, level: int = levels.NEWEST) -> Trio:
    """Return a cluster in which n3 has applied a command and is cut off, and the others are stuck at it."""
    trio = trio_with(bug, level=level, floor=level)
    bug.strikes = {"n1", "n2"}
    trio["n1"].node.submit(Caller(), [POISON])
    pass_until(trio, lambda: has_poison(trio["n3"]))
    isolate(trio, "n3")
    trio.pass_time(5_000)
    return trio


def with_tainted_snapshot(bug: Bug, level: int = levels.NEWEST) -> Trio:
    """Return a cluster that has skipped a command, which is in the snapshot of n3. n3 is cut off."""
    trio = applied_by_n3_alone(bug, level)
    trio["n3"].snapshot()
    assert skip(trio, failed_index(trio)) == Done()
    return trio


def isolate(trio: Trio, id: str) -> None:
    trio.unlink(trio[id])
    trio.isolated = {id}


def reconnect(trio: Trio, id: str) -> None:
    trio.isolated = set()
    trio.link(trio[id])


def check_recovery(trio: Trio, id: str) -> None:
    """Assert that the node stops using its state once it sees the SKIP entry, even after a restart."""
    server = trio[id]

    def has_recovered() -> bool:
        core = server.node.core
        if core.skips.indexes_between(1, core.last_index, core.commit_index) and has_poison(server):
            assert core.is_degraded or server.node.not_ready_reason is not None
        return are_healthy(trio) and not has_poison(server)

    pass_until(trio, has_recovered)
    trio.pass_time(3_000)
    assert_recovered(trio)
    trio.update(id, levels.NEWEST)
    assert not has_poison(server)
    trio.pass_time(3_000)
    assert_recovered(trio)
    assert not has_poison(server)


@at_both_levels
@pytest.mark.parametrize("restarts", [True, False], ids=["restart", "rebuild"])
def test_node_with_a_tainted_snapshot_resyncs(bug: Bug, level: int, restarts: bool) -> None:
    trio = with_tainted_snapshot(bug, level)
    if restarts:
        trio.update("n3", levels.NEWEST)
    reconnect(trio, "n3")
    check_recovery(trio, "n3")


def test_tainted_state_is_not_logged_as_an_internal_error(bug: Bug) -> None:
    trio = with_tainted_snapshot(bug, levels.NEWEST)
    health = trio.update("n3", levels.NEWEST).node.recovery.health
    reconnect(trio, "n3")
    pass_until(trio, lambda: bool(health.unlogged))
    reason, error = health.unlogged[0]
    assert reason.startswith("it has applied the skipped command at log index ")
    assert error is None


def stop_snapshots(trio: Trio, patch: pytest.MonkeyPatch) -> None:
    patch.setattr(trio, "send_snapshot", lambda server, to: None)


def test_taint_is_detected_again_after_restart(bug: Bug) -> None:
    trio = with_tainted_snapshot(bug)
    index = trio["n3"].node.snapshots.newest.index
    with pytest.MonkeyPatch.context() as patch:
        stop_snapshots(trio, patch)
        reconnect(trio, "n3")
        pass_until(trio, lambda: trio["n3"].node.core.is_degraded)
    node = trio["n3"].node
    assert (
        node.recovery.health.reason
        == f"its snapshot contains the skipped command at log index {index}"
    )
    assert not node.recovery.may_send_snapshot
    assert not node.snapshots.can_start
    assert not node.recovery.needs_rebuild
    trio.update("n3", levels.NEWEST)
    check_recovery(trio, "n3")


def propose_skip(trio: Trio) -> tuple[Server, Server]:
    """Have the leader append the SKIP entry without sending it. Return the leader and its follower."""
    leader = leader_of(trio)
    leader.node.submit_admin(Caller(), SkipCommand(failed_index(trio)))
    while EntryKind.SKIP not in leader.kinds():
        leader.pass_time(10)
    return leader, trio["n2" if leader.id == "n1" else "n1"]


@at_both_levels
def test_receiver_of_a_tainted_snapshot_resyncs(bug: Bug, level: int) -> None:
    trio = applied_by_n3_alone(bug, level)
    trio["n3"].snapshot()
    _, follower = propose_skip(trio)
    trio.send_snapshot(trio["n3"], follower)
    follower.turn()
    assert has_poison(follower)
    reconnect(trio, "n3")
    check_recovery(trio, follower.id)


def test_uncommitted_skip_entry_blocks_tainted_snapshot(bug: Bug) -> None:
    """Otherwise no correct snapshot might be left when the entry is committed."""
    trio = applied_by_n3_alone(bug)
    index = failed_index(trio)
    leader, _ = propose_skip(trio)
    leader.node.core.sync_deferred()
    leader.outbox.clear()
    bug.strikes = set()
    trio.update(leader.id, levels.NEWEST)
    leader.node.core.commit_to(index)
    leader.turn()
    assert has_poison(leader)
    assert not leader.node.core.is_degraded
    assert not leader.node.snapshots.can_start


def test_proposer_of_a_skip_entry_does_not_adopt_a_tainted_snapshot(bug: Bug) -> None:
    trio = applied_by_n3_alone(bug)
    trio["n3"].snapshot()
    leader, _ = propose_skip(trio)
    leader.node.snapshots.on_received(
        trio["n3"].node.snapshots.newest, restore(iter(trio["n3"].chunks))
    )
    leader.turn()
    assert not has_poison(leader)
    reconnect(trio, "n3")
    check_recovery(trio, "n3")


def test_tainted_leader_steps_down_for_stuck_nodes(bug: Bug) -> None:
    """The other voters failed on a later command, which only a leader that also failed can skip."""
    trio = with_tainted_snapshot(bug)
    n3 = trio["n3"]
    with pytest.MonkeyPatch.context() as patch:
        stop_snapshots(trio, patch)
        leader_of(trio).node.submit(Caller(), [WORSE])
        trio.pass_time(100)
        reconnect(trio, "n3")
        pass_until(trio, lambda: n3.node.core.last_index == trio["n1"].node.core.last_index)
        pass_until(trio, lambda: bool(n3.node.recovery.health.taint_reason))
        leader_of(trio).node.core.step_down()
        n3.node.core.now += limits.DEGRADED_CAMPAIGN_TIMEOUTS * n3.config.election_ticks
        n3.node.core.campaign()
        trio.settle()
        assert n3.node.core.is_leader
    pass_until(trio, lambda: not n3.node.core.is_leader)
    trio.pass_time(10_000)
    assert skip_count(trio) == 2
    check_recovery(trio, "n3")


def test_tainted_snapshot_that_is_finished_late_is_replaced(bug: Bug) -> None:
    trio = applied_by_n3_alone(bug)
    n3 = trio["n3"]
    meta, snapshot = n3.node.snapshots.start()
    chunks = list(iter(snapshot.next_chunk, None))
    assert skip(trio, failed_index(trio)) == Done()
    reconnect(trio, "n3")
    pass_until(trio, lambda: are_healthy(trio) and not has_poison(n3))
    n3.chunks = chunks
    n3.log.compact(meta, keep=1_000_000)
    n3.node.snapshots.on_taken(meta, 1)
    assert not n3.node.recovery.may_send_snapshot
    pass_until(trio, lambda: n3.node.recovery.may_send_snapshot)
    assert restore(iter(n3.chunks)).locks.get(POISON.name) is None


def test_rebuild_from_old_snapshot_is_dropped(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    """The newer snapshot lets the core forget SKIP entries that a replay from the older one needs."""
    server = Server()
    bug.servers = {"n1": server}
    server.lead()
    server.node.submit(Caller(), [POISON])
    server.pass_time(1_000)
    meta, _ = server.node.snapshots.start()
    monkeypatch.setattr(server, "rebuild", lambda: None)
    server.do(WORSE)
    server.node.snapshots.on_taken(meta, 1)
    rebuilding = server.node.recovery.start_rebuild(new_table(), 0)
    assert rebuilding.work(lambda: False)
    assert not server.node.finish_rebuild(rebuilding)
    assert server.node.recovery.needs_rebuild


def test_rebuild_from_snapshot_that_resync_replaced_is_dropped(bug: Bug) -> None:
    """The tainted snapshot and the correct one have the same index, so only their records differ."""
    trio = applied_by_n3_alone(bug)
    n3 = trio["n3"]
    n3.snapshot()
    meta, tainted = n3.node.snapshots.newest, restore(iter(n3.chunks))
    correct = restore(iter(n3.chunks))
    correct.skipped.add(meta.index)
    recovery, entry = n3.node.recovery, n3.entries[-1]
    recovery.on_peer_state_loaded(meta, correct)
    recovery.on_apply_error(entry, None, KeyError("a later command fails"))
    assert recovery.start_rebuild(tainted, meta.index).is_obsolete
    assert not recovery.start_rebuild(correct, meta.index).is_obsolete


def snapshot_before_skip_entry(server: Server, patch: pytest.MonkeyPatch) -> None:
    """Have a server take a snapshot once it has left out a command, and has not reached its SKIP entry."""
    patch.setattr(limits, "APPLIED_PER_TURN", 1)
    real = server.work

    def work() -> None:
        real()
        applied = server.node.core.applied_index
        for entry in server.entries:
            if (
                entry.kind is EntryKind.SKIP
                and skipped_range_of(entry).last <= applied < entry.first
            ):
                server.snapshot()

    patch.setattr(server, "work", work)


@at_both_levels
def test_clean_snapshots_before_skip_entry_are_not_tainted(bug: Bug, level: int) -> None:
    """At level 14, snapshots have the format of 0.4.0, which does not record skipped commands."""
    trio = trio_with(bug, level=level, floor=level, committed_bytes_max=1)
    with pytest.MonkeyPatch.context() as patch:
        for server in trio.servers.values():
            snapshot_before_skip_entry(server, patch)
        trio["n1"].node.submit(Caller(), [POISON])
        pass_until(trio, lambda: skip_count(trio) == 1 and are_healthy(trio))
        trio.pass_time(500)
    for id, server in trio.servers.items():
        assert server.node.snapshots.newest.index
        assert bool(restore(iter(server.chunks)).skipped) == (level == levels.RELEASE_0_5)
        trio.update(id, levels.NEWEST)
    for _ in range(300):
        trio.pass_time(10)
        assert are_healthy(trio)
    assert_recovered(trio)
    assert not any(server.node.table.skipped for server in trio.servers.values())


@at_both_levels
def test_clean_snapshot_on_single_node_is_not_tainted(bug: Bug, level: int) -> None:
    server = Server(level=level, floor=level, committed_bytes_max=1)
    bug.servers = {"n1": server}
    server.lead()
    with pytest.MonkeyPatch.context() as patch:
        snapshot_before_skip_entry(server, patch)
        server.node.submit(Caller(), [POISON])
        server.pass_time(1_000)
    assert server.node.snapshots.newest.index
    server.start()
    server.lead()
    assert server.do(SetString(name("a"), b"1")) == [Done()]
    server.node.submit(Caller(), [WORSE])  # rebuilds from the same snapshot
    server.pass_time(1_000)
    assert server.do(SetString(name("a"), b"2")) == [Done()]
    assert not has_poison(server)
