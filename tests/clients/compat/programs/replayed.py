"""Replay the commands of lock libraries that cannot be fetched from the supported package registries.

usage: python replayed.py NAME

Each class sends one library's commands through redis-py, in the library's order. The scripts reimplement the
library's scripts.
"""

import sys
import uuid
from typing import Any

import redis
from locking import HOST, PORT, TTL_S, Library, run

RELEASE = """
if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end
"""
EXTEND = """
if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end
"""


class Replayed(Library):
    """A user with its own connection. `locks` has the token of each lock."""

    def __init__(self) -> None:
        super().__init__()
        self.client = redis.Redis(HOST, PORT, decode_responses=True)

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        token = str(uuid.uuid4())
        if not self.client.set(name, token, nx=True, px=round(ttl_s * 1000)):
            return False
        self.locks[name] = token
        return True

    def extend(self, name: str, ttl_s: float) -> None:
        assert self.client.eval(EXTEND, 1, name, self.locks[name], round(ttl_s * 1000)) == 1

    def release(self, name: str) -> None:
        self.client.eval(RELEASE, 1, name, self.locks[name])


class StackExchangeRedis(Replayed):
    """LockTake, LockExtend and LockRelease, which use transactions if the server lacks SET IFEQ."""

    def extend(self, name: str, ttl_s: float) -> None:
        assert self._if_mine(name, "PEXPIRE", name, round(ttl_s * 1000)) == [True]

    def release(self, name: str) -> None:
        self._if_mine(name, "DEL", name)

    def _if_mine(self, name: str, *command: Any) -> list[Any]:
        with self.client.pipeline() as transaction:
            transaction.watch(name)
            if transaction.get(name) != self.locks[name]:
                return []
            transaction.multi()
            transaction.execute_command(*command)
            return transaction.execute()


class RedLockNet(Replayed):
    def extend(self, name: str, ttl_s: float) -> None:
        script = """
            local there = redis.call('get', KEYS[1])
            if there == false then
                return redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2]) and 1 or 0
            elseif there == ARGV[1] then
                return redis.call('pexpire', KEYS[1], ARGV[2])
            end
            return -1
        """
        assert self.client.eval(script, 1, name, self.locks[name], round(ttl_s * 1000)) == 1


class RedlockRb(Replayed):
    """Calls scripts by SHA1, and loads them after NOSCRIPT."""

    def __init__(self) -> None:
        super().__init__()
        self._lock = self.client.register_script("""
            if (redis.call("exists", KEYS[1]) == 0 and ARGV[3] == "yes")
                    or redis.call("get", KEYS[1]) == ARGV[1] then
                return redis.call("set", KEYS[1], ARGV[1], "PX", ARGV[2])
            end
        """)
        self._unlock = self.client.register_script(RELEASE)

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        token = str(uuid.uuid4())
        if not self._lock(keys=[name], args=[token, round(ttl_s * 1000), "yes"]):
            return False
        self.locks[name] = token
        return True

    def extend(self, name: str, ttl_s: float) -> None:
        assert self._lock(keys=[name], args=[self.locks[name], round(ttl_s * 1000), "no"])

    def release(self, name: str) -> None:
        self._unlock(keys=[name], args=[self.locks[name]])


class DistributedLock(Replayed):
    """The mutex is a string, the readers are a set, and the semaphore is a sorted set of deadlines."""

    reads = True
    permits = True
    _TIME = """
        redis.replicate_commands()
        local time = redis.call('time')
        local now = (tonumber(time[1]) * 1000.0) + (tonumber(time[2]) / 1000.0)
    """

    def read(self, name: str) -> bool:
        script = """
            if redis.call('exists', KEYS[1]) == 1 then return 0 end
            redis.call('sadd', KEYS[2], ARGV[1])
            if redis.call('pttl', KEYS[2]) < tonumber(ARGV[2]) then
                redis.call('pexpire', KEYS[2], ARGV[2])
            end
            return 1
        """
        return self._get(name, script, f"{name}.writer", f"{name}.readers")

    def write(self, name: str) -> bool:
        script = """
            local writer = redis.call('get', KEYS[1])
            if writer == false or writer == ARGV[1] .. '_WRITERWAITING' then
                if redis.call('scard', KEYS[2]) == 0 then
                    redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2])
                    return 1
                end
                if writer ~= false then redis.call('pexpire', KEYS[1], ARGV[2]) end
            end
            return 0
        """
        return self._get(name, script, f"{name}.writer", f"{name}.readers")

    def end_read(self, name: str) -> None:
        self.client.eval(
            "redis.call('srem', KEYS[1], ARGV[1])", 1, f"{name}.readers", self.locks[name]
        )

    def end_write(self, name: str) -> None:
        self.client.eval(RELEASE, 1, f"{name}.writer", self.locks[name])

    def permit(self, name: str) -> bool:
        script = f"""
            {self._TIME}
            redis.call('zremrangebyscore', KEYS[1], '-inf', now)
            if redis.call('zcard', KEYS[1]) < 2 then
                redis.call('zadd', KEYS[1], now + tonumber(ARGV[2]), ARGV[1])
                if redis.call('pttl', KEYS[1]) < 3 * tonumber(ARGV[2]) then
                    redis.call('pexpire', KEYS[1], 3 * ARGV[2])
                end
                return 1
            end
            return 0
        """
        return self._get(name, script, name)

    def end_permit(self, name: str) -> None:
        self.client.zrem(name, self.locks[name])

    def _get(self, name: str, script: str, *keys: str) -> bool:
        token = str(uuid.uuid4())
        if not self.client.eval(script, len(keys), *keys, token, TTL_S * 1000):
            return False
        self.locks[name] = token
        return True


class RedisSemaphore(Replayed):
    """Free tokens are in a list. Acquired tokens are in a hash, with their acquisition times."""

    permits = True
    expires = False
    heals = False

    def key(self, name: str) -> str:
        return f"SEMAPHORE:{name}:GRABBED"

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        return self._lock(name, 1)

    def permit(self, name: str) -> bool:
        return self._lock(name, 2)

    def _lock(self, name: str, count: int) -> bool:
        self._create(name, count)
        token = self.client.lpop(f"SEMAPHORE:{name}:AVAILABLE")
        if token is None:
            return False
        self._grab(name, token)
        return True

    def wait(self, name: str) -> bool:
        self._create(name, 1)
        found = self.client.blpop([f"SEMAPHORE:{name}:AVAILABLE"], 20)
        if found is None:
            return False
        self._grab(name, found[1])
        return True

    def _create(self, name: str, count: int) -> None:
        if self.client.getset(f"SEMAPHORE:{name}:EXISTS", "1") is not None:
            return
        self.client.expire(f"SEMAPHORE:{name}:EXISTS", 10)
        with self.client.pipeline() as transaction:
            transaction.delete(self.key(name))
            transaction.delete(f"SEMAPHORE:{name}:AVAILABLE")
            for number in range(count):
                transaction.rpush(f"SEMAPHORE:{name}:AVAILABLE", number)
            transaction.set(f"SEMAPHORE:{name}:VERSION", "1")
            transaction.persist(f"SEMAPHORE:{name}:EXISTS")
            transaction.execute()

    def _grab(self, name: str, token: str) -> None:
        seconds, microseconds = self.client.time()
        self.client.hset(self.key(name), token, str(seconds + microseconds / 1e6))
        self.locks[name] = token

    def release(self, name: str) -> None:
        with self.client.pipeline() as transaction:
            transaction.hdel(self.key(name), self.locks[name])
            transaction.lpush(f"SEMAPHORE:{name}:AVAILABLE", self.locks[name])
            transaction.execute()

    end_permit = release


LIBRARIES: dict[str, type[Library]] = {
    "DistributedLock": DistributedLock,
    "RedLock.net": RedLockNet,
    "redis-semaphore (Ruby)": RedisSemaphore,
    "redlock-rb": RedlockRb,
    "StackExchange.Redis": StackExchangeRedis,
}

if __name__ == "__main__":
    run(LIBRARIES[sys.argv[1]])
