"""Every node knows the Unix time that PXAT uses, and scripts' TIME follows outages, but not clock jumps."""

import pytest

from resplock import levels, limits
from resplock.node.clock import UnixClock
from resplock.operations import Eval, ScriptReply, SetString
from tests.unit.node.servers import (
    TICK_MS,
    Caller,
    Server,
    Trio,
    leader_of,
    led_by_n1,
    lose_leadership,
    name,
)

HOUR_MS = 3_600_000
ERROR_MS = 2 * TICK_MS
"""`Trio` delivers a message, and runs the receiver's turn, up to a tick late."""
TIME = Eval(b"local now = redis.call('TIME') return now[1] * 1000 + now[2] / 1000", (), ())


def time_of(server: Server) -> int:
    """Return what the TIME command would."""
    epoch_ms = server.node.unix_clock.epoch_ms
    return server.unix_ms if epoch_ms is None else epoch_ms + server.now_ms


def script_time(trio: Trio) -> int:
    caller = Caller()
    leader_of(trio).node.submit(caller, [SetString(name("deadlines"), b"value", 0), TIME])
    trio.settle()
    reply = caller.take()[1]
    assert isinstance(reply, ScriptReply)
    return int(reply.resp2[1:])


def pause_elections(trio: Trio, outage_ms: int) -> None:
    """Let time pass without a leader."""
    lose_leadership(trio, leader_of(trio))
    for server in trio.servers.values():
        server.turn()
        server.outbox.clear()
        server.now_ms += outage_ms
        server.unix_ms += outage_ms


def elect(trio: Trio, id: str) -> None:
    trio.elect(id)
    trio.pass_time(200)


def assert_time_is(trio: Trio, unix_ms: int) -> None:
    for server in trio.servers.values():
        assert time_of(server) == pytest.approx(unix_ms, abs=ERROR_MS)


@pytest.mark.parametrize("level", [levels.FLOOR, levels.NEWEST])
def test_every_node_follows_wall_clock_of_leader(level: int) -> None:
    trio = Trio(level=level)
    trio["n2"].unix_ms -= 5_000
    trio["n3"].unix_ms += 5_000
    elect(trio, "n1")
    for jump_ms in (0, HOUR_MS, -2 * HOUR_MS):
        trio["n1"].unix_ms += jump_ms
        trio.pass_time(200)
        assert_time_is(trio, trio["n1"].unix_ms)
    pause_elections(trio, 3_000)
    assert_time_is(trio, trio["n1"].unix_ms)
    elect(trio, "n2")
    assert_time_is(trio, trio["n2"].unix_ms)


def test_time_does_not_fall_back_until_outage_is_logged() -> None:
    trio = led_by_n1()
    pause_elections(trio, 21_000)
    trio.drops_entries = True
    elect(trio, "n1")
    assert_time_is(trio, trio["n1"].unix_ms)


def test_delayed_report_is_ignored_but_fast_local_clock_is_corrected() -> None:
    clock = UnixClock()
    clock.on_report(1, 100, HOUR_MS, now_ms=100)
    clock.on_report(1, 150, HOUR_MS, now_ms=5_150)
    assert clock.epoch_ms == HOUR_MS - 1
    for clock_ms in range(200, 300_000, 50):
        clock.on_report(1, clock_ms, HOUR_MS, now_ms=clock_ms + 5_000)
    assert clock.epoch_ms == HOUR_MS - 5_000 + limits.UNIX_TIME_ERROR_MS


@pytest.mark.parametrize("outage_ms", [300, 21_000])
def test_script_time_follows_outages(outage_ms: int) -> None:
    trio = led_by_n1()
    script_time(trio)
    for id in ("n1", "n2", "n3", "n1"):
        pause_elections(trio, outage_ms)
        elect(trio, id)
    assert script_time(trio) == pytest.approx(trio["n1"].unix_ms, abs=4 * ERROR_MS)


def test_script_time_follows_outage_but_not_new_leader_that_is_ahead() -> None:
    trio = led_by_n1()
    script_time(trio)
    trio["n2"].unix_ms += HOUR_MS
    pause_elections(trio, 21_000)
    elect(trio, "n2")
    assert script_time(trio) == pytest.approx(trio["n1"].unix_ms, abs=ERROR_MS)
    assert_time_is(trio, trio["n2"].unix_ms)


@pytest.mark.parametrize(("level", "lag_ms"), [(levels.NEWEST, 0), (levels.FLOOR, 21_000)])
def test_script_time_follows_wall_clock_after_restart(level: int, lag_ms: int) -> None:
    trio = led_by_n1(level=level)
    script_time(trio)
    for id, server in trio.servers.items():
        server.now_ms, server.unix_ms = 1, server.unix_ms + 21_000
        trio.update(id, levels.NEWEST)
    elect(trio, "n1")
    assert script_time(trio) == pytest.approx(trio["n1"].unix_ms - lag_ms, abs=ERROR_MS)
