"""A long log is replayed incrementally, so a restarting node stays responsive."""

import pytest

from resplock import limits
from resplock.operations import Acquire, DbSize, GetLock, Granted, Loading, LockInfo
from resplock.types import lock_name
from tests.unit.node.servers import Caller, Server, Trio

COMMANDS = 300


@pytest.fixture(autouse=True)
def _a_short_log_is_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "APPLIED_PER_TURN", 1)
    monkeypatch.setattr(limits, "APPLY_LAG_MAX", 50)


def acquire(number: int) -> Acquire:
    return Acquire(lock_name(0, b"%d" % number), b"me", 600_000)


@pytest.fixture
def trio() -> Trio:
    """No node has a snapshot that covers the log's entries."""
    trio = Trio(committed_bytes_max=1)
    trio.elect("n1")
    for number in range(COMMANDS):
        trio["n1"].node.submit(Caller(), [acquire(number)])
        trio.settle()
    return trio


def restart(trio: Trio, *names: str) -> None:
    for name in names:
        trio.unlink(trio[name])
        trio[name].incarnation += 1
        trio[name].start()
        trio.link(trio[name])


def elect(trio: Trio, name: str) -> Server:
    """Like `Trio.elect`, but without waiting until everything is applied."""
    trio[name].node.core.campaign()
    trio.pass_time(50)
    assert trio[name].node.core.is_leader
    return trio[name]


def test_replaying_leader_replies_loading_and_keeps_leadership(trio: Trio) -> None:
    restart(trio, "n1", "n2", "n3")
    leader = elect(trio, "n2")
    term = leader.node.core.term
    callers = {name: Caller() for name in ("n1", "n2")}
    for name, caller in callers.items():
        trio[name].node.submit(caller, [acquire(COMMANDS)])
        trio[name].node.submit_query(caller, DbSize(0))
    assert leader.node.is_loading
    trio.pass_time(2 * leader.settings.election_timeout_ms + 100)
    assert leader.node.is_loading
    assert {name: caller.take() for name, caller in callers.items()} == {
        name: [Loading(), Loading()] for name in callers
    }
    trio.pass_time(10 * COMMANDS)
    assert not leader.node.is_loading
    assert (leader.node.core.is_leader, leader.node.core.term) == (True, term)
    for server in trio.servers.values():
        assert acquire(COMMANDS) not in server.commands(), "it was certainly not proposed"
    caller = Caller()
    leader.node.submit(caller, [acquire(COMMANDS)])
    trio.settle()
    assert [type(result) for result in caller.take()] == [Granted]


def test_command_near_end_of_replay_waits_instead_of_failing(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "APPLY_LAG_MAX", COMMANDS - 50)
    restart(trio, "n1", "n2", "n3")
    leader, caller = elect(trio, "n2"), Caller()
    leader.node.submit(caller, [acquire(COMMANDS)])
    leader.turn()
    assert leader.node.is_loading
    trio.pass_time(10 * COMMANDS + 100)
    assert [type(result) for result in caller.take()] == [Granted]


def test_replaying_follower_forwards_commands(trio: Trio) -> None:
    restart(trio, "n3")
    trio.pass_time(100)
    follower = trio["n3"]
    assert follower.node.is_loading
    caller = Caller()
    follower.node.submit(caller, [acquire(COMMANDS)])
    trio.pass_time(100)
    assert [type(result) for result in caller.take()] == [Granted]
    assert follower.node.is_loading
    trio.pass_time(10 * COMMANDS)
    assert isinstance(follower.peek(GetLock(acquire(1).name)), LockInfo)


def test_replay_yields_between_turns() -> None:
    server = Server(committed_bytes_max=1).lead()
    for number in range(COMMANDS):
        server.do(acquire(number))
    server.start()
    server.node.core.campaign()
    server.turn()
    assert 0 < server.node.core.applied_index < 5
    assert server.node.has_pending_work


def test_no_snapshot_is_due_during_replay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SNAPSHOT_COMMANDS_MIN", 100)
    server = Server(committed_bytes_max=1, snapshot_entries=0).lead()
    for number in range(COMMANDS):
        server.do(acquire(number % 10))
    server.start()
    server.node.core.campaign()
    server.turn()
    while server.node.is_loading:
        assert not server.node.snapshots.is_due
        server.turn()
    assert server.node.snapshots.is_due
