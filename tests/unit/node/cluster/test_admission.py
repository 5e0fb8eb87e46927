"""Commands that a member on an older release could not apply are rejected; all others are admitted."""

from __future__ import annotations

import pytest

from resplock import levels
from resplock.errors import CommandError
from resplock.node.admin_requests import RaiseLevel
from resplock.node.cluster.admission import LEVEL_UNKNOWN
from resplock.node.messages import ForwardCommands
from resplock.operations import (
    AcquireExtended,
    Bulk,
    Done,
    Eval,
    Exec,
    ExtendedOptions,
    FCall,
    GetString,
    Granted,
    IncrBy,
    LoggedQuery,
    Number,
    Operation,
    Result,
    SetIf,
    SetString,
    pack_sender,
)
from resplock.raft.messages import Heartbeat
from tests.unit.node.servers import Caller, Server, Trio, acquire, led_by_n1, name

KEY = name("k")
IFNE = SetIf(KEY, b"x", b"y", False)
SHORT = name("redisson_lock_token:a")
INCR = b"return redis.call('incr', KEYS[1])"


def ask(trio: Trio, at: str, *operations: Operation) -> list[Result]:
    caller = Caller()
    trio[at].node.submit(caller, operations)
    trio.settle()
    trio.pass_time(100)
    return caller.take()


@pytest.mark.parametrize("at", ["n1", "n2"])
@pytest.mark.parametrize("refused", [IFNE, Exec((SetString(KEY, b"7"), IFNE))])
def test_only_command_above_feature_level_is_rejected(at: str, refused: Operation) -> None:
    trio = led_by_n1(level=levels.FIRST, upgrade_after_ms=-1)
    first, second, third = ask(trio, at, SetString(KEY, b"1"), refused, LoggedQuery(GetString(KEY)))
    assert isinstance(second, CommandError)
    assert str(second).startswith(f"SET with IFEQ or IFNE needs feature level {levels.RELEASE_0_3}")
    assert (type(first).__name__, third) == ("Done", Bulk(b"1"))
    [alone] = ask(trio, at, refused)
    assert isinstance(alone, CommandError)
    logged = [each for server in trio.servers.values() for each in server.commands()]
    assert refused not in logged


@pytest.mark.parametrize("at", ["n1", "n2"])
def test_atleast_is_rejected_below_level_14(at: str) -> None:
    trio = led_by_n1(level=levels.RELEASE_0_3, upgrade_after_ms=-1)
    asked = AcquireExtended(KEY, b"me", options=ExtendedOptions(at_least_ms=7))
    [refused] = ask(trio, at, asked)
    assert str(refused).startswith("LOCK.ACQUIRE with SLOT or ATLEAST needs feature level 14")
    assert asked not in trio["n1"].commands()


def test_leader_rejects_forwarded_command_above_feature_level() -> None:
    """Release 0.3.0 forwards commands without checking the level."""
    trio = led_by_n1(level=levels.FIRST)
    follower = trio["n2"]
    forward = ForwardCommands(trio["n1"].node.core.term, 1, [SetString(KEY, b"1"), IFNE])
    trio["n1"].node.receive(follower.id, forward)
    trio["n1"].settle()
    trio.pass_time(100)
    assert IFNE not in trio["n1"].commands()
    assert SetString(KEY, b"1") in trio["n1"].commands()


@pytest.mark.parametrize("at", ["n1", "n2"])
def test_command_is_admitted_at_its_feature_level(at: str) -> None:
    trio = led_by_n1()
    assert ask(trio, at, IFNE, LoggedQuery(GetString(KEY))) == [Done(), Bulk(b"x")]


CALLS = [
    IncrBy(SHORT, 1),
    IncrBy(name("redisson_lock_token:"), 1),
    Eval(INCR, (SHORT,)),
    FCall(b"f", (KEY, SHORT)),
    Exec((SetString(KEY, b"7"), IncrBy(SHORT, 1))),
]


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("at", ["n1", "n2"])
def test_token_key_that_crashes_0_3_0_is_rejected_until_upgrade(at: str, call: Operation) -> None:
    trio = led_by_n1(level=levels.RELEASE_0_3, release="")
    for updated in ("n1", "n2"):
        trio[updated].release = "0.3.1"
        trio.update(updated, levels.NEWEST)
    trio.elect("n1")
    trio.pass_time(100)
    others = IncrBy(name("redisson_lock_token:{a}"), 1), SetString(KEY, b"1")
    error, *rest = ask(trio, at, call, *others)
    assert isinstance(error, CommandError)
    assert "crashes 0.3.0 nodes, and n3 may run that release: upgrade all nodes first" in str(error)
    assert not any(isinstance(each, CommandError) for each in rest)
    trio["n3"].release = "0.3.1"
    trio.update("n3", levels.NEWEST)
    trio.pass_time(100)
    [answer] = ask(trio, at, call)
    assert not isinstance(answer, CommandError)
    if isinstance(call, IncrBy):
        assert isinstance(answer, Number)


def test_disconnected_node_is_assumed_to_run_0_3_0() -> None:
    trio = led_by_n1(level=levels.RELEASE_0_3)
    trio.unlink(trio["n3"])
    [error] = ask(trio, "n1", IncrBy(SHORT, 1))
    assert isinstance(error, CommandError)
    trio.link(trio["n3"])
    [answer] = ask(trio, "n1", IncrBy(SHORT, 1))
    assert isinstance(answer, Number)


def test_token_key_is_admitted_at_level_14_with_node_down() -> None:
    """A 0.3.0 node cannot rejoin such a cluster."""
    trio = led_by_n1(level=levels.RELEASE_0_4)
    trio.unlink(trio["n3"])
    [answer] = ask(trio, "n1", IncrBy(SHORT, 1))
    assert isinstance(answer, Number)


def empty_follower(trio: Trio, leader_level: int, leader_release: str) -> Server:
    """Restart n3 with an empty directory. It hears of its leader, but receives no entries."""
    trio.wipe("n3")
    leader, follower = trio["n1"], trio["n3"]
    follower.node.link_up(leader.id, leader.incarnation, leader_level, leader_release)
    core = leader.node.core
    follower.node.step(
        Heartbeat(core.term, leader.id, follower.id, core.commit_index, core.term, 0, 0)
    )
    follower.outbox.clear()
    assert follower.node.core.configuration.level == levels.FIRST
    return follower


def forward(trio: Trio, caller: Caller, operation: Operation) -> list[Result]:
    """Submit an operation at n3, whose Raft messages are lost, and return the result."""
    follower = trio["n3"]
    follower.node.submit(caller, [operation])
    for _ in range(10):
        for server in trio.servers.values():
            server.driver.sync_deferred()
            server.turn()
            to_others = [message for message in server.outbox if message.to_id != follower.id]
            server.outbox.clear()
            server.outbox.extend(to_others)
        trio["n1"].node.core.announce_commit()
        trio.deliver_all()
    assert follower.node.core.configuration.level == levels.FIRST
    return caller.take()


AT_LEAST = AcquireExtended(KEY, b"me", options=ExtendedOptions(at_least_ms=7))


@pytest.mark.parametrize("level", [levels.RELEASE_0_4, levels.NEWEST])
@pytest.mark.parametrize("operation", [AT_LEAST, IFNE, Exec((IFNE,))])
def test_empty_follower_forwards_new_commands(level: int, operation: Operation) -> None:
    trio = led_by_n1(level=level)
    empty_follower(trio, level, "0.4.0")
    [result] = forward(trio, Caller(), operation)
    assert type(result).__name__ in ("Granted", "Done", "ExecResult")
    assert operation in trio["n1"].commands()


def test_leader_rejects_too_new_command_from_empty_follower() -> None:
    trio = led_by_n1(level=levels.RELEASE_0_3)
    empty_follower(trio, levels.NEWEST, "0.5.0")
    [error] = forward(trio, Caller(), AT_LEAST)
    assert str(error).startswith("LOCK.ACQUIRE with SLOT or ATLEAST needs feature level 14")


def test_lock_acquired_through_empty_follower_records_client() -> None:
    trio = led_by_n1()
    empty_follower(trio, levels.NEWEST, "0.5.0")
    caller = Caller()
    caller.sender = pack_sender(b"default", b"worker", "10.0.0.1:1")
    [result] = forward(trio, caller, acquire("k"))
    assert isinstance(result, Granted)
    lock = trio["n1"].node.table.locks.get(KEY)
    assert lock is not None
    assert lock.holds[0].sender == caller.sender


@pytest.mark.parametrize("operation", [AT_LEAST, IFNE, *CALLS])
def test_empty_follower_of_a_0_3_0_leader_asks_for_a_retry(operation: Operation) -> None:
    """That leader checks nothing, and would crash on some of these."""
    trio = led_by_n1(level=levels.RELEASE_0_3)
    empty_follower(trio, levels.RELEASE_0_3, "")
    assert forward(trio, Caller(), operation) == [LEVEL_UNKNOWN]
    assert forward(trio, Caller(), SetString(KEY, b"1")) == [Done()]
    assert operation not in trio["n1"].commands()


def test_follower_rejects_command_too_new_for_leader() -> None:
    trio = led_by_n1(level=levels.RELEASE_0_3, newest_level=levels.RELEASE_0_3, release="")
    follower, caller = trio["n2"], Caller()
    follower.node.submit(caller, [AT_LEAST])
    follower.turn()
    assert not follower.node_outbox
    assert "needs feature level 14" in str(caller.take()[0])


def test_empty_follower_does_not_let_an_older_leader_confirm_an_upgrade() -> None:
    trio = led_by_n1(level=levels.RELEASE_0_4)
    follower, operator = empty_follower(trio, levels.RELEASE_0_4, "0.4.0"), Caller()
    follower.node.submit_admin(operator, RaiseLevel())
    follower.turn()
    assert operator.take() == [LEVEL_UNKNOWN]
