"""Lock libraries' scripts, compared with a real redis-server.

Each script is modeled on its library's; those of redis-py are the originals. Scripts that need lists,
hashes or sorted sets are in test_collection_scripts.py.
"""

import re
from collections.abc import Iterator
from random import Random
from typing import NamedTuple

import pytest
from redis.lock import Lock

from resplock.operations import SetString
from resplock.types import lock_name
from tests.framework.redis_process import RedisProcess
from tests.unit.script import lock_scripts
from tests.unit.state.redis.scripts.library_sources import (
    AIOREDLOCK_TTL,
    AIOREDLOCK_UNSET,
    INCREMENT_AND_EXPIRE,
    LARAVEL_REFRESH,
    NEXT_ID,
    NODE_REDLOCK_EXTEND,
    POTTERY_ACQUIRED,
    REDISLOCK_OBTAIN,
    REDISLOCK_RELEASE,
    REDLOCK_NET_EXTEND,
    REDLOCK_RB_LOCK,
    REDSYNC_TOUCH_OR_SET,
    RQ_SCHEDULER,
    RUEIDISLOCK_EXTEND,
    SHERLOCK_RENEW,
    SPRING_UNLOCK,
)
from tests.unit.state.redis.scripts.redis_comparison import TableAndRedis, replies_match

OWNERS = (b"me", b"you")
KEYS = (b"a", b"b", b"c")
TTL_MS = b"500000"
TTL_S = b"500"
STEPS = 30


class Script(NamedTuple):
    source: str
    arguments: tuple[bytes, ...] = ()
    """After the owner."""
    keys_max: int = 1
    owned: bool = True
    """Its first argument is the owner."""


LIBRARIES: dict[str, list[Script]] = {
    "redis-py": [
        Script(Lock.LUA_RELEASE_SCRIPT),
        Script(Lock.LUA_EXTEND_SCRIPT, (TTL_MS, b"0")),
        Script(Lock.LUA_EXTEND_SCRIPT, (TTL_MS, b"1")),
        Script(Lock.LUA_REACQUIRE_SCRIPT, (TTL_MS,)),
    ],
    "redlock-py, ShedLock, medallion, Laravel": [
        Script(lock_scripts.COMPARE_AND_DELETE),
        Script(lock_scripts.COMPARE_AND_PEXPIRE, (TTL_MS,)),
        Script(LARAVEL_REFRESH, (TTL_S,)),
        Script(LARAVEL_REFRESH, (b"0",)),
    ],
    "redlock-rb": [
        Script(REDLOCK_RB_LOCK, (TTL_MS, b"yes")),
        Script(REDLOCK_RB_LOCK, (TTL_MS, b"no")),
        Script(lock_scripts.LOCK_STATE),
        Script(lock_scripts.COMPARE_AND_DELETE),
    ],
    "redsync": [
        Script(lock_scripts.REDSYNC_RELEASE),
        Script(REDSYNC_TOUCH_OR_SET, (TTL_MS,)),
        Script(lock_scripts.COMPARE_AND_PEXPIRE, (TTL_MS,)),
    ],
    "RedLock.net": [
        Script(REDLOCK_NET_EXTEND, (TTL_MS,)),
        Script(lock_scripts.COMPARE_AND_DELETE),
    ],
    "node-redlock": [
        Script(lock_scripts.NODE_REDLOCK_ACQUIRE, (TTL_MS,), 3),
        Script(NODE_REDLOCK_EXTEND, (TTL_MS,), 3),
        Script(lock_scripts.NODE_REDLOCK_RELEASE, (), 3),
    ],
    "bsm/redislock": [
        Script(REDISLOCK_OBTAIN, (b"2", TTL_MS), 3),
        Script(REDISLOCK_RELEASE, (), 3),
        Script(lock_scripts.REDISLOCK_MIN_TTL, (), 3),
    ],
    "aioredlock": [
        Script(lock_scripts.AIOREDLOCK_SET, (TTL_MS,)),
        Script(AIOREDLOCK_UNSET),
        Script(AIOREDLOCK_TTL),
    ],
    "pottery": [
        Script(POTTERY_ACQUIRED),
        Script(lock_scripts.COMPARE_AND_DELETE),
        Script(NEXT_ID, (b"3",), owned=False),
        Script(NEXT_ID, (b"8",), owned=False),
    ],
    "sherlock": [
        Script(lock_scripts.SHERLOCK_ACQUIRE, (TTL_S,)),
        Script(lock_scripts.SHERLOCK_ACQUIRE, (b"None",)),
        Script(SHERLOCK_RENEW, (TTL_S,)),
        Script(SHERLOCK_RENEW, (b"None",)),
    ],
    "Spring Integration": [
        Script(lock_scripts.SPRING_OBTAIN, (TTL_MS,)),
        Script(SPRING_UNLOCK),
        Script(lock_scripts.COMPARE_AND_PEXPIRE, (TTL_MS,)),
    ],
    "rq": [Script(RQ_SCHEDULER, (TTL_S,)), Script(lock_scripts.COMPARE_AND_DELETE)],
    "rueidislock": [
        Script(RUEIDISLOCK_EXTEND, (b"4102444800000",)),
        Script(lock_scripts.LOCK_STATE),
    ],
    "limiters": [
        Script(INCREMENT_AND_EXPIRE, (b"1", TTL_S), owned=False),
        Script(INCREMENT_AND_EXPIRE, (b"-7", TTL_S), owned=False),
    ],
}


@pytest.fixture
def servers(redis: RedisProcess) -> Iterator[TableAndRedis]:
    with redis.connect() as link:
        yield TableAndRedis(link)


LOOK = b"""
    local found = {}
    for i, key in ipairs(KEYS) do
        found[i] = {redis.call('GET', key), redis.call('PTTL', key)}
    end
    return found
"""


@pytest.mark.parametrize("scripts", LIBRARIES.values(), ids=LIBRARIES.keys())
def test_library_scripts_match_redis(scripts: list[Script], servers: TableAndRedis) -> None:
    chance = Random(len(scripts))
    replies = set()
    for _ in range(STEPS):
        if chance.random() < 0.4:
            key, owner = chance.choice(KEYS), chance.choice(OWNERS)
            if scripts[0].owned:
                servers.apply(SetString(lock_name(0, key), owner, int(TTL_MS), "NX"))
                servers.ask(b"SET", key, owner, b"NX", b"PX", TTL_MS)
        script = chance.choice(scripts)
        keys = chance.sample(KEYS, chance.randint(1, script.keys_max))
        arguments = [chance.choice(OWNERS)] * script.owned + list(script.arguments)
        ours, theirs = servers.run(script.source.encode(), keys, arguments)
        assert replies_match(ours, theirs), (ours, theirs, script, keys, arguments)
        replies.add(re.sub(r"\d{3,}", "some time", repr(ours)))
        ours, theirs = servers.run(LOOK, list(KEYS), [])
        assert replies_match(ours, theirs), (ours, theirs, script, keys, arguments)
    assert len(replies) > 1, "the sequence shows nothing"
