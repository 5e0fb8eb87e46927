"""Log entries and forwarded messages just below, at and above their count and byte limits."""

from typing import Any

import pytest

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.node.messages import ForwardCommands, Results
from resplock.operations import Busy, Exec, Granted, SetString
from resplock.raft.messages import PAYLOAD_BYTES_MAX
from resplock.resp.commands import find
from tests.unit.node.servers import Caller, Trio, acquire, led_by_n1, name


@pytest.fixture
def trio() -> Trio:
    trio = led_by_n1(level=levels.NEWEST)
    trio.pass_time(100)
    return trio


@pytest.mark.parametrize("excess", [-2, -1, 0, 1, limits.BATCH_COMMANDS_MAX])
def test_entry_of_forwarded_commands_has_room_for_origins(trio: Trio, excess: int) -> None:
    commands = [acquire(f"{each}") for each in range(limits.BATCH_COMMANDS_MAX + excess)]
    callers = []
    for number, start in enumerate(range(0, len(commands), 128)):
        callers.append(Caller())
        trio[f"n{2 + number % 2}"].node.submit(callers[-1], commands[start : start + 128])
    before = len(trio["n1"].entries)
    trio.settle()
    results = [type(result) for caller in callers for result in caller.take()]
    assert results == [Granted] * len(commands)
    sizes = [entry.last - entry.first + 1 for entry in trio["n1"].entries[before:]]
    assert max(sizes) <= limits.BATCH_COMMANDS_MAX
    assert (len(sizes) == 1) == (excess < 0)


def test_valid_forwarded_message_that_fits_no_entry_is_rejected(trio: Trio) -> None:
    leader = trio["n1"]
    commands = [acquire("a")] * limits.BATCH_COMMANDS_MAX
    leader.node.receive(trio["n2"].id, ForwardCommands(leader.node.core.term, 7, commands))
    leader.turn()
    [reply] = [message for _, message in leader.node_outbox if isinstance(message, Results)]
    assert [type(result) for result in reply.packed] == [Busy] * len(commands)


@pytest.mark.parametrize("id", ["n1", "n2"])
@pytest.mark.parametrize("size", [PAYLOAD_BYTES_MAX, limits.PEER_COMMANDS_BYTES_MAX])
def test_command_that_fits_no_entry_fails_alone(trio: Trio, id: str, size: int) -> None:
    step = SetString(name("large"), bytes(limits.ARGUMENT_BYTES_MAX))
    before, large, after = Caller(), Caller(), Caller()
    trio[id].node.submit(before, [acquire("a")])
    trio[id].node.submit(large, [Exec((step,) * (size // limits.ARGUMENT_BYTES_MAX + 1))])
    trio[id].node.submit(after, [acquire("b")])
    trio.settle()
    [error] = large.take()
    assert isinstance(error, Busy)
    assert "log entry" in error.reason
    assert [type(result) for result in before.take() + after.take()] == [Granted, Granted]


@pytest.mark.parametrize("excess", [-1, 0, 1])
@pytest.mark.parametrize("queries", [7, 11])
def test_forwarded_query_with_oversized_reply_fails_alone(
    trio: Trio, queries: int, excess: int
) -> None:
    """An oversized reply would close the link, after which the follower would repeat the query forever."""

    def bind(*argv: bytes) -> Any:
        return find(list(argv)).bind(list(argv), 0)

    value = bytes(60_000)
    trio["n1"].node.submit(Caller(), [bind(b"HSET", b"h", b"f", value)])
    trio.settle()
    caller, count = Caller(), limits.PEER_COMMANDS_BYTES_MAX // len(value) // queries + excess
    for fields in [count] * queries:
        trio["n2"].node.submit_query(caller, bind(b"HMGET", b"h", *[b"f"] * fields))
    trio["n2"].node.submit_query(caller, bind(b"HLEN", b"h"))
    trio.settle()
    failed = [isinstance(result, CommandError) for result in caller.take()]
    assert failed == [excess > 0] + [False] * queries


def test_hmget_cannot_repeat_long_value_without_limit(trio: Trio) -> None:
    write, read = [b"HSET", b"h", b"f", bytes(60_000)], [b"HMGET", b"h", *[b"f"] * 100]
    trio["n1"].node.submit(Caller(), [find(write).bind(write, 0)])
    trio.settle()
    trio.pass_time(100)
    caller, query = Caller(), find(read).bind(read, 0)
    for id in ("n1", "n2"):
        trio[id].node.submit_query(caller, query)
    trio.settle()
    assert ["reply would have more than" in result.text for result in caller.take()] == [True] * 2
