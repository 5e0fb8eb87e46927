"""The first fencing token of a cluster that was formed with `--initial-token compact` or `clock`.

A new cluster starts at the first feature level.
"""

from datetime import UTC, datetime

import pytest

from resplock import levels
from resplock.limits import CLOCK_TOKEN_MAX
from resplock.node import NotReadyReason, NotReadySource
from resplock.operations import Granted, InDoubt, RaiseTokenFloor
from tests.unit.node.servers import UNIX_MS, Caller, Server, Trio, acquire


def tokens(caller: Caller) -> list[int]:
    return [each.version for each in caller.results if isinstance(each, Granted)]


def test_early_command_waits_for_floor_although_member_is_down() -> None:
    trio, caller = Trio(level=levels.FIRST), Caller()
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    for server in trio.servers.values():
        server.node.token_floor = 1
    trio["n2"].unix_ms += 5_000
    trio["n1"].node.submit(caller, [acquire("a")])
    trio.elect("n1")
    trio.pass_time(200)
    [token] = tokens(caller)
    assert UNIX_MS * 1000 < token <= trio["n1"].unix_ms * 1000
    follower = trio["n2"].node.table
    assert (follower.last_version, follower.feature_level) == (token, levels.FLOOR)


def test_floor_waits_for_commands_sent_to_previous_leader() -> None:
    """The pipeline cannot match an entry to a batch that is behind one of another view."""
    trio, caller = Trio(level=levels.FIRST), Caller()
    for server in trio.servers.values():
        server.node.token_floor = 1
    trio["n1"].node.readiness.set(NotReadySource.FORMATION, NotReadyReason("forming", "", ""))
    trio.elect("n1")
    trio.pass_time(100)
    trio.isolated = {"n1"}
    trio["n2"].node.core.is_degraded = True  # so that its log will not resolve the command
    trio["n2"].node.submit(caller, [acquire("a")])
    trio.settle()
    trio["n2"].node.core.is_degraded = False
    trio["n3"].node.link_down(trio["n1"].id)
    trio["n3"].node.core.now += trio["n3"].config.election_ticks
    trio.elect("n2")
    trio.pass_time(200)
    assert caller.take() == [InDoubt()]
    assert trio["n2"].node.table.last_version > UNIX_MS
    assert not trio["n2"].node.pipeline


def test_restart_does_not_raise_floor_again() -> None:
    server = Server(level=levels.FIRST)
    for _ in range(2):
        server.start()
        server.node.token_floor = 1
        server.lead().pass_time(200)
    assert sum(isinstance(each, RaiseTokenFloor) for each in server.commands()) == 1


@pytest.mark.parametrize(
    ("year", "lowest", "highest"),
    [(1970, 1, 100), (2026, 1, 100), (2028, 3 * 10**12, 4 * 10**12), (2058, 9 * 10**13, 10**14)],
)
def test_compact_tokens_have_at_most_14_digits(year: int, lowest: int, highest: int) -> None:
    server, caller = Server(level=levels.FIRST), Caller()
    server.unix_ms = int(datetime(year, 1, 2, tzinfo=UTC).timestamp()) * 1000
    server.node.token_floor, server.node.allows_compact_tokens = 1, True
    server.node.upgrade.floor = levels.RELEASE_0_13
    server.node.submit(caller, [acquire("a")])
    server.lead().pass_time(200)
    [token] = tokens(caller)
    assert lowest < token < highest
    assert server.node.table.has_compact_tokens


def test_absurd_clock_leaves_room_below_largest_token() -> None:
    server, caller = Server(level=levels.FIRST), Caller()
    server.node.token_floor, server.unix_ms = 1, 10**14
    server.node.submit(caller, [acquire("a")])
    server.lead().pass_time(200)
    assert tokens(caller) == [CLOCK_TOKEN_MAX + 1]
