"""Random calls of the scripts that have native implementations, compared with the interpreter."""

from random import Random
from unittest.mock import patch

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
    HSet,
    LockEvent,
    Operation,
    RemoveElements,
    Renew,
    SetString,
    User,
)
from resplock.resp.access import COMMAND_CATALOG, SCRIPT_CALLABLE_COMMANDS
from resplock.state.redis import scripts
from resplock.state.redis.native_hashes import NATIVE_SCRIPTS as HASH_LOCKS
from resplock.state.redis.native_strings import NATIVE_SCRIPTS as STRING_LOCKS
from resplock.state.snapshots import TableSnapshot
from resplock.types import lock_name
from tests.unit.state.harness import new_table

K, OTHER = lock_name(0, b"k"), lock_name(1, b"k")
REDIS_PY = [Lock.LUA_RELEASE_SCRIPT, Lock.LUA_EXTEND_SCRIPT, Lock.LUA_REACQUIRE_SCRIPT]
SCRIPTS = [source.encode() for source in [*(source for source, _ in STRING_LOCKS), *REDIS_PY]]

TTLS = [b" 7 ", b"0x10", b"1e2", b"1.5", b"0", b"-3", b"x", b"", b"inf", b"9" * 19]
NAMES = [(), (OTHER,), (K, OTHER)]
type Steps = list[tuple[int, list[Operation]]]


def string_steps(seed: int) -> Steps:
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
"""The scripts that acquire and release Redisson's RLock."""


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


def user_with(rules: str) -> AclSetUser:
    """Return the operation that creates the user `app`. In a selector, `_` stands for a space."""
    words = [word.replace("_", " ") if word[0] == "(" else word for word in rules.split()]
    user = apply_rules(User(b"app"), [word.encode() for word in words], COMMAND_CATALOG)
    return AclSetUser(with_script_commands(user, SCRIPT_CALLABLE_COMMANDS), 0)


def as_user(rules: str, sequence: Steps) -> Steps:
    """Create a user with these rules, and let that user run all scripts."""
    return [(0, [user_with(rules)])] + [
        (
            later_ms,
            [replace(each, user=b"app") if type(each) is Eval else each for each in operations],
        )
        for later_ms, operations in sequence
    ]


def outcome_of(
    sequence: Steps, level: int
) -> tuple[list[list[Answer]], list[list[LockEvent]], list[bytes]]:
    """Apply the steps to a new table. Return the replies, the events and the final snapshot."""
    table = new_table(level)
    table.collects_events = table.collects_command_events = True
    index, stamp_ms = 1, 1000
    outcomes, events = [], []
    for later_ms, operations in sequence:
        stamp_ms += later_ms
        outcomes.append(table.apply(index, stamp_ms, operations))
        events.append(list(table.events))
        index += len(operations)
    return outcomes, events, list(iter(TableSnapshot(table).next_chunk, None))


def assert_native_matches_interpreter(sequence: Steps, level: int = levels.NEWEST) -> None:
    with patch.object(scripts, "NATIVE_BY_SHAPE", {}):
        interpreted = outcome_of(sequence, level)
    native = outcome_of(sequence, level)
    for part, ours, expected in zip(
        ("replies", "events", "snapshot"), native, interpreted, strict=True
    ):
        for position, (one, other) in enumerate(zip(ours, expected, strict=True)):
            assert one == other, f"{part}[{position}]: native {one!r}, interpreted {other!r}"
