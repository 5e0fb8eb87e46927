"""portalocker's RedisLock, which uses no key: the subscriber of a channel holds the lock."""

import itertools

import redis
from connecting import connect
from locking import PATIENCE_S, TTL_S, Library, run
from portalocker import AlreadyLocked, LockFlags, RedisLock
from redis.backoff import NoBackoff
from redis.retry import Retry
from telling import RUN


def _subscriber() -> redis.Redis:
    """Return a client that never reconnects. The library cannot create one for Sentinel."""
    return connect(retry=Retry(NoBackoff(), 0))


class Portalocker(Library):
    """A user with a client of the configured type."""

    expires = False
    reads = True
    has_key = False

    def __init__(self) -> None:
        super().__init__()
        self._client = self._connect()

    def _connect(self) -> redis.Redis:
        return connect()

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        return self._acquire(name, LockFlags.EXCLUSIVE)

    def read(self, name: str) -> bool:
        return self._acquire(name, LockFlags.SHARED)

    def wait(self, name: str) -> bool:
        return self._acquire(name, LockFlags.EXCLUSIVE, PATIENCE_S)

    def _acquire(self, name: str, flags: LockFlags, patience_s: float = 0) -> bool:
        lock = RedisLock(
            name,
            self._client,
            flags=flags,
            fencing=True,
            interrupt_on_lost=False,
            subscription_connection_factory=_subscriber if RUN["way"] == "sentinel" else None,
        )
        try:
            lock.acquire(timeout=patience_s, fail_when_locked=not patience_s)
        except AlreadyLocked:
            return False
        self.locks[name] = lock
        return True

    def version(self, name: str) -> int:
        return self.locks[name].fence_token


class AtOtherNode(Portalocker):
    """Connects each new user to the next node, round-robin, except the first of several."""

    _addresses = itertools.cycle(RUN["addresses"][1:] or RUN["addresses"])

    def _connect(self) -> redis.Redis:
        return redis.Redis(*next(self._addresses))


if __name__ == "__main__":
    run(Portalocker, AtOtherNode if RUN["way"] == "standalone" else None)
