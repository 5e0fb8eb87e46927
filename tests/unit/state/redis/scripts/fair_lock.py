"""A fair lock modeled on Redisson's: its scripts, and a replica with many waiters."""

from resplock import levels
from resplock.operations import ListPush, ZAdd
from resplock.types import lock_name
from tests.unit.state.harness import Replica

FAIR_SCRIPTS = [
    """
    local now = tonumber(ARGV[2])
    while true do
        local first = redis.call('lindex', KEYS[2], 0)
        if first == false or tonumber(redis.call('zscore', KEYS[3], first)) > now then
            break
        end
        redis.call('zrem', KEYS[3], first)
        redis.call('lpop', KEYS[2])
    end
    local first = redis.call('lindex', KEYS[2], 0)
    if redis.call('exists', KEYS[1]) == 0 and (not first or first == ARGV[1]) then
        redis.call('lpop', KEYS[2])
        redis.call('zrem', KEYS[3], ARGV[1])
        for _, waiter in ipairs(redis.call('zrange', KEYS[3], 0, -1)) do
            redis.call('zincrby', KEYS[3], -5, waiter)
        end
        redis.call('hset', KEYS[1], ARGV[1], 1)
        return nil
    end
    if redis.call('zadd', KEYS[3], now + 30, ARGV[1]) == 1 then
        redis.call('rpush', KEYS[2], ARGV[1])
    end
    return redis.call('lrange', KEYS[2], 0, -1)
    """,
    "return redis.call('hdel', KEYS[1], ARGV[1])",
    "redis.call('zrem', KEYS[3], ARGV[1]) return redis.call('lrem', KEYS[2], 0, ARGV[1])",
]
"""Acquire, release and cancel. The keys are the lock, the queue and the waiters' timeouts."""

QUEUE, TIMES = lock_name(0, b"q"), lock_name(0, b"t")


def replica_with_waiters(count: int, level: int = levels.NEWEST) -> Replica:
    """Return a table in which the given number of clients wait for a fair lock that is free."""
    replica = Replica(level)
    waiters = [b"%d" % number for number in range(count)]
    for begin in range(0, count, 500):
        some = waiters[begin : begin + 500]
        replica.apply(ListPush(QUEUE, tuple(some)))
        replica.apply(ZAdd(TIMES, tuple([(900.0, each) for each in some])))
    return replica
