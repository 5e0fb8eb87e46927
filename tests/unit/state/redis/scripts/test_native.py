"""Native implementations of well-known scripts behave exactly like the interpreter."""

import re
from unittest.mock import patch

import pytest

from resplock import levels
from resplock.operations import Acquire, AcquireOptions, Eval, GetLock, SetString
from resplock.script import Program
from resplock.state.dry_run import DryRun
from resplock.state.queries import evaluate
from resplock.state.redis.native import NATIVE_BY_SHAPE
from resplock.state.redis.native_hashes import NATIVE_SCRIPTS as HASH_LOCKS
from resplock.state.redis.native_strings import NATIVE_SCRIPTS as STRING_LOCKS
from resplock.types import TimestampMs
from tests.framework.tiers import sampled
from tests.unit.state.harness import new_table
from tests.unit.state.redis.scripts.native_comparison import (
    CHANNEL,
    HASH,
    LATCH,
    REDIS_PY,
    RELEASES,
    SCRIPTS,
    TAKES,
    K,
    as_user,
    assert_native_matches_interpreter,
    hash_steps,
    outcome_of,
    string_steps,
)


@pytest.mark.standard
@pytest.mark.parametrize("seed", range(40))
@pytest.mark.parametrize("level", [levels.FIRST, levels.NEWEST])
def test_native_string_scripts_match_interpreter(seed: int, level: int) -> None:
    assert_native_matches_interpreter(string_steps(seed), level)


@pytest.mark.standard
@pytest.mark.parametrize("seed", range(60))
def test_native_hash_scripts_match_interpreter(seed: int) -> None:
    assert_native_matches_interpreter(hash_steps(seed), levels.NEWEST)


CALLED = {
    "publish",
    "spublish",
    *re.findall(r"call\('(\w+)'", "".join(dict(STRING_LOCKS + HASH_LOCKS))),
}
APPLICATION = "~k ~hash ~channel ~latch &* +@all -@dangerous"


@pytest.mark.standard
@pytest.mark.parametrize(
    "rules",
    sampled(
        [
            APPLICATION,
            *(f"~* &* +@all -{command}" for command in sorted(CALLED)),
            *(APPLICATION.replace(key, "") for key in ("~k", "~hash", "~channel", "~latch")),
            "%R~* &* +@all",
            "%W~* &* +@all",
            "%R~* %W~?* &* +@all",
            "~* &other +@all",
            "~* &chan* +@all",
            "~other &* +@all (~*_&*_+get)",
            "",
        ],
        every=4,
        others=pytest.mark.slow,
    ),
)
def test_native_scripts_match_interpreter_for_restricted_user(rules: str) -> None:
    for seed in range(6):
        assert_native_matches_interpreter(
            as_user(rules, string_steps(seed) + hash_steps(seed)), levels.NEWEST
        )


@pytest.mark.parametrize(
    ("level", "is_native"), [(levels.RELEASE_0_6, False), (levels.RELEASE_0_7, True)]
)
@pytest.mark.parametrize(
    "script", [Eval(SCRIPTS[0], (K,), (b"me",)), Eval(TAKES, (HASH,), (b"5", b"me"))]
)
def test_restricted_user_bypasses_interpreter_when_patched(
    script: Eval, level: int, is_native: bool
) -> None:
    with patch.object(Program, "run", autospec=True, side_effect=Program.run) as run:
        outcome_of(as_user(APPLICATION, [(0, [script])]), level)
    assert run.called is not is_native


@pytest.mark.parametrize(
    ("level", "channels", "is_native"),
    [
        (levels.RELEASE_0_10, "&chan*", False),
        (levels.RELEASE_0_12, "&chan*", True),
        (levels.RELEASE_0_12, "&other", False),
    ],
)
def test_unlock_needs_only_its_own_channel_when_patched(
    level: int, channels: str, is_native: bool
) -> None:
    unlock = Eval(RELEASES, (HASH, CHANNEL, LATCH), (b"0", b"5", b"me", b"PUBLISH", b"5"))
    with patch.object(Program, "run", autospec=True, side_effect=Program.run) as run:
        outcome_of(as_user(f"~* {channels} +@all", [(0, [unlock])]), level)
    assert run.called is not is_native


def test_restricted_user_with_extra_keys_is_interpreted_when_patched() -> None:
    script = Eval(SCRIPTS[0], (K,) * 4, (b"me",))
    with patch.object(Program, "run", autospec=True, side_effect=Program.run) as run:
        outcome_of(as_user(APPLICATION, [(0, [script])]), levels.NEWEST)
    assert run.called


@pytest.mark.parametrize(
    "source",
    [
        *REDIS_PY,
        'if redis.call("GET",KEYS[1])==ARGV[1] then return redis.call("DEL",KEYS[1]) else return 0 end',
        """-- Redlock
        if (redis.call("get", KEYS[1]) == ARGV[1]) then
            return redis.call("pexpire", KEYS[1], ARGV[2]);
        else
            return 0;
        end;""",
        """local val = redis.call("GET", KEYS[1])
        if val == ARGV[1] then
            return redis.call("DEL", KEYS[1])
        elseif val == false then
            return -1
        else
            return 0
        end""",
    ],
)
def test_library_scripts_are_recognized_despite_formatting(source: str) -> None:
    assert Program(source.encode()).fingerprint in NATIVE_BY_SHAPE


@pytest.mark.parametrize(
    "source",
    [
        "if redis.call('get', KEYS[1]) ~= ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
        "if redis.call('get', KEYS[2]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 1 end",
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return '0'",
        "if redis.call('get', KEYS[1]) == 'ARGV' then return redis.call('del', KEYS[1]) else return 0 end",
        "if redis.pcall('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0",
        """local ARGV = {}
        if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0""",
        """local a, b = redis.call('get', KEYS[1])
        if not b or b ~= ARGV[1] then return 0 end redis.call('del', KEYS[1]) return 1""",
    ],
)
def test_script_with_different_behavior_is_not_recognized(source: str) -> None:
    assert Program(source.encode()).fingerprint not in NATIVE_BY_SHAPE


def test_native_release_grants_lock_to_waiter() -> None:
    table = new_table()
    table.apply(1, 1000, [SetString(K, b"me")])
    table.apply(
        2, 1000, [Acquire(K, b"you", 900, options=AcquireOptions(wait_ms=500, blocking=True))]
    )
    table.apply(3, 1000, [Eval(SCRIPTS[0], (K,), (b"me",))])
    assert evaluate(table, GetLock(K), 1000).owner == b"you"


@pytest.mark.parametrize("seed", range(20))
def test_dry_run_of_native_script_matches_apply(seed: int) -> None:
    """The leader dry-runs scripts that are likely to be rejected before it logs them."""
    table = new_table()
    trial = DryRun(table)
    index, stamp_ms, answered = 1, 1000, 0
    for later_ms, operations in hash_steps(seed):
        stamp_ms += later_ms
        for operation in operations:
            table.apply(index, stamp_ms, [])
            trial.start_entry(TimestampMs(stamp_ms))
            tried = trial.try_apply(operation)
            [outcome] = table.apply(index, stamp_ms, [operation])
            index += 1
            if tried is not None:
                answered += 1
                assert tried == outcome
    assert answered
