"""Limits that other clients have used up neither split a transaction nor prevent a release."""

import pytest

from resplock import limits
from resplock import operations as ops
from resplock.state.components.memory import OUT_OF_MEMORY
from tests.release.formats.log_builder import bind
from tests.unit.script.lock_scripts import COMPARE_AND_DELETE
from tests.unit.state.memory.exhaustion import CommandReplica, limit_to

RESERVE_BYTES = 200
"""A cached reply fits into this reserve, but not into its lower half."""


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> CommandReplica:
    monkeypatch.setattr(limits, "MEMORY_RESERVE_BYTES_MIN", RESERVE_BYTES)
    made = CommandReplica()
    made.apply(*map(bind, ["SET plain me", "SET job 1", *["LOCK.ACQUIRE x me REENTRANT"] * 3]))
    return made


@pytest.mark.parametrize(
    "step", ["LOCK.RENEW plain me VERSION 1 SEQUENCE 1", "LOCK.CANCEL y me REQUEST 1"]
)
def test_step_that_gets_oom_rolls_back_transaction(server: CommandReplica, step: str) -> None:
    limit_to(server, 1)
    assert server.apply(ops.Exec((bind(step), bind("DEL job")))) == [OUT_OF_MEMORY]
    assert b"job" in server.library_keys()


def test_inner_release_uses_release_reserve_up_to_ceiling(server: CommandReplica) -> None:
    limit_to(server, 1)
    first, second = (bind(f"LOCK.RELEASE x me REQUEST {number}") for number in (1, 2))
    assert server.apply(first, first, second) == [ops.Released(2), ops.Released(2), OUT_OF_MEMORY]


@pytest.mark.parametrize(("limit_bytes", "copy"), [(1, ops.NotHeld), (1 << 30, ops.Released)])
def test_last_release_succeeds_without_room_for_its_reply(
    server: CommandReplica, limit_bytes: int, copy: type
) -> None:
    limit_to(server, limit_bytes)
    release = bind("LOCK.RELEASE plain me REQUEST 1")
    assert [type(each) for each in server.apply(release, release)] == [ops.Released, copy]


@pytest.mark.parametrize("limit_bytes", [1, 1 << 30])
def test_native_unlock_runs_after_reply_budget_is_spent(
    server: CommandReplica, limit_bytes: int
) -> None:
    server.succeed(("SCRIPT", "LOAD", COMPARE_AND_DELETE))
    server.succeed(("SET", "large", bytes(limits.ARGUMENT_BYTES_MAX)))
    limit_to(server, limit_bytes)
    reads = [bind("GETEX large")] * (limits.ANSWER_BYTES_PER_ENTRY // limits.ARGUMENT_BYTES_MAX)
    unlock = server.bind(("EVAL", COMPARE_AND_DELETE, 1, "KEY", "me"), "plain")
    *_, other, unlocked = server.apply(*reads, ops.Eval(b"return 1"), unlock)
    assert (type(other), unlocked) == (ops.Busy, ops.ScriptReply(b":1\r\n"))
