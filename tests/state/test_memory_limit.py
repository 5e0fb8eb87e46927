"""The memory estimate, and which commands get -OOM at the limit."""

from __future__ import annotations

import random
from typing import Any

import pytest

from resplock import limits
from resplock import operations as ops
from resplock.state import snapshots
from resplock.state.memory import OUT_OF_MEMORY
from resplock.types import NodeId, lock_name
from tests.sim import library_scripts as library
from tests.state.test_undo import Replica, prepared, steps_of
from tests.state.twin import image

LOCK, OTHER, CHANNEL, LATCH = [lock_name(0, each) for each in (b"l", b"o", b"c", b"latch")]
WAIT = ops.AcquireOptions(wait_ms=60_000, blocking=False)
SIGNAL_AND_UNLOCK = b"""
    redis.call('del', KEYS[2]) redis.call('lpush', KEYS[2], 1) return redis.call('del', KEYS[1])
"""


def limit_to(replica: Replica, size: int, *, is_default: bool = False) -> None:
    replica.apply(ops.SetMemoryLimits((ops.NodeMemoryLimit(NodeId("n1"), size, is_default),)))


def script(source: bytes, names: tuple[Any, ...], *arguments: bytes) -> ops.Eval:
    return ops.Eval(script=source, names=names, arguments=arguments)


def redisson_unlock(latch: Any = LATCH) -> ops.Eval:
    return script(
        library.RELEASE, (LOCK, CHANNEL, latch), b"0", b"9000", b"me", b"PUBLISH", b"9000"
    )


@pytest.mark.parametrize("seed", range(20))
def test_rejected_commands_change_nothing_and_restored_replicas_agree(seed: int) -> None:
    rng = random.Random(seed)
    replica = prepared(rng)
    limit_to(replica, max(replica.table.memory.used_bytes, 1))
    for step in steps_of(rng):
        before = image(replica.table)
        restored = snapshots.restore(iter(before))
        assert restored.memory.used_bytes == replica.table.memory.used_bytes
        restored.apply(replica.index, replica.stamp_ms, [])
        replica.table.apply(replica.index, replica.stamp_ms, [])
        before = image(replica.table)
        [expected] = restored.apply(replica.index, replica.stamp_ms, [step])
        [outcome] = replica.apply(step)
        assert (outcome == OUT_OF_MEMORY) == (expected == OUT_OF_MEMORY)
        if outcome == OUT_OF_MEMORY and not isinstance(step, ops.Eval):
            assert image(replica.table) == before
        replica.table.check()


def test_one_entry_overshoots_by_at_most_one_command_and_deleting_recovers() -> None:
    replica = Replica()
    limit_to(replica, 100_000)
    names = [lock_name(0, b"%d" % number) for number in range(50)]
    outcomes = replica.apply(*[ops.SetString(name, bytes(10_000)) for name in names])
    assert outcomes == [ops.Done()] * 10 + [OUT_OF_MEMORY] * 40
    assert replica.apply(ops.Del(names[0]), ops.SetString(OTHER, b"v"))[1] == ops.Done()


def test_locks_are_kept_freed_and_handed_over_at_the_limit() -> None:
    replica = Replica()
    replica.apply(ops.Acquire(LOCK, b"me", 9000), ops.Acquire(LOCK, b"you", 9000, options=WAIT))
    limit_to(replica, 1)
    new = (ops.Acquire(OTHER, b"me", 9000), ops.Acquire(LOCK, b"late", 9000, options=WAIT))
    assert replica.apply(*new) == [OUT_OF_MEMORY] * 2
    outcomes = replica.apply(
        ops.Acquire(LOCK, b"other", 9000),
        ops.Acquire(LOCK, b"me", 9000, request=b"again"),
        ops.Renew(LOCK, b"me", ttl_ms=9000),
        ops.SetString(lock_name(0, b"l:once:today"), b"1", 9000),
        ops.Release(LOCK, b"me"),
    )
    assert list(map(type, outcomes)) == [ops.Held, ops.Granted, ops.Renewed, ops.Done, ops.Released]
    lock = replica.table.locks.get(LOCK)
    assert lock is not None
    assert lock.holds[0].owner == b"you"
    assert replica.apply(ops.SetString(lock_name(0, b"o:once:x"), b"1", 9000)) == [OUT_OF_MEMORY]


def test_library_scripts_release_but_do_not_acquire_at_the_limit() -> None:
    replica = Replica()
    acquire = script(library.TAKE, (LOCK,), b"9000", b"me")
    replica.apply(acquire, acquire, ops.SetString(OTHER, b"me"))
    limit_to(replica, 1)
    outcomes = replica.apply(
        script(library.RENEW, (LOCK,), b"9000", b"me"),
        redisson_unlock(),
        redisson_unlock(lock_name(0, b"second")),
        script(SIGNAL_AND_UNLOCK, (OTHER, CHANNEL)),
    )
    assert [each.resp2 for each in outcomes] == [b":1\r\n", b":0\r\n", b":1\r\n", b":1\r\n"]
    assert (
        replica.apply(acquire, script(library.READ, (LOCK,), b"9000", b"me")) == [OUT_OF_MEMORY] * 2
    )
    replica.table.check()


def test_scripts_stop_at_the_ceiling() -> None:
    replica = Replica()
    replica.apply(ops.SetString(LOCK, b"0"))
    limit_to(replica, 1)
    ceiling_bytes = replica.table.memory.used_bytes + limits.MEMORY_RESERVE_BYTES_MIN
    leak = b"redis.call('incr', KEYS[1]) redis.call('set', KEYS[2], ARGV[1])"
    outcomes = replica.apply(
        *[script(leak, (LOCK, lock_name(0, b"%d" % each)), bytes(60_000)) for each in range(20)]
    )
    assert outcomes.count(OUT_OF_MEMORY) == 3
    assert replica.table.memory.used_bytes <= ceiling_bytes


def test_a_default_that_is_already_exceeded_waits_for_an_operator() -> None:
    replica = Replica()
    replica.apply(ops.SetString(LOCK, bytes(5000)))
    limit_to(replica, 1000, is_default=True)
    assert not replica.table.memory.is_full
    limit_to(replica, 1000)
    assert replica.table.memory.is_full
