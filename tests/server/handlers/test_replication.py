"""WAIT and WAITAOF: what they count, and until when they wait."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from resplock.errors import CommandError
from resplock.resp.binder import LocalCall
from resplock.resp.commands import COMMANDS
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.handlers import replication

WAIT, WAITAOF = COMMANDS[b"WAIT"], COMMANDS[b"WAITAOF"]


class Core:
    """A leader, or not, whose followers acknowledge as the test says."""

    def __init__(self, *acknowledged: int, is_leader: bool = True) -> None:
        self.applied_index = 10
        self.is_leader = is_leader
        self.acknowledged = list(acknowledged)
        self.configuration = SimpleNamespace(voters=("n1", *("n2" for _ in acknowledged)))

    def status(self) -> Any:
        peers = [SimpleNamespace(match_index=index) for index in self.acknowledged]
        return SimpleNamespace(peers=peers)


class Asking:
    """A context, and a connection in it."""

    def __init__(self, core: Core) -> None:
        self.engine = SimpleNamespace(node=SimpleNamespace(core=core))
        self.file_descriptor = 7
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
def test_the_leader_counts_who_has_all_that_is_applied(wanted: int, count: int) -> None:
    assert Asking(Core(9, 10)).ask(wanted, 0) == count


def test_others_count_a_majority() -> None:
    assert Asking(Core(0, 0, is_leader=False)).ask(1, 0) == 1
    assert Asking(Core(0, 0, 0, 0, is_leader=False)).ask(0, 0) == 2
    assert Asking(Core(is_leader=False)).ask(0, 0) == 0


def test_others_do_not_wait_for_what_they_will_not_learn() -> None:
    asking = Asking(Core(0, 0, is_leader=False))
    assert asking.ask(2, 0) == 1
    assert not asking.work


def test_a_leader_that_is_none_any_more_waits_no_longer() -> None:
    core = Core(9, 10)
    asking = Asking(core)
    assert asking.ask(2, 0) is REPLIES_LATER
    core.is_leader = False
    asking.run()
    assert asking.answers == [1]


def test_it_waits_until_enough_have_it(monkeypatch: pytest.MonkeyPatch) -> None:
    core = Core(9, 10)
    asking = Asking(core)
    assert asking.ask(2, 0) is REPLIES_LATER
    slept: list[float] = []

    async def sleep(seconds: float) -> None:
        slept.append(seconds)
        if len(slept) == 9:
            core.acknowledged = [11, 12]
            core.applied_index = 13  # what others have written since does not count

    monkeypatch.setattr(asyncio, "sleep", sleep)
    asking.run()
    assert asking.answers == [2]
    assert (slept[0], slept[-1]) == (0.001, 0.064)


def test_it_waits_until_the_time_is_up() -> None:
    asking = Asking(Core(9, 10))
    assert asking.ask(2, 3) is REPLIES_LATER
    asking.run()
    assert asking.answers == [1]


def test_it_ends_with_its_client() -> None:
    asking = Asking(Core(9, 10))
    assert asking.ask(2, 0) is REPLIES_LATER
    asking.file_descriptor = -1
    asking.run()
    assert asking.answers == [1]


def ask_for_disks(asking: Asking, *words: bytes) -> Any:
    call = WAITAOF.bind([b"WAITAOF", *words], 0)
    assert isinstance(call, LocalCall)
    return replication.waitaof(asking, asking, call)  # type: ignore[arg-type]


def test_redisson_is_told_of_this_node_s_disk_and_the_others() -> None:
    """It sends `WAITAOF 0 0 0` first, and `WAITAOF 1 <connected_slaves> 1000` with each lock."""
    assert ask_for_disks(Asking(Core(9, 10)), b"0", b"0", b"0") == [1, 1]
    asking = Asking(Core(9, 10))
    assert ask_for_disks(asking, b"1", b"2", b"3") is REPLIES_LATER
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
def test_a_wrong_number_is_refused_in_the_words_of_redis(words: str, error: str) -> None:
    with pytest.raises(CommandError) as caught:
        ask_for_disks(Asking(Core()), *words.encode().split())
    assert caught.value.text == error
