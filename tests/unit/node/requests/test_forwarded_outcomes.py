"""When the leader never replies to forwarded commands, a follower resolves them from its own log."""

from types import SimpleNamespace
from typing import Any

import pytest

from resplock import limits
from resplock.node import NodeSettings
from resplock.node.forwarder import Forwarder
from resplock.node.requests.forwarded_outcomes import OVERTAKEN
from resplock.operations import (
    GetLock,
    Granted,
    Held,
    InDoubt,
    LoggedQuery,
    Operation,
    RecordOrigins,
)
from resplock.state.snapshots import restore
from tests.unit.node.clients import result_types, submit
from tests.unit.node.servers import Caller, Trio, acquire, name, release, relink_n2


@pytest.fixture
def trio() -> Trio:
    """Three nodes at the newest level, led by n1."""
    trio = Trio(upgrade_after_ms=0)
    trio.elect("n1")
    trio.pass_time(1_000)
    return trio


def replicate(trio: Trio) -> None:
    """Have the leader append its commands and the followers write them. No node learns of the commit."""
    trio["n1"].turn()
    trio.deliver_all()
    for server in ("n2", "n3"):
        trio[server].turn()
        trio[server].outbox.clear()


def crash(trio: Trio, leader: str) -> None:
    """Crash the leader: its links break, and it never replies."""
    trio.unlink(trio[leader])
    trio.isolated = {leader}


def elect_successor(trio: Trio) -> None:
    """Elect the remaining node with the longer log."""
    trio.elect(max("n3", "n2", key=lambda name: trio[name].node.core.last_index))
    trio.pass_time(100)


def count(trio: Trio, operation: Operation) -> int:
    """Return how often a command is in the log."""
    return trio["n3"].commands().count(operation)


@pytest.mark.parametrize("follower", ["n2", "n3"])
def test_command_logged_by_crashed_leader_is_resolved_from_log(trio: Trio, follower: str) -> None:
    """Whichever follower becomes the leader."""
    caller = submit(
        trio[follower], acquire("a"), LoggedQuery(GetLock(name("a"))), release("a"), acquire("b")
    )
    trio.deliver_all()
    replicate(trio)
    crash(trio, "n1")
    trio[follower].turn()
    assert caller.take() == [], "nobody knows yet"
    elect_successor(trio)
    assert result_types(caller) == ["Granted", "LockInfo", "Released", "Granted"]
    assert count(trio, acquire("a")) == 1


@pytest.mark.parametrize("next_leader", ["n2", "n3"])
def test_command_not_logged_by_crashed_leader_is_retried(trio: Trio, next_leader: str) -> None:
    caller = submit(trio["n2"], acquire("a"), release("a"))
    crash(trio, "n1")
    trio.elect(next_leader)
    trio.pass_time(100)
    assert result_types(caller) == ["Granted", "Released"]
    assert count(trio, acquire("a")) == 1


def test_clients_sharing_an_entry_get_their_own_results(
    trio: Trio,
) -> None:
    submit(trio["n1"], acquire("taken", "you"))
    trio.settle()
    callers = [submit(trio["n2"], acquire("a")), submit(trio["n3"], acquire("b"), release("z"))]
    callers += [
        submit(trio["n2"], release("taken"), acquire("c")),
        submit(trio["n3"], release("d")),
    ]
    trio.deliver_all()
    replicate(trio)
    crash(trio, "n1")
    elect_successor(trio)
    assert [result_types(caller) for caller in callers] == [
        ["Granted"],
        ["Granted", "NotHeld"],
        ["NotOwner", "Granted"],
        ["NotHeld"],
    ]


def test_command_is_in_doubt_if_no_leader_is_elected(trio: Trio) -> None:
    caller = submit(trio["n2"], acquire("a"))
    crash(trio, "n1")
    trio.isolated = {"n1", "n2", "n3"}
    trio.pass_time(500)
    assert caller.take() == []
    trio.pass_time(2_000)
    assert caller.take() == [InDoubt()]


def test_command_covered_by_snapshot_is_in_doubt(trio: Trio) -> None:
    """The follower was isolated when its command was logged, and resyncs from a snapshot."""
    caller, leader, follower = submit(trio["n2"], acquire("a")), trio["n1"], trio["n2"]
    trio.deliver_all()
    trio.isolated = {"n2"}
    trio.pass_time(200)
    assert count(trio, acquire("a")) == 1
    leader.snapshot()
    assert follower.node.snapshots.on_received(leader.log.snapshot, restore(iter(leader.chunks)))
    follower.turn()
    assert caller.take() == [], "the leader may still tell"
    crash(trio, "n1")
    elect_successor(trio)
    assert caller.take() == [InDoubt()]


# --- fast-path rejections -------------------------------------------------------------------------


def hold(trio: Trio, key: str) -> None:
    """Acquire a lock as another owner."""
    caller = submit(trio["n3"], acquire(key, "you"))
    trio.settle()
    trio.pass_time(100)
    assert result_types(caller) == ["Granted"]


def test_lost_fast_rejection_is_retried(trio: Trio) -> None:
    hold(trio, "a")
    one, two = submit(trio["n2"], acquire("a")), Caller()
    trio["n2"].node.submit(two, [acquire("b")])
    trio["n2"].turn()
    trio.deliver_all()
    replicate(trio)
    crash(trio, "n1")
    elect_successor(trio)
    [held] = one.take()
    assert isinstance(held, Held)
    assert result_types(two) == ["Granted"]
    assert count(trio, acquire("a")) <= 1


def test_lost_fast_rejection_is_not_retried_after_later_command(trio: Trio) -> None:
    hold(trio, "a")
    caller, other = Caller(), Caller()
    trio["n2"].node.submit(caller, [acquire("a"), acquire("b")])
    trio["n2"].node.submit(other, [acquire("a")])
    trio["n2"].turn()
    trio.deliver_all()
    replicate(trio)
    assert [type(each).__name__ for each in trio["n3"].commands()[-2:]] == [
        "Acquire",
        "RecordOrigins",
    ]
    crash(trio, "n1")
    elect_successor(trio)
    refused, granted = caller.take()
    assert refused == OVERTAKEN
    assert isinstance(granted, Granted)
    assert result_types(other) == ["Held"]


# --- a link that breaks under the same leader ----------------------------------------------------


@pytest.mark.parametrize("arrives", [True, False])
def test_link_reset_to_same_leader_leaves_nothing_in_doubt(trio: Trio, arrives: bool) -> None:
    caller = submit(trio["n2"], acquire("a"))
    if arrives:
        trio.deliver_all()
        trio["n1"].turn()
    relink_n2(trio)
    trio.pass_time(200)
    assert result_types(caller) == ["Granted"]
    assert count(trio, acquire("a")) == 1


def test_lost_command_is_retried_if_link_returns_before_leader(trio: Trio) -> None:
    """A node without a leader rejects its whole backlog."""
    follower = trio["n2"]
    caller = submit(follower, acquire("a"))
    trio.unlink(follower)
    trio.isolated = {"n2"}
    trio.pass_time(2 * 500 + 50)
    assert follower.node.core.leader_id is None
    trio.link(follower)
    trio.pass_time(100)
    trio.isolated = set()
    trio.pass_time(500)
    assert result_types(caller) == ["Granted"]
    assert count(trio, acquire("a")) == 1


def test_lost_command_is_retried_with_full_pipeline(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PROPOSALS_QUEUED_MAX", 2)
    caller = submit(trio["n2"], acquire("a"), acquire("b"))
    relink_n2(trio)
    trio.pass_time(200)
    assert result_types(caller) == ["Granted", "Granted"]


def test_new_leader_does_not_return_rejected_commands_of_peer(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer would also resubmit its later commands, which the new leader proposes."""
    monkeypatch.setattr(limits, "PROPOSALS_QUEUED_MAX", 3)
    previous, leader, follower = trio["n1"], trio["n2"], trio["n3"]
    submit(leader, acquire("a"))
    _, delayed = leader.node_outbox.pop()
    trio.drops_entries = True  # so that the log does not resolve the delayed command
    previous.node.core.transfer(leader.id)
    trio.pass_time(200)
    assert leader.node.core.is_leader

    submit(leader, acquire("b"), acquire("c"))
    rejected = submit(follower, acquire("d"), acquire("e"))
    trio.settle()
    later = submit(follower, acquire("f"))
    trio.settle()
    previous.node.receive(leader.id, delayed)
    trio.drops_entries = False
    trio.pass_time(500)
    assert count(trio, acquire("f")) == 1
    assert result_types(later) == ["Granted"]
    assert result_types(rejected) == ["Busy", "Busy"]


def test_lost_command_is_not_retried_after_later_command(trio: Trio) -> None:
    """The client sends another command while the link reconnects."""
    one, two, follower = Caller(), Caller(), trio["n2"]
    for caller, key in ((one, "a"), (two, "b")):
        follower.node.submit(caller, [acquire(key)])
    follower.turn()
    relink_n2(trio)
    follower.node.submit(one, [acquire("c")])
    trio.pass_time(200)
    lost, granted = one.take()
    assert lost == OVERTAKEN
    assert isinstance(granted, Granted)
    assert result_types(two) == ["Granted"]
    assert (count(trio, acquire("a")), count(trio, acquire("b"))) == (0, 1)


def test_lost_reply_is_recovered_from_log(trio: Trio) -> None:
    caller = submit(trio["n2"], acquire("a"))
    trio.deliver_all()
    trio["n1"].turn()
    for _ in range(5):
        trio["n1"].node_outbox.clear()
        trio.deliver_all()
        for server in trio.servers.values():
            server.turn()
    trio.pass_time(100)
    assert result_types(caller) == ["Granted"]


# --- RecordOrigins --------------------------------------------------------------------------------


def test_origins_are_not_recorded_for_local_commands(trio: Trio) -> None:
    caller = submit(trio["n1"], acquire("a"), release("a"))
    trio.settle()
    assert result_types(caller) == ["Granted", "Released"]
    assert not any(isinstance(each, RecordOrigins) for each in trio["n1"].commands()[-2:])


def test_command_is_not_in_doubt_while_log_is_being_applied() -> None:
    """The outcome may be in the unapplied log, even if applying takes longer than an election."""
    core: Any = SimpleNamespace(id="n3", leader_id="n2", term=5, applied_index=10, apply_lag=9_000)
    given_up: list[int] = []
    pipeline = SimpleNamespace(
        view=("n1", 4),
        batches=[SimpleNamespace(is_origin_logged=True)],
        mark_in_doubt=lambda: given_up.append(core.applied_index),
    )
    other: Any = SimpleNamespace(
        pipeline=pipeline, backlog=None, reads=None, disconnects=None, replies=[]
    )
    settings = NodeSettings(election_timeout_ms=500)
    forwarder = Forwarder(core, other, settings, other, other, other)
    for now_ms in range(0, 9_000, 10):
        core.applied_index += 10
        core.apply_lag -= 10
        forwarder.resolve_stale(now_ms)
    assert given_up == []
    for now_ms in range(9_000, 10_020, 10):
        forwarder.resolve_stale(now_ms)
    assert set(given_up) == {core.applied_index}, "the log is applied, and says nothing of it"
