"""TIME in scripts: unix time, but never ahead of the replicated clock while it matters."""

from __future__ import annotations

import pytest

from resplock import levels
from resplock.operations import Del, Eval, ScriptReply, SetString, SetUnixOffset
from resplock.state.snapshots import TableSnapshot, restore
from resplock.state.table import LockTable
from resplock.types import lock_name

HOUR_MS = 3_600_000
START_MS = 1_700_000_000_000
KEY = lock_name(0, b"key")
TIME = b"local now = redis.call('TIME') return now[1] * 1000 + now[2] / 1000"
TTL_OF_A_SECOND = b"""
local now = redis.call('TIME')
redis.call('SET', KEYS[1], 'me', 'PXAT', now[1] * 1000 + now[2] / 1000 + 1000)
return redis.call('PTTL', KEYS[1])
"""


class Run:
    """A table, and the clock that its entries carry."""

    def __init__(self, level: int = levels.NEWEST) -> None:
        self.table, self.index, self.clock_ms = LockTable(), 0, 1_000
        self.table.raise_level(level)
        self.apply(SetUnixOffset(START_MS))

    def apply(self, operation):
        self.index += 1
        return self.table.apply(self.index, self.clock_ms, [operation])[0]

    def ask(self, script: bytes) -> int:
        """Run a script, and return the number that it gives."""
        reply = self.apply(Eval(script, (KEY,), ()))
        assert isinstance(reply, ScriptReply)
        assert reply.resp2.startswith(b":"), reply
        return int(reply.resp2[1:])

    def jump(self, ms: int) -> None:
        self.apply(SetUnixOffset(self.table.unix_offset_ms + ms))


@pytest.fixture
def run():
    run = Run()
    run.apply(SetString(KEY, b"somebody", 0))
    assert run.ask(TIME) == START_MS + run.clock_ms
    return run


def test_it_does_not_jump_ahead_with_the_wall_clock(run) -> None:
    before_ms = run.ask(TIME)
    run.jump(HOUR_MS)
    assert run.ask(TIME) == before_ms


def test_it_catches_up_slowly(run) -> None:
    run.jump(200)
    run.clock_ms += 100_000
    assert run.ask(TIME) == START_MS + run.clock_ms + 50
    run.clock_ms += 1_000_000
    assert run.ask(TIME) == START_MS + run.clock_ms + 200


def test_it_goes_back_at_once(run) -> None:
    run.jump(-HOUR_MS)
    assert run.ask(TIME) == START_MS + run.clock_ms - HOUR_MS


def test_it_is_unix_time_again_once_there_are_no_keys(run) -> None:
    run.jump(HOUR_MS)
    run.apply(Del(KEY))
    run.jump(1)
    assert run.ask(TIME) == START_MS + run.clock_ms + HOUR_MS + 1


def test_it_jumps_while_no_script_has_asked() -> None:
    run = Run()
    run.apply(SetString(KEY, b"somebody", 0))
    run.jump(HOUR_MS)
    assert run.ask(TIME) == START_MS + run.clock_ms + HOUR_MS


def test_an_expiry_that_a_script_computes_from_it_is_by_the_same_clock(run) -> None:
    run.jump(HOUR_MS)
    assert run.ask(TTL_OF_A_SECOND) == 1_000


def test_an_expiry_that_a_client_computes_is_unix_time(run) -> None:
    run.jump(HOUR_MS)
    run.ask(TIME)
    now_ms = START_MS + run.clock_ms + HOUR_MS
    run.apply(SetString(KEY, b"me", 0, at_ms=now_ms + 1_000))
    assert run.ask(b"return redis.call('PTTL', KEYS[1])") == 1_000


def test_it_survives_a_snapshot(run) -> None:
    run.jump(HOUR_MS)
    before_ms = run.ask(TIME)
    run.table = restore(iter(TableSnapshot(run.table).next_chunk, None))
    assert run.ask(TIME) == before_ms


def test_at_earlier_levels_it_jumps() -> None:
    run = Run(levels.FIRST)
    run.apply(SetString(KEY, b"somebody", 0))
    before_ms = run.ask(TIME)
    run.jump(HOUR_MS)
    assert run.ask(TIME) == before_ms + HOUR_MS
