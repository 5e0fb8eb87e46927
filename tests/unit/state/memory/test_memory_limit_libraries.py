"""At the memory limit, every supported lock library can renew and release locks, but not acquire new ones.

The scripts have the same writes as those of the libraries in docs/compatibility.md. In every command, `KEY`
stands for the lock's name, and `#` for a number that is unique to the call.
"""

from __future__ import annotations

from itertools import count
from typing import Any, NamedTuple

import pytest
from redis.lock import Lock

from resplock import levels
from resplock import operations as ops
from resplock.resp.commands import find
from resplock.state.components.memory import OUT_OF_MEMORY
from resplock.state.redis import native_hashes, native_read_locks, native_strings
from resplock.state.redis.native import NATIVE_BY_SHAPE
from resplock.types import lock_name
from tests.simulation.sim.workloads import library_scripts as sim
from tests.unit.script import test_lock_library_scripts as common
from tests.unit.state.memory.test_memory_limit import LOCK, leak, limit_to
from tests.unit.state.scripts import test_library_scripts as strings
from tests.unit.state.scripts.test_undo import Replica

Command = tuple[Any, ...]


class Library(NamedTuple):
    """A library's commands. A command that is a list of commands is a transaction."""

    acquires: list[Command]
    renewals: list[Command]
    releases: list[Command | list[Command]]
    """One for each acquire."""
    leftovers: tuple[str, ...] = ()
    """The keys, besides latches, that exist after the last release."""


def run(source: str | bytes, keys: str, arguments: str) -> Command:
    return ("EVAL", source, len(keys.split()), *keys.split(), *arguments.split())


SET_NX = ("SET", "KEY", "me", "NX", "PX", 9000)
DELETE = run(common.COMPARE_AND_DELETE, "KEY", "me")
PEXPIRE = run(common.COMPARE_AND_PEXPIRE, "KEY", "me 9000")

IF_MINE = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end "
PYTHON_REDIS_LOCK_RELEASE = f"""{IF_MINE}
    redis.call('del', KEYS[2]) redis.call('lpush', KEYS[2], 1) redis.call('pexpire', KEYS[2], 1000)
    return redis.call('del', KEYS[1])
"""
WALRUS_RELEASE = f"""{IF_MINE}
    redis.call('lpush', KEYS[2], 1) redis.call('ltrim', KEYS[2], 0, 0) return redis.call('del', KEYS[1])
"""
SPRING_PUB_SUB_RELEASE = (
    f"{IF_MINE} redis.call('unlink', KEYS[1]) redis.call('publish', ARGV[2], KEYS[1]) return 1"
)
FENCED_ACQUIRE = """
    redis.call('incr', KEYS[2]) redis.call('hincrby', KEYS[1], ARGV[1], 1)
    return redis.call('pexpire', KEYS[1], 9000)
"""
READ_ACQUIRE = """
    if not redis.call('hget', KEYS[1], 'mode') then redis.call('hset', KEYS[1], 'mode', 'read') end
    local key = KEYS[2] .. ':' .. redis.call('hincrby', KEYS[1], ARGV[1], 1)
    redis.call('set', key, 1) redis.call('pexpire', key, 9000)
    return redis.call('pexpire', KEYS[1], 9000)
"""
READ_RENEW = """
    for number = redis.call('hget', KEYS[1], ARGV[1]), 1, -1 do
        redis.call('pexpire', KEYS[2] .. ':' .. number, 9000)
    end
    return redis.call('pexpire', KEYS[1], 9000)
"""
WRITE_ACQUIRE = """
    if not redis.call('hget', KEYS[1], 'mode') then redis.call('hset', KEYS[1], 'mode', 'write') end
    redis.call('hincrby', KEYS[1], ARGV[1], 1) return redis.call('pexpire', KEYS[1], 9000)
"""
WRITE_RELEASE = """
    if redis.call('hincrby', KEYS[1], ARGV[1], -1) == 0 then
        redis.call('hdel', KEYS[1], ARGV[1])
        if redis.call('hlen', KEYS[1]) == 1 then redis.call('del', KEYS[1]) end
    end
    return redis.call('set', KEYS[2], 1, 'px', 9000)
"""
FAIR_ACQUIRE = """
    redis.call('lpop', KEYS[2]) redis.call('zrem', KEYS[3], ARGV[1])
    redis.call('hincrby', KEYS[1], ARGV[1], 1) return redis.call('pexpire', KEYS[1], 9000)
"""
PERMIT_ACQUIRE = (
    "redis.call('decrby', KEYS[2], 1) return redis.call('zadd', KEYS[1], 9000, ARGV[1])"
)
PERMIT_RELEASE = "redis.call('zrem', KEYS[1], ARGV[1]) return redis.call('incrby', KEYS[2], 1)"
MEMBER_ACQUIRE = """
    redis.call('zremrangebyscore', KEYS[1], '-inf', 0) redis.call('zadd', KEYS[1], 9000, ARGV[1])
    return redis.call('pexpire', KEYS[1], 9000)
"""
MEMBERS_ACQUIRE = """
    redis.call('zremrangebyscore', KEYS[1], '-inf', 0)
    redis.call('zadd', KEYS[1], ARGV[2], ARGV[1] .. '_0', ARGV[2], ARGV[1] .. '_1')
    return redis.call('pexpire', KEYS[1], 9000)
"""
MEMBERS_RELEASE = "return redis.call('zrem', KEYS[1], ARGV[1] .. '_0', ARGV[1] .. '_1')"
FUNNEL_ACQUIRE = """
    for index, value in pairs(redis.call('mget', unpack(KEYS))) do
        if not value then return redis.call('set', KEYS[index], ARGV[1], 'EX', 9) end
    end
"""
READER_ACQUIRE = "redis.call('sadd', KEYS[1], ARGV[1]) return redis.call('pexpire', KEYS[1], 9000)"

HASH_ACQUIRE = run(native_hashes.ACQUIRE_SCRIPT, "KEY", "9000 me")
HASH_RENEW = run(sim.RENEW, "KEY", "9000 me")
HASH_RELEASE = run(native_hashes.RELEASE_SCRIPT, "KEY channel latch#", "0 9000 me PUBLISH 9000")
TIMEOUTS = "KEY:me:rwlock_timeout"


def string_lock(acquire: Command, renew: Command, release: Any, *leftovers: str) -> Library:
    return Library([acquire], [renew], [release], leftovers)


LIBRARIES = {
    "redis-py, django-redis, celery-once, dogpile.cache, tooz": Library(
        [SET_NX],
        [
            run(Lock.LUA_EXTEND_SCRIPT, "KEY", "me 9000 0"),
            run(Lock.LUA_REACQUIRE_SCRIPT, "KEY", "me 9000"),
        ],
        [run(Lock.LUA_RELEASE_SCRIPT, "KEY", "me")],
    ),
    "Redlock ports, pottery, ShedLock, rueidislock": string_lock(SET_NX, PEXPIRE, DELETE),
    "Laravel": string_lock(SET_NX, run(strings.LARAVEL_REFRESH, "KEY", "me 9"), DELETE),
    "Laravel funnel": Library([run(FUNNEL_ACQUIRE, "KEY KEY2", "me")], [], [DELETE]),
    "RedLock.net": string_lock(SET_NX, run(strings.REDLOCK_NET_EXTEND, "KEY", "me 9000"), DELETE),
    "StackExchange.Redis": string_lock(SET_NX, ("PEXPIRE", "KEY", 9000), [("DEL", "KEY")]),
    "redsync": string_lock(
        SET_NX,
        run(strings.REDSYNC_TOUCH_OR_SET, "KEY", "me 9000"),
        run(common.REDSYNC_RELEASE, "KEY", "me"),
    ),
    "redlock-rb": string_lock(
        run(strings.REDLOCK_RB_LOCK, "KEY", "me 9000 yes"),
        run(strings.REDLOCK_RB_LOCK, "KEY", "me 9000 no"),
        DELETE,
    ),
    "node-redlock": string_lock(
        run(common.NODE_REDLOCK_ACQUIRE, "KEY KEY2", "me 9000"),
        run(strings.NODE_REDLOCK_EXTEND, "KEY KEY2", "me 9000"),
        run(common.NODE_REDLOCK_RELEASE, "KEY KEY2", "me"),
    ),
    "bsm/redislock": string_lock(
        run(strings.REDISLOCK_OBTAIN, "KEY", "me 2 9000"),
        run(strings.REDISLOCK_OBTAIN, "KEY", "me 2 9000"),
        run(strings.REDISLOCK_RELEASE, "KEY", "me"),
    ),
    "aioredlock": string_lock(
        run(common.AIOREDLOCK_SET, "KEY", "me 9000"),
        run(common.AIOREDLOCK_SET, "KEY", "me 9000"),
        run(strings.AIOREDLOCK_UNSET, "KEY", "me"),
    ),
    "sherlock": string_lock(
        run(common.SHERLOCK_ACQUIRE, "KEY", "me 9"),
        run(strings.SHERLOCK_RENEW, "KEY", "me 9"),
        DELETE,
    ),
    "Spring Integration": string_lock(
        run(common.SPRING_OBTAIN, "KEY", "me 9000"),
        run(common.SPRING_OBTAIN, "KEY", "me 9000"),
        run(SPRING_PUB_SUB_RELEASE, "KEY", "me channel"),
    ),
    "python-redis-lock": string_lock(
        SET_NX, PEXPIRE, run(PYTHON_REDIS_LOCK_RELEASE, "KEY signal", "me"), "signal"
    ),
    "walrus": Library([SET_NX], [], [run(WALRUS_RELEASE, "KEY event", "me")], ("event",)),
    "Redisson RLock": Library([HASH_ACQUIRE] * 2, [HASH_RENEW], [HASH_RELEASE] * 2),
    "Redisson RFencedLock": Library(
        [run(FENCED_ACQUIRE, "KEY token", "me")], [HASH_RENEW], [HASH_RELEASE], ("token",)
    ),
    "Redisson fair lock": Library(
        [run(FAIR_ACQUIRE, "KEY queue timeouts", "me")], [HASH_RENEW], [HASH_RELEASE]
    ),
    "Redisson read lock": Library(
        [run(READ_ACQUIRE, f"KEY {TIMEOUTS}", "me")] * 2,
        [run(READ_RENEW, f"KEY {TIMEOUTS}", "me")],
        [
            run(
                native_read_locks.RELEASE_SCRIPT,
                f"KEY channel {TIMEOUTS} KEY latch#",
                "0 me PUBLISH 9000",
            )
        ]
        * 2,
    ),
    "Redisson write lock": Library(
        [run(WRITE_ACQUIRE, "KEY", "me")] * 2,
        [HASH_RENEW],
        [run(WRITE_RELEASE, "KEY latch#", "me")] * 2,
    ),
    "Redisson RPermitExpirableSemaphore": Library(
        [run(PERMIT_ACQUIRE, "KEY permits", "me")],
        [("ZADD", "KEY", 9999, "me")],
        [run(PERMIT_RELEASE, "KEY permits", "me")],
        ("permits",),
    ),
    "Symfony write lock": Library(
        [run(sim.WRITE, "KEY", "9000 me")],
        [run(sim.WRITE, "KEY", "9000 me"), run(sim.EXTEND, "KEY", "9000 me")],
        [run(sim.UNLOCK, "KEY", "0 me")],
    ),
    "Symfony read lock": Library(
        [run(sim.READ, "KEY", "9000 me")],
        [run(sim.EXTEND, "KEY", "9000 me")],
        [run(sim.UNLOCK, "KEY", "0 me")],
    ),
    "semaphores of redis-semaphore and DistributedLock": Library(
        [run(MEMBER_ACQUIRE, "KEY", "me")],
        [run(MEMBER_ACQUIRE, "KEY", "me")],
        [("ZREM", "KEY", "me")],
    ),
    "MultiSemaphore of redis-semaphore": Library(
        [run(MEMBERS_ACQUIRE, "KEY", "me 1")],
        [run(MEMBERS_ACQUIRE, "KEY", "me 1700000000000")],
        [run(MEMBERS_RELEASE, "KEY", "me")],
    ),
    "DistributedLock read lock": Library(
        [run(READER_ACQUIRE, "KEY", "me")], [("PEXPIRE", "KEY", 9000)], [("SREM", "KEY", "me")]
    ),
    "redis-semaphore (Ruby)": Library(
        [("HSET", "KEY", 0, 1700000000)],
        [],
        [[("HDEL", "KEY", 0), ("LPUSH", "available", 0)]],
        ("available",),
    ),
}


def to_words(command: Command, key: str, number: int) -> list[bytes]:
    """Return a command's arguments, with `KEY` and `#` replaced outside of Lua code."""
    words = [each if isinstance(each, bytes) else str(each).encode() for each in command]
    start = {"EVAL": 2, "FUNCTION": 3, "SCRIPT": 3}.get(command[0], 1)
    words[start:] = [
        w.replace(b"KEY", key.encode()).replace(b"#", b"%d" % number) for w in words[start:]
    ]
    return words


class Server(Replica):
    """A state machine that takes commands as words."""

    def __init__(self, level: int = levels.NEWEST) -> None:
        super().__init__(level)
        self._numbers = count()

    def call(self, command: Command | list[Command], key: str = "lock") -> Any:
        if isinstance(command, list):
            return self.apply(ops.Exec(tuple(self.bind(each, key) for each in command)))[0]
        return self.apply(self.bind(command, key))[0]

    def bind(self, command: Command, key: str) -> Any:
        words = to_words(command, key, next(self._numbers))
        return find(words).bind(words, 0)

    def succeed(self, command: Command | list[Command]) -> None:
        outcome = self.call(command)
        assert not isinstance(outcome, ops.Rejected), command
        assert not (isinstance(outcome, ops.ScriptReply) and outcome.resp2[:1] == b"-"), outcome

    def fill(self) -> None:
        """Reach the limit, and use up the half of the reserve that is not only for releases."""
        self.apply(ops.HIncrBy(LOCK, b"count", 1))
        limit_to(self, 1)
        leak(self, b"redis.call('hincrby', KEYS[1], 'count', 1)", 0)

    def library_keys(self) -> set[bytes]:
        names = {name[1:] for name, _ in self.table.locks if name != LOCK}
        return {name for name in names if not name.startswith((b"key/", b"latch"))}


@pytest.fixture(params=["native", "interpreted"])
def server(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Server:
    if request.param == "interpreted":
        for shape in list(NATIVE_BY_SHAPE):
            monkeypatch.delitem(NATIVE_BY_SHAPE, shape)
    return Server()


@pytest.mark.parametrize("library", LIBRARIES.values(), ids=LIBRARIES)
def test_library_can_renew_and_release_but_not_acquire(library: Library, server: Server) -> None:
    for command in library.acquires:
        server.succeed(command)
    held = server.library_keys()
    server.fill()
    assert server.call(library.acquires[0], key="new") == OUT_OF_MEMORY
    for command in library.renewals:
        server.stamp_ms += 100
        server.succeed(command)
        lock = server.table.locks.get(lock_name(0, b"lock"))
        assert lock is not None
        assert not 0 < lock.next_deadline_ms < server.stamp_ms + 9000, "the TTL was not renewed"
    assert server.library_keys() == held
    for release in library.releases:
        server.succeed(release)
    assert server.library_keys() == {each.encode() for each in library.leftovers}
    assert server.call(library.acquires[0]) == OUT_OF_MEMORY
    server.table.check()


def test_every_native_string_script_works_at_the_limit(server: Server) -> None:
    server.fill()
    for source, _ in native_strings.NATIVE_SCRIPTS:
        limit_to(server, 1 << 30)
        server.succeed(("SET", "KEY", "me", "PX", 10))
        limit_to(server, 1)
        assert server.call(run(source, "KEY", "me 9000 1")) == ops.ScriptReply(b":1\r\n")


def test_semaphore_counter_can_gain_digit_at_limit(server: Server) -> None:
    server.succeed(("SET", "KEY", 9))
    server.fill()
    release = run("return redis.call('incrby', KEYS[1], 1000)", "KEY", "")
    assert server.call(release) == ops.ScriptReply(b":1009\r\n")


def test_portalocker_needs_memory_only_for_its_fencing_counter(server: Server) -> None:
    """The holder of a lock is the subscriber of a channel, which others probe with PUBLISH."""
    server.succeed(("SET", "KEY", 1))
    server.fill()
    server.succeed(("PUBLISH", "channel", "ping"))
    assert server.call(("INCR", "KEY")) == ops.Number(2)
    assert server.call(("INCR", "KEY"), key="new") == OUT_OF_MEMORY
    server.succeed(("INCRBY", "KEY", 7))
    assert server.call(("INCR", "KEY")) == OUT_OF_MEMORY, "the counter gains a digit"
