"""Native implementations of well-known scripts behave exactly like the interpreter."""

from __future__ import annotations

import re
from random import Random
from unittest.mock import patch

import pytest
from msgspec.structs import replace
from redis.lock import Lock

from resplock import levels
from resplock.acl.permissions import with_script_commands
from resplock.acl.rules import apply_rules
from resplock.operations import (
    AclSetUser,
    Acquire,
    AcquireOptions,
    Answer,
    Del,
    Eval,
    GetLock,
    HSet,
    LockEvent,
    Operation,
    RemoveElements,
    Renew,
    SetString,
    User,
)
from resplock.resp.access import COMMAND_CATALOG, SCRIPT_CALLABLE_COMMANDS
from resplock.script import Program
from resplock.state.dry_run import DryRun
from resplock.state.queries import evaluate
from resplock.state.redis import scripts
from resplock.state.redis.native import NATIVE_BY_SHAPE
from resplock.state.redis.native_hashes import NATIVE_SCRIPTS as HASH_LOCKS
from resplock.state.redis.native_strings import NATIVE_SCRIPTS as STRING_LOCKS
from resplock.state.snapshots import TableSnapshot
from resplock.types import TimestampMs, lock_name
from tests.framework.tiers import sampled
from tests.unit.state.harness import new_table

K, OTHER = lock_name(0, b"k"), lock_name(1, b"k")
REDIS_PY = [Lock.LUA_RELEASE_SCRIPT, Lock.LUA_EXTEND_SCRIPT, Lock.LUA_REACQUIRE_SCRIPT]
SCRIPTS = [source.encode() for source in [*(source for source, _ in STRING_LOCKS), *REDIS_PY]]

TTLS = [b" 7 ", b"0x10", b"1e2", b"1.5", b"0", b"-3", b"x", b"", b"inf", b"9" * 19]
NAMES = [(), (OTHER,), (K, OTHER)]
Steps = list[tuple[int, list[Operation]]]


def steps(seed: int) -> Steps:
    """Return random writes and scripts on one lock, as (elapsed ms, operations)."""
    chance = Random(seed)
    return [
        (chance.choice([0, 0, 1, 3, 9]), [_operation(chance) for _ in range(chance.randint(1, 3))])
        for _ in range(40)
    ]


def _operation(chance: Random) -> Operation:
    owner = chance.choice([b"me", b"me", b"you"])
    if chance.random() < 0.6:
        ttl = chance.choice([b"5", b"20", chance.choice(TTLS)])
        arguments = (owner, ttl, chance.choice([b"0", b"0", b"1", b""]))
        if chance.random() < 0.2:
            arguments = arguments[: chance.randint(0, 2)]
        names = chance.choice(NAMES) if chance.random() < 0.1 else (K,)
        is_reader = chance.random() < 0.1
        return Eval(chance.choice(SCRIPTS), names, arguments, read_only=is_reader)
    return chance.choice(
        [
            SetString(K, owner, chance.choice([0, 5, 20])),
            SetString(K, owner, 20, "NX"),
            Acquire(K, owner, 5, options=AcquireOptions(shared=True)),
            Acquire(K, owner, 20, options=AcquireOptions(delay_ms=4)),
            Acquire(K, owner, 0, options=AcquireOptions(wait_ms=20, blocking=True)),
            Renew(K, owner, 3),
            Del(K),
            Del(K),
        ]
    )


HASH, CHANNEL, LATCH = (lock_name(0, each) for each in (b"hash", b"channel", b"latch"))
TAKES, RELEASES = (source.encode() for source, _ in HASH_LOCKS)


def hash_steps(seed: int) -> Steps:
    """Return random writes and Redisson scripts on a hash lock."""
    chance = Random(seed)
    return [
        (
            chance.choice([0, 0, 1, 5]),
            [_hash_operation(chance) for _ in range(chance.randint(1, 3))],
        )
        for _ in range(60)
    ]


def _hash_operation(chance: Random) -> Operation:
    holder = chance.choice([b"me", b"me", b"you"])
    ttl, latch_ttl = (chance.choice([b"5", b"20", b"20", chance.choice(TTLS)]) for _ in range(2))
    kind = chance.random()
    if kind < 0.4:
        arguments = (ttl, holder) if chance.random() < 0.95 else (ttl,)
        names = (HASH,) if chance.random() < 0.97 else ()
        return Eval(TAKES, names, arguments, read_only=chance.random() < 0.03)
    if kind < 0.8:
        publish = chance.choice([b"PUBLISH", b"PUBLISH", b"publish", b"SPUBLISH", b"GET", b"X"])
        names = (HASH, CHANNEL, LATCH)[: 3 if chance.random() < 0.97 else 2]
        return Eval(RELEASES, names, (b"0", ttl, holder, publish, latch_ttl))
    return chance.choice(
        [
            Del(LATCH),
            Del(LATCH),
            Del(HASH),
            SetString(LATCH, chance.choice([b"1", b"1.7", b"x"]), 20),
            SetString(HASH, b"text", 5),
            HSet(HASH, (holder, chance.choice([b"2", b"x", b"9223372036854775807"]))),
            HSet(HASH, (b"mode", b"write")),
            RemoveElements(HASH, "hash", (holder,)),
            Acquire(HASH, holder, 5),
            Acquire(HASH, holder, 0, options=AcquireOptions(wait_ms=20, blocking=True)),
            Acquire(LATCH, holder, 5, options=AcquireOptions(delay_ms=4)),
        ]
    )


def outcome_of(
    sequence: Steps, level: int
) -> tuple[list[list[Answer]], list[list[LockEvent]], list[bytes]]:
    table = new_table(level)
    table.collects_events = True
    index, stamp_ms = 1, 1000
    outcomes, events = [], []
    for later_ms, operations in sequence:
        stamp_ms += later_ms
        outcomes.append(table.apply(index, stamp_ms, operations))
        events.append(list(table.events))
        index += len(operations)
    return outcomes, events, list(iter(TableSnapshot(table).next_chunk, None))


@pytest.mark.standard
@pytest.mark.parametrize("seed", range(40))
@pytest.mark.parametrize("level", [levels.FIRST, levels.NEWEST])
def test_native_string_scripts_match_interpreter(seed: int, level: int) -> None:
    assert_equal(steps(seed), level)


@pytest.mark.standard
@pytest.mark.parametrize("seed", range(60))
def test_native_hash_scripts_match_interpreter(seed: int) -> None:
    assert_equal(hash_steps(seed), levels.NEWEST)


def as_user(rules: str, sequence: Steps) -> Steps:
    """Create a user with these rules, and let that user run all scripts."""
    words = [word.replace("_", " ").encode() for word in rules.split()]
    user = with_script_commands(
        apply_rules(User(b"app"), words, COMMAND_CATALOG), SCRIPT_CALLABLE_COMMANDS
    )
    return [(0, [AclSetUser(user, 0)])] + [
        (
            later_ms,
            [replace(each, user=b"app") if type(each) is Eval else each for each in operations],
        )
        for later_ms, operations in sequence
    ]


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
            "~other &* +@all (~*_&*_+get)",
            "",
        ],
        every=4,
        others=pytest.mark.slow,
    ),
)
def test_native_scripts_match_interpreter_for_restricted_user(rules: str) -> None:
    for seed in range(6):
        assert_equal(as_user(rules, steps(seed) + hash_steps(seed)), levels.NEWEST)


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


def test_restricted_user_with_extra_keys_is_interpreted_when_patched() -> None:
    script = Eval(SCRIPTS[0], (K,) * 4, (b"me",))
    with patch.object(Program, "run", autospec=True, side_effect=Program.run) as run:
        outcome_of(as_user(APPLICATION, [(0, [script])]), levels.NEWEST)
    assert run.called


def assert_equal(sequence: Steps, level: int = levels.NEWEST) -> None:
    with patch.object(scripts, "NATIVE_BY_SHAPE", {}):
        interpreted = outcome_of(sequence, level)
    assert outcome_of(sequence, level) == interpreted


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
