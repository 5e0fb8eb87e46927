"""TIME in scripts: Unix time, but without forward jumps while keys may depend on it."""

import pytest

from resplock import levels
from resplock.operations import Del, Eval, ScriptReply, SetString, SetUnixOffset
from resplock.state.snapshots import TableSnapshot, restore
from resplock.types import lock_name
from tests.unit.state.harness import new_table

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
        self.table, self.index, self.clock_ms = new_table(level), 0, 1_000
        self.apply(SetUnixOffset(START_MS))

    def apply(self, operation):
        self.index += 1
        return self.table.apply(self.index, self.clock_ms, [operation])[0]

    def ask(self, script: bytes) -> int:
        """Run a script, and return its integer reply."""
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


def test_replicas_get_same_time(run) -> None:
    other = Run()
    assert other.ask(TIME) == run.ask(TIME)


def test_time_ignores_forward_clock_jump(run) -> None:
    before_ms = run.ask(TIME)
    run.jump(HOUR_MS)
    assert run.ask(TIME) == before_ms


def test_time_catches_up_gradually(run) -> None:
    run.jump(200)
    run.clock_ms += 100_000
    assert run.ask(TIME) == START_MS + run.clock_ms + 50
    run.clock_ms += 1_000_000
    assert run.ask(TIME) == START_MS + run.clock_ms + 200


@pytest.mark.parametrize(("outage_ms", "passed_ms"), [(300, 300), (500, 500), (HOUR_MS, 500)])
def test_time_follows_outage_but_keeps_lag_of_jump(run, outage_ms: int, passed_ms: int) -> None:
    run.jump(HOUR_MS)
    before_ms, offset_ms = run.ask(TIME), run.table.unix_offset_ms
    run.apply(SetUnixOffset(offset_ms + 500, outage_ms, offset_ms))
    assert run.ask(TIME) == before_ms + passed_ms


def test_outage_counts_only_once(run) -> None:
    """The second leader did not hear from the first one, and its wall clock is ahead."""
    before_ms = run.ask(TIME)
    run.apply(SetUnixOffset(START_MS + 500, 500, START_MS))
    run.apply(SetUnixOffset(START_MS + HOUR_MS, 500, START_MS))
    assert run.ask(TIME) == before_ms + 500


def test_time_follows_backward_clock_jump(run) -> None:
    run.jump(-HOUR_MS)
    assert run.ask(TIME) == START_MS + run.clock_ms - HOUR_MS


def test_time_catches_up_once_keyspace_is_empty(run) -> None:
    run.jump(HOUR_MS)
    run.apply(Del(KEY))
    run.jump(1)
    assert run.ask(TIME) == START_MS + run.clock_ms + HOUR_MS + 1


def test_time_jumps_if_no_script_has_called_it() -> None:
    run = Run()
    run.apply(SetString(KEY, b"somebody", 0))
    run.jump(HOUR_MS)
    assert run.ask(TIME) == START_MS + run.clock_ms + HOUR_MS


def test_pxat_in_script_uses_script_clock(run) -> None:
    run.jump(HOUR_MS)
    assert run.ask(TTL_OF_A_SECOND) == 1_000


def test_pxat_from_client_uses_unix_time(run) -> None:
    run.jump(HOUR_MS)
    run.ask(TIME)
    now_ms = START_MS + run.clock_ms + HOUR_MS
    run.apply(SetString(KEY, b"me", 0, at_ms=now_ms + 1_000))
    assert run.ask(b"return redis.call('PTTL', KEYS[1])") == 1_000


def test_script_clock_survives_snapshot_restore(run) -> None:
    run.jump(HOUR_MS)
    before_ms = run.ask(TIME)
    run.table = restore(iter(TableSnapshot(run.table).next_chunk, None))
    assert run.ask(TIME) == before_ms


def test_time_jumps_at_first_feature_level() -> None:
    run = Run(levels.FIRST)
    run.apply(SetString(KEY, b"somebody", 0))
    before_ms = run.ask(TIME)
    run.jump(HOUR_MS)
    assert run.ask(TIME) == before_ms + HOUR_MS
