"""Lock libraries' scripts on hashes, lists and sorted sets, compared with a real redis-server.

The scripts are modeled on those of Redisson and Symfony Lock. Key a is always a hash, b a list and c a
sorted set.
"""

from random import Random

import hiredis
import pytest

from tests.framework.redis_process import RedisProcess
from tests.unit.state.redis.scripts.fair_lock import FAIR_SCRIPTS
from tests.unit.state.redis.scripts.redis_comparison import TableAndRedis, replies_match

KEYS = [b"a", b"b", b"c"]
OWNERS = [b"me:1", b"you:2", b"them:3"]
STEPS = 60

REENTRANT = [
    """
    if redis.call('exists', KEYS[1]) == 0 or redis.call('hexists', KEYS[1], ARGV[1]) == 1 then
        redis.call('hincrby', KEYS[1], ARGV[1], 1)
        redis.call('pexpire', KEYS[1], 500000)
        return nil
    end
    return redis.call('pttl', KEYS[1])
    """,
    """
    if redis.call('hexists', KEYS[1], ARGV[1]) == 0 then
        return nil
    end
    if redis.call('hincrby', KEYS[1], ARGV[1], -1) > 0 then
        redis.call('pexpire', KEYS[1], 500000)
        return 0
    end
    redis.call('del', KEYS[1])
    redis.call('publish', 'released', '0')
    return 1
    """,
]
RATE = [
    """
    local now, limit, released = tonumber(ARGV[2]), 4, 0
    for _, permit in ipairs(redis.call('zrangebyscore', KEYS[3], 0, now - 20)) do
        local owner, count = struct.unpack('Bc0I', permit)
        released = released + count
    end
    redis.call('zremrangebyscore', KEYS[3], 0, now - 20)
    local free = (redis.call('hget', KEYS[1], 'free') or limit) + released
    local wanted = now % 3
    if free < wanted then
        redis.call('hset', KEYS[1], 'free', free)
        return redis.call('zrange', KEYS[3], 0, 0, 'withscores')
    end
    redis.call('zadd', KEYS[3], now, struct.pack('Bc0I', string.len(ARGV[1]), ARGV[1], wanted))
    redis.call('hset', KEYS[1], 'free', free - wanted)
    return nil
    """,
]
READERS = [
    """
    redis.call('zremrangebyscore', KEYS[3], '-inf', ARGV[2])
    if redis.call('zscore', KEYS[3], ARGV[1]) then
        if not redis.call('zscore', KEYS[3], '__write__') and redis.call('zcard', KEYS[3]) > 1 then
            return false
        end
    elseif redis.call('zcount', KEYS[3], '-inf', '+inf') > 0 then
        return false
    end
    redis.call('zadd', KEYS[3], ARGV[2] + 15, ARGV[1])
    redis.call('zadd', KEYS[3], ARGV[2] + 15, '__write__')
    return redis.call('zrevrange', KEYS[3], 0, 0, 'withscores')[2]
    """,
    """
    if redis.call('type', KEYS[3]).ok == 'zset' and redis.call('zscore', KEYS[3], '__write__') then
        return false
    end
    return redis.call('zadd', KEYS[3], ARGV[2] + 15, ARGV[1])
    """,
    "return redis.call('zrem', KEYS[3], ARGV[1], '__write__')",
]
READ_ALL_KEYS = b"""return {
    redis.call('hgetall', KEYS[1]), redis.call('lrange', KEYS[2], 0, -1),
    redis.call('zrange', KEYS[3], 0, -1, 'withscores'), redis.call('pttl', KEYS[1])
}"""


@pytest.mark.parametrize(
    "scripts",
    [REENTRANT, FAIR_SCRIPTS, RATE, READERS],
    ids=["reentrant lock", "fair lock", "rate limiter", "readers and writers"],
)
def test_collection_scripts_match_redis(scripts: list[str], redis: RedisProcess) -> None:
    chance = Random(len(scripts))
    replies = set()
    with redis.connect() as link:
        servers = TableAndRedis(link)
        for step in range(STEPS):
            script = chance.choice(scripts).encode()
            arguments = [chance.choice(OWNERS), b"%d" % (100 + 2 * step)]
            ours, theirs = servers.run(script, KEYS, arguments)
            assert replies_match(ours, theirs), (ours, theirs, script, arguments)
            assert not isinstance(ours, hiredis.ReplyError), ours
            replies.add(repr(ours))
            ours, theirs = servers.run(READ_ALL_KEYS, KEYS, [])
            assert replies_match(ours, theirs), (ours, theirs, script, arguments)
    assert len(replies) > 1, "the sequence shows nothing"
