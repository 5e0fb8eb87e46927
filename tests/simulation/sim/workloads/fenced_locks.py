"""Redisson's fenced locks, whose token keys are reclaimed near the memory limit, and I57 and I62."""

import random
from collections.abc import Iterator
from contextlib import contextmanager

from resplock import operations as ops
from resplock.state.table import LockTable
from resplock.types import LockName, key_of, lock_name
from tests.simulation.sim.environment.world import Violation

TOKEN_PREFIX = lock_name(0, b"redisson_lock_token:{filler/")
_LOCKS = [lock_name(0, b"filler/fenced/%d" % number) for number in range(20)]
_TOKENS = {name: lock_name(0, b"redisson_lock_token:{%b}" % key_of(name)) for name in _LOCKS}
_ACQUIRE = b"redis.call('incr', KEYS[2]) redis.call('hincrby', KEYS[1], 'me', 1)"
"""It sets no TTL: the reference model does not see the flood, so an expiry would take its budget unseen."""
_CATCH_UP = (
    b"""
redis.call('del', KEYS[1]) redis.call('incr', KEYS[2]) redis.call('incrby', KEYS[2], ARGV[1])
local imported = redis.call('get', KEYS[2])
%b
return {imported, redis.call('get', KEYS[2])}
"""
    % _ACQUIRE
)
"""Imports a counter that is barely ahead of the cluster, acquires the free lock, and returns both tokens."""


def draw(rng: random.Random) -> ops.Operation:
    """Return a lock, an unlock, or the import of a counter that is ahead of the cluster."""
    name, roll = rng.choice(_LOCKS), rng.random()
    if roll < 0.05:
        return ops.SetString(_TOKENS[name], b"%d" % (1 << 60))
    if roll < 0.1:
        return ops.Eval(_CATCH_UP, (name, _TOKENS[name]), (b"2" if roll < 0.08 else b"3",))
    return ops.Eval(_ACQUIRE, (name, _TOKENS[name])) if roll < 0.6 else ops.Del(name)


def check_token(operation: ops.Operation, outcome: object) -> None:
    """I62: check that a new holder's token exceeds the imported counter."""
    match operation, outcome:
        case ops.Eval(source), ops.ScriptReply(reply) if source == _CATCH_UP:
            imported, token = map(int, reply.split()[2::2])
            if token <= imported:
                raise Violation(f"I62: a new holder got token {token} after {imported}")


@contextmanager
def checking_reclaims(table: LockTable, limit_bytes: int) -> Iterator[None]:
    """I57: check which token keys the block deletes. It must run no command."""
    tokens: dict[LockName, int] = {}
    unused: list[LockName] = []
    for name, key in _TOKENS.items():
        if (found := table.locks.get(key)) is not None:
            tokens[key] = int(found.holds[0].owner)
            if table.locks.get(name) is None and tokens[key] <= table.last_version:
                unused.append(key)
    is_near = 0 < limit_bytes * 70 // 100 <= table.memory.used_bytes
    if not is_near:
        unused.clear()
    unused.sort(key=lambda key: (tokens[key], key))
    yield
    deleted = {key for key in tokens if table.locks.get(key) is None}
    if deleted != set(unused[: len(deleted)]):
        raise Violation(
            f"I57: {sorted(deleted)} were reclaimed, but the oldest unused keys are {unused}"
        )
    if len(deleted) < len(unused) and table.memory.used_bytes >= limit_bytes:
        raise Violation(f"I57: {unused[-1]!r} is kept at the memory limit")
