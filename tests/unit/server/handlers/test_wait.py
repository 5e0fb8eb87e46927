"""WAIT and WAITAOF: the replicas that they count, and how long they block."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from resplock.errors import CommandError
from resplock.resp.commands import COMMANDS
from resplock.resp.local_call import LocalCall
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.handlers import replication

WAIT, WAITAOF = COMMANDS[b"WAIT"], COMMANDS[b"WAITAOF"]


class FakeCore:
    """A core whose followers have the given match indexes."""

    def __init__(self, *acknowledged: int, is_leader: bool = True) -> None:
        self.applied_index = 10
        self.is_leader = is_leader
        self.acknowledged = list(acknowledged)
        self.configuration = SimpleNamespace(voters=("n1", *("n2" for _ in acknowledged)))

    def status(self) -> Any:
        peers = [SimpleNamespace(match_index=index) for index in self.acknowledged]
        return SimpleNamespace(peers=peers)


class WaitCaller:
    """Serves as both the context and the connection of a WAIT call."""

    def __init__(self, core: FakeCore) -> None:
        self.engine = Mock(node=Mock(core=core))
        self.endpoint = SimpleNamespace(file_descriptor=7)
        self.answers: list[Any] = []
        self.work: list[Any] = []

    def run_in_background(self, work: Any) -> None:
        self.work.append(work)

    def reply_later(self) -> Any:
        return self.answers.append

    def ask(self, wanted: int, timeout_ms: int) -> Any:
        argv = [b"WAIT", b"%d" % wanted, b"%d" % timeout_ms]
        call = WAIT.bind(argv, 0)
        assert isinstance(call, LocalCall)
        return replication.wait(self, self, call)  # type: ignore[arg-type]

    def run(self) -> None:
        for work in self.work:
            asyncio.run(asyncio.wait_for(work, 10))


@pytest.mark.parametrize(("wanted", "count"), [(0, 1), (1, 1), (-1, 1)])
def test_wait_on_leader_counts_replicas_at_applied_index(wanted: int, count: int) -> None:
    assert WaitCaller(FakeCore(9, 10)).ask(wanted, 0) == count


def test_wait_on_follower_reports_replicas_needed_for_quorum() -> None:
    assert WaitCaller(FakeCore(0, 0, is_leader=False)).ask(1, 0) == 1
    assert WaitCaller(FakeCore(0, 0, 0, 0, is_leader=False)).ask(0, 0) == 2
    assert WaitCaller(FakeCore(is_leader=False)).ask(0, 0) == 0


def test_wait_on_follower_never_blocks() -> None:
    """A follower never learns the other replicas' progress."""
    asking = WaitCaller(FakeCore(0, 0, is_leader=False))
    assert asking.ask(2, 0) == 1
    assert not asking.work


def test_only_blocked_wait_starts_eager_replication() -> None:
    asking = WaitCaller(FakeCore(9, 10))
    asking.ask(1, 1)
    assert not asking.engine.node.pacing.replicate_eagerly.called
    asking.ask(2, 1)
    assert asking.engine.node.pacing.replicate_eagerly.called
    assert asking.engine.schedule.called
    asking.run()


def test_wait_returns_when_leader_steps_down() -> None:
    core = FakeCore(9, 10)
    asking = WaitCaller(core)
    assert asking.ask(2, 0) is REPLIES_LATER
    core.is_leader = False
    asking.run()
    assert asking.answers == [1]


def test_wait_polls_until_enough_replicas_acknowledge(monkeypatch: pytest.MonkeyPatch) -> None:
    core = FakeCore(9, 10)
    asking = WaitCaller(core)
    assert asking.ask(2, 0) is REPLIES_LATER
    slept: list[float] = []

    async def sleep(seconds: float) -> None:
        slept.append(seconds)
        if len(slept) == 9:
            core.acknowledged = [11, 12]
            core.applied_index = 13  # later writes of other clients do not count

    monkeypatch.setattr(asyncio, "sleep", sleep)
    asking.run()
    assert asking.answers == [2]
    assert (slept[0], slept[-1]) == (0.001, 0.064)


def test_wait_returns_current_count_on_timeout() -> None:
    asking = WaitCaller(FakeCore(9, 10))
    assert asking.ask(2, 3) is REPLIES_LATER
    asking.run()
    assert asking.answers == [1]


def test_wait_stops_when_client_disconnects() -> None:
    asking = WaitCaller(FakeCore(9, 10))
    assert asking.ask(2, 0) is REPLIES_LATER
    asking.endpoint.file_descriptor = -1
    asking.run()
    assert asking.answers == [1]


def waitaof(asking: WaitCaller, *words: bytes) -> Any:
    call = WAITAOF.bind([b"WAITAOF", *words], 0)
    assert isinstance(call, LocalCall)
    return replication.waitaof(asking, asking, call)  # type: ignore[arg-type]


def test_waitaof_counts_local_disk_and_replicas() -> None:
    """Redisson sends `WAITAOF 0 0 0` first, and `WAITAOF 1 <connected_slaves> 1000` with each lock."""
    assert waitaof(WaitCaller(FakeCore(9, 10)), b"0", b"0", b"0") == [1, 1]
    asking = WaitCaller(FakeCore(9, 10))
    assert waitaof(asking, b"1", b"2", b"3") is REPLIES_LATER
    asking.run()
    assert asking.answers == [[1, 1]]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("2 0 0", "value is out of range, value must between 0 and 1"),
        ("x 0 0", "value is not an integer or out of range"),
        ("0 -1 0", "value is out of range, must be positive"),
        ("0 x 0", "value is out of range, must be positive"),
        ("0 0 -1", "timeout is negative"),
    ],
)
def test_invalid_waitaof_argument_gets_redis_error(words: str, error: str) -> None:
    with pytest.raises(CommandError) as caught:
        waitaof(WaitCaller(FakeCore()), *words.encode().split())
    assert caught.value.text == error
