"""What a follower tells its clients about commands whose leader did not answer: what its own log says."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from resplock.node import NodeSettings
from resplock.node.forwarded_outcomes import OVERTAKEN
from resplock.node.forwarder import Forwarder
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
from tests.node.servers import Caller, Server, Trio, acquire, name, release


@pytest.fixture
def trio() -> Trio:
    """Three nodes at the newest level, led by n1."""
    trio = Trio(upgrade_after_ms=0)
    trio.elect("n1")
    trio.pass_time(1_000)
    return trio


def ask(server: Server, *operations: Operation) -> Caller:
    """Submit a client's commands, and forward them."""
    caller = Caller()
    server.node.submit(caller, operations)
    server.turn()
    return caller


def kinds(caller: Caller) -> list[str]:
    return [type(result).__name__ for result in caller.take()]


def replicate(trio: Trio) -> None:
    """Have the leader append its commands and the followers write them. No node learns of the commit."""
    trio["n1"].turn()
    trio.deliver_all()
    for server in ("n2", "n3"):
        trio[server].turn()
        trio[server].outbox.clear()


def lose(trio: Trio, leader: str) -> None:
    """End the leader's process: its links break, and it never answers."""
    trio.unlink(trio[leader])
    trio.isolated = {leader}


def succeed(trio: Trio) -> None:
    """Elect whichever of the others has more of the log."""
    trio.elect(max("n3", "n2", key=lambda name: trio[name].node.core.last_index))
    trio.pass_time(100)


def count(trio: Trio, operation: Operation) -> int:
    """Return how often a command is in the log."""
    return trio["n3"].commands().count(operation)


@pytest.mark.parametrize("follower", ["n2", "n3"])
def test_a_command_that_the_lost_leader_had_logged_is_answered_by_the_log(
    trio: Trio, follower: str
) -> None:
    """Whether this follower leads next or the other."""
    caller = ask(
        trio[follower], acquire("a"), LoggedQuery(GetLock(name("a"))), release("a"), acquire("b")
    )
    trio.deliver_all()
    replicate(trio)
    lose(trio, "n1")
    trio[follower].turn()
    assert caller.take() == [], "nobody knows yet"
    succeed(trio)
    assert kinds(caller) == ["Granted", "LockInfo", "Released", "Granted"]
    assert count(trio, acquire("a")) == 1


@pytest.mark.parametrize("next_leader", ["n2", "n3"])
def test_a_command_that_the_lost_leader_had_not_logged_is_carried_out_by_the_next(
    trio: Trio, next_leader: str
) -> None:
    caller = ask(trio["n2"], acquire("a"), release("a"))
    lose(trio, "n1")
    trio.elect(next_leader)
    trio.pass_time(100)
    assert kinds(caller) == ["Granted", "Released"]
    assert count(trio, acquire("a")) == 1


def test_commands_of_several_clients_and_nodes_in_one_entry_get_their_own_outcomes(
    trio: Trio,
) -> None:
    ask(trio["n1"], acquire("taken", "you"))
    trio.settle()
    callers = [ask(trio["n2"], acquire("a")), ask(trio["n3"], acquire("b"), release("z"))]
    callers += [ask(trio["n2"], release("taken"), acquire("c")), ask(trio["n3"], release("d"))]
    trio.deliver_all()
    replicate(trio)
    lose(trio, "n1")
    succeed(trio)
    assert [kinds(caller) for caller in callers] == [
        ["Granted"],
        ["Granted", "NotHeld"],
        ["NotOwner", "Granted"],
        ["NotHeld"],
    ]


def test_without_a_next_leader_it_is_in_doubt_after_a_while(trio: Trio) -> None:
    caller = ask(trio["n2"], acquire("a"))
    lose(trio, "n1")
    trio.isolated = {"n1", "n2", "n3"}
    trio.pass_time(500)
    assert caller.take() == []
    trio.pass_time(2_000)
    assert caller.take() == [InDoubt()]


def test_a_snapshot_does_not_tell(trio: Trio) -> None:
    """The follower was cut off when its command was logged, and gets the log as a snapshot."""
    caller, leader, follower = ask(trio["n2"], acquire("a")), trio["n1"], trio["n2"]
    trio.deliver_all()
    trio.isolated = {"n2"}
    trio.pass_time(200)
    assert count(trio, acquire("a")) == 1
    leader.snapshot()
    assert follower.node.snapshots.on_received(leader.log.snapshot, restore(iter(leader.chunks)))
    follower.turn()
    assert caller.take() == [], "the leader may still tell"
    lose(trio, "n1")
    succeed(trio)
    assert caller.take() == [InDoubt()]


# --- tries that the leader refuses without an entry ----------------------------------------------


def hold(trio: Trio, key: str) -> None:
    """Acquire a lock as another owner."""
    caller = ask(trio["n3"], acquire(key, "you"))
    trio.settle()
    trio.pass_time(100)
    assert kinds(caller) == ["Granted"]


def test_a_refused_try_is_tried_again(trio: Trio) -> None:
    hold(trio, "a")
    one, two = ask(trio["n2"], acquire("a")), Caller()
    trio["n2"].node.submit(two, [acquire("b")])
    trio["n2"].turn()
    trio.deliver_all()
    replicate(trio)
    lose(trio, "n1")
    succeed(trio)
    [held] = one.take()
    assert isinstance(held, Held)
    assert kinds(two) == ["Granted"]
    assert count(trio, acquire("a")) <= 1


def test_a_refused_try_is_not_tried_again_after_a_later_command_of_its_client(trio: Trio) -> None:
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
    lose(trio, "n1")
    succeed(trio)
    refused, granted = caller.take()
    assert refused == OVERTAKEN
    assert isinstance(granted, Granted)
    assert kinds(other) == ["Held"]


# --- a link that breaks under the same leader ----------------------------------------------------


def relink(trio: Trio) -> None:
    """Break the links of n2, and let them come up again."""
    trio.unlink(trio["n2"])
    trio.link(trio["n2"])


@pytest.mark.parametrize("arrives", [True, False])
def test_a_broken_link_to_the_same_leader_leaves_nothing_in_doubt(
    trio: Trio, arrives: bool
) -> None:
    caller = ask(trio["n2"], acquire("a"))
    if arrives:
        trio.deliver_all()
        trio["n1"].turn()
    relink(trio)
    trio.pass_time(200)
    assert kinds(caller) == ["Granted"]
    assert count(trio, acquire("a")) == 1


def test_a_lost_command_is_not_carried_out_after_a_later_one_of_its_client(trio: Trio) -> None:
    """The client sends more while the link comes up again."""
    one, two, follower = Caller(), Caller(), trio["n2"]
    for caller, key in ((one, "a"), (two, "b")):
        follower.node.submit(caller, [acquire(key)])
    follower.turn()
    relink(trio)
    follower.node.submit(one, [acquire("c")])
    trio.pass_time(200)
    lost, granted = one.take()
    assert lost == OVERTAKEN
    assert isinstance(granted, Granted)
    assert kinds(two) == ["Granted"]
    assert (count(trio, acquire("a")), count(trio, acquire("b"))) == (0, 1)


def test_an_answer_that_got_lost_is_in_the_log(trio: Trio) -> None:
    caller = ask(trio["n2"], acquire("a"))
    trio.deliver_all()
    trio["n1"].turn()
    for _ in range(5):
        trio["n1"].node_outbox.clear()
        trio.deliver_all()
        for server in trio.servers.values():
            server.turn()
    trio.pass_time(100)
    assert kinds(caller) == ["Granted"]


# --- the log -------------------------------------------------------------------------------------


def test_only_forwarded_batches_are_named(trio: Trio) -> None:
    caller = ask(trio["n1"], acquire("a"), release("a"))
    trio.settle()
    assert kinds(caller) == ["Granted", "Released"]
    assert not any(isinstance(each, RecordOrigins) for each in trio["n1"].commands()[-2:])


def test_nothing_is_named_below_the_level() -> None:
    trio = Trio()
    trio.elect("n1")
    trio.pass_time(100)
    ask(trio["n2"], acquire("a"))
    trio.settle()
    assert trio["n1"].commands()[-1] == acquire("a")


def test_a_node_that_still_applies_its_log_waits_for_its_end() -> None:
    """It will find there what became of the command, even if that takes longer than an election."""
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
