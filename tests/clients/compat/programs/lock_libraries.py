"""Run the lock test cases with a Python lock library.

usage: python lock_libraries.py NAME

Each class adapts one library's acquire, release and extend calls. The cases are in locking.py.
"""

import asyncio
import sys
import threading
import time
import uuid
from collections.abc import Coroutine
from typing import Any

from connecting import connect
from locking import HOST, PATIENCE_S, PORT, TTL_S, URL, Library, run
from telling import RUN


class Sherlock(Library):
    def __init__(self) -> None:
        super().__init__()
        import sherlock

        self._sherlock = sherlock
        self._client = connect()

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        # The library supports only whole seconds.
        lock = self._sherlock.RedisLock(name, client=self._client, expire=max(1, round(ttl_s)))
        return self.keep(name, lock, lock._acquire())

    def release(self, name: str) -> None:
        self.locks[name]._release()

    def extend(self, name: str, ttl_s: float) -> None:
        lock = self.locks[name]
        lock.expire = round(ttl_s)
        assert lock._renew()


class _Asynchronous(Library):
    """A base class for asyncio libraries. Each user has its own event loop."""

    def __init__(self) -> None:
        super().__init__()
        self._loop = asyncio.new_event_loop()
        asyncio.set_event_loop(self._loop)

    def run(self, what: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine, and return its result."""
        return self._loop.run_until_complete(what)


class RedlockNg(Library):
    def __init__(self) -> None:
        super().__init__()
        import redlock

        config = redlock.RedlockConfig(masters=[URL], socket_timeout=10)
        self._redlock = redlock.Redlock(config, retry_count=0)

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        lock = self._redlock.acquire(name, ttl=round(ttl_s * 1000))
        return self.keep(name, lock, lock is not None)

    def release(self, name: str) -> None:
        self._redlock.release(self.locks[name])

    def extend(self, name: str, ttl_s: float) -> None:
        assert self._redlock.extend(self.locks[name], round(ttl_s * 1000))


class Aioredlock(_Asynchronous):
    def __init__(self) -> None:
        super().__init__()
        from aioredlock import Aioredlock, LockError

        self._error = LockError
        self._manager = Aioredlock([(HOST, PORT)], retry_count=1)

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        try:
            self.locks[name] = self.run(self._manager.lock(name, lock_timeout=ttl_s))
        except self._error:
            return False
        return True

    def release(self, name: str) -> None:
        self.run(self._manager.unlock(self.locks[name]))

    def extend(self, name: str, ttl_s: float) -> None:
        self.run(self._manager.extend(self.locks[name], lock_timeout=ttl_s))


class CeleryOnce(Library):
    extends = False
    knows_owner = False

    def __init__(self) -> None:
        super().__init__()
        from celery_once import AlreadyQueued
        from celery_once.backends.redis import Redis

        self._error = AlreadyQueued
        self._backend = Redis({"url": URL, "default_timeout": TTL_S})

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        try:
            self._backend.raise_or_lock(name, timeout=ttl_s)
        except self._error:
            return False
        self.locks[name] = name
        return True

    def release(self, name: str) -> None:
        self._backend.clear_lock(self.locks[name])


class PythonRedisLock(Library):
    def __init__(self) -> None:
        super().__init__()
        self._client = connect()

    def key(self, name: str) -> str:
        return f"lock:{name}"

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        import redis_lock

        lock = redis_lock.Lock(self._client, name, expire=max(1, round(ttl_s)))
        return self.keep(name, lock, lock.acquire(blocking=False))

    def wait(self, name: str) -> bool:
        import redis_lock

        self.locks[name] = redis_lock.Lock(self._client, name, expire=TTL_S)
        return self.locks[name].acquire()

    def extend(self, name: str, ttl_s: float) -> None:
        self.locks[name].extend(expire=round(ttl_s))


class Walrus(Library):
    extends = False

    def __init__(self) -> None:
        super().__init__()
        import walrus

        self._database = walrus.Database(connection_pool=connect().connection_pool)

    def key(self, name: str) -> str:
        return f"lock:{name}"

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        lock = self._database.lock(name, ttl=round(ttl_s * 1000))
        return self.keep(name, lock, lock.acquire(block=False))

    def wait(self, name: str) -> bool:
        self.locks[name] = self._database.lock(name, ttl=TTL_S * 1000)
        return self.locks[name].acquire()

    def release(self, name: str) -> None:
        assert self.locks[name].release()


class Pottery(Library):
    def __init__(self) -> None:
        super().__init__()
        import pottery

        self._pottery = pottery
        self._masters = {connect()}

    def key(self, name: str) -> str:
        return f"redlock:{name}"

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        lock = self._pottery.Redlock(
            key=name, masters=self._masters, auto_release_time=ttl_s, raise_on_redis_errors=True
        )
        return self.keep(name, lock, lock.acquire(blocking=False))

    def extend(self, name: str, ttl_s: float) -> None:
        # The library extends a lock by the TTL with which it was acquired.
        self.locks[name].auto_release_time = ttl_s
        self.locks[name].extend()


class Redlock(Library):
    extends = False

    def __init__(self) -> None:
        super().__init__()
        import redlock

        self._factory = redlock.RedLockFactory([connect()])

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        lock = self._factory.create_lock(name, ttl=round(ttl_s * 1000), retry_times=1)
        return self.keep(name, lock, lock.acquire())


class RedlockPy(Library):
    extends = False

    def __init__(self) -> None:
        super().__init__()
        import redlock

        self._redlock = redlock.Redlock([connect()], retry_count=1)

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        lock = self._redlock.lock(name, round(ttl_s * 1000))
        return self.keep(name, lock, lock)

    def release(self, name: str) -> None:
        self._redlock.unlock(self.locks[name])


class DjangoRedis(Library):
    """A user of `cache.lock`, whose client is shared by all threads of an application."""

    _configuring = threading.Lock()

    def __init__(self) -> None:
        super().__init__()
        from django.conf import settings

        with self._configuring:
            if not settings.configured:
                settings.configure(CACHES={"default": self._cache()}, **self._factory())
        from django.core.cache import cache

        self._lock = cache.lock

    def _factory(self) -> dict[str, str]:
        if RUN["way"] != "sentinel":
            return {}
        return {"DJANGO_REDIS_CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory"}

    def _cache(self) -> dict[str, Any]:
        cache = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}
        if RUN["way"] != "sentinel":
            return cache
        options = {
            "CLIENT_CLASS": "django_redis.client.SentinelClient",
            "SENTINELS": [tuple(each) for each in RUN["addresses"]],
        }
        return {**cache, "LOCATION": "redis://resplock/0", "OPTIONS": options}

    def key(self, name: str) -> str:
        return f":1:{name}"

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        lock = self._lock(name, timeout=ttl_s, thread_local=False)
        return self.keep(name, lock, lock.acquire(blocking=False))

    def extend(self, name: str, ttl_s: float) -> None:
        assert self.locks[name].extend(ttl_s, replace_ttl=True)


class Tooz(Library):
    """A member of a tooz coordinator. Locks are renewed by heartbeats, which `extend` sends."""

    def __init__(self) -> None:
        super().__init__()
        from tooz import coordination

        url = f"redis://{HOST}:{PORT}"
        if RUN["way"] == "sentinel":
            fallbacks = "".join(
                f"&sentinel_fallback={host}:{port}" for host, port in RUN["addresses"]
            )
            url += f"?sentinel=resplock{fallbacks}"
        self._coordinator = coordination.get_coordinator(url, uuid.uuid4().hex.encode())
        self._coordinator.start()

    def key(self, name: str) -> str:
        return f"_tooz_{name}_lock"

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        self._coordinator.lock_timeout = max(1, round(ttl_s))
        lock = self._coordinator.get_lock(name.encode())
        return self.keep(name, lock, lock.acquire(blocking=False))

    def wait(self, name: str) -> bool:
        lock = self._coordinator.get_lock(name.encode())
        return self.keep(name, lock, lock.acquire(blocking=PATIENCE_S))

    def release(self, name: str) -> None:
        assert self.locks[name].release()

    def extend(self, name: str, ttl_s: float) -> None:
        # A heartbeat resets the lock to the TTL with which it was acquired.
        self.locks[name]._lock.timeout = ttl_s
        self._coordinator.heartbeat()


class DogpileCache(Library):
    """A user of the mutex with which a cache region lets only one client regenerate a value."""

    extends = False

    def __init__(self) -> None:
        super().__init__()
        from dogpile.cache import make_region
        from redis.cluster import ClusterNode

        nodes = [(host, port) for host, port in RUN["addresses"]]
        backend, arguments = {
            "standalone": ("redis", {"url": URL}),
            "cluster": ("redis_cluster", {"startup_nodes": [ClusterNode(*each) for each in nodes]}),
            "sentinel": ("redis_sentinel", {"sentinels": nodes, "service_name": "resplock"}),
        }[RUN["way"]]
        arguments |= {"distributed_lock": True, "thread_local_lock": False, "lock_timeout": TTL_S}
        region = make_region().configure(f"dogpile.cache.{backend}", arguments=arguments)
        assert region.get_or_create("cached", lambda: "value") == region.get("cached") == "value"
        self._backend = region.backend

    def key(self, name: str) -> str:
        return f"_lock{name}"

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        self._backend.lock_timeout = ttl_s
        mutex = self._backend.get_mutex(name)
        return self.keep(name, mutex, mutex.acquire(wait=False))

    def wait(self, name: str) -> bool:
        mutex = self._backend.get_mutex(name)
        return self.keep(name, mutex, mutex.acquire(wait=True))


class RedisRwlock(Library):
    expires = False
    reads = True
    # Locks are reentrant and have no TTL, so a call that is repeated after a restart leaves one held.
    heals = RUN["nodes"] > 1

    def __init__(self) -> None:
        super().__init__()
        from redisrwlock import Rwlock, RwlockClient

        self._rwlock = Rwlock
        self._client = RwlockClient(connect(), pid=uuid.uuid4().hex)

    def key(self, name: str) -> str:
        return f"rsrc:{name}"

    def _lock(self, name: str, mode: str, timeout: float = 0) -> bool:
        lock = self._client.lock(name, mode, timeout)
        return self.keep(name, lock, lock.status == self._rwlock.OK)

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        return self._lock(name, self._rwlock.WRITE)

    def wait(self, name: str) -> bool:
        return self._lock(name, self._rwlock.WRITE, PATIENCE_S)

    def read(self, name: str) -> bool:
        return self._lock(name, self._rwlock.READ)

    def release(self, name: str) -> None:
        assert self._client.unlock(self.locks[name])


class RedisRateLimiters(Library):
    """A lock is a semaphore with one permit, which its holder has popped from a list."""

    expires = False
    has_key = False
    permits = True
    limits = True

    _ATTEMPT_S = 2.0
    """The library always blocks, and loses a permit that arrives after this timeout."""

    def __init__(self) -> None:
        super().__init__()
        import limiters

        self._limiters = limiters
        self._client = connect(socket_timeout=None)
        self._versions: dict[str, int] = {}

    def _enter(self, name: str, limiter: Any) -> bool:
        try:
            limiter.__enter__()
        except self._limiters.MaxSleepExceededError:
            return False
        self._versions.pop(name, None)
        return self.keep(name, limiter, is_taken=True)

    def _acquire(self, name: str, permits: int, timeout_s: float) -> bool:
        semaphore = self._limiters.SyncSemaphore(self._client, name, permits, timeout_s, expiry=600)
        return self._enter(name, semaphore)

    def version(self, name: str) -> int:
        """Number the holds with a counter, because a permit has no fencing token."""
        if name not in self._versions:
            self._versions[name] = self._client.incr(f"{name}:holds")
        return self._versions[name]

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        return self._acquire(name, 1, self._ATTEMPT_S)

    def wait(self, name: str) -> bool:
        return self._acquire(name, 1, PATIENCE_S)

    def permit(self, name: str) -> bool:
        return self._acquire(name, 2, self._ATTEMPT_S)

    def limit(self, name: str) -> bool:
        bucket = self._limiters.SyncTokenBucket(
            self._client, name, capacity=2, refill_frequency=2, refill_amount=2, max_sleep=0.5
        )
        is_passed = self._enter(name, bucket)
        if not is_passed:
            time.sleep(
                4
            )  # a rejected call takes a token of the next period, so wait for a full bucket
        return is_passed

    def release(self, name: str) -> None:
        self.locks[name].__exit__(None, None, None)


LIBRARIES: dict[str, type[Library]] = {
    "aioredlock": Aioredlock,
    "celery-once": CeleryOnce,
    "django-redis": DjangoRedis,
    "dogpile.cache": DogpileCache,
    "pottery": Pottery,
    "python-redis-lock": PythonRedisLock,
    "redis-rate-limiters": RedisRateLimiters,
    "redisrwlock": RedisRwlock,
    "redlock": Redlock,
    "redlock-ng": RedlockNg,
    "redlock-py": RedlockPy,
    "sherlock": Sherlock,
    "tooz": Tooz,
    "walrus": Walrus,
}

if __name__ == "__main__":
    run(LIBRARIES[sys.argv[1]])
