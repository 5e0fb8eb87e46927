"""A service that runs short jobs under locks, and sometimes freezes past the TTL while it holds one.

    python SERVICE.py LIBRARY SEED PORT...

The file is copied under each service's name, which the client's default name contains. It prints one
`pauses.Job` per attempt as JSON, and exits when its standard input closes. To freeze, it prints the duration
and stops itself; its parent resumes it.
"""

import json
import os
import random
import select
import signal
import sys
import time
import uuid
from collections.abc import Sequence

import redis
from redis.exceptions import LockNotOwnedError

import resplock

KEYS = ("jobs/1", "jobs/2", "reports/daily")
TTL_S = 0.5
_WAIT_S = 0.3
_ERRORS = (redis.RedisError, OSError)


class Resplock:
    def __init__(self, clients: Sequence[redis.Redis], key: str) -> None:
        self._lock = resplock.Lock(list(clients), key, TTL_S)
        self.owner = self.version = None

    def acquire(self) -> bool:
        if is_granted := self._lock.acquire(blocking_timeout=_WAIT_S):
            self.owner, self.version = self._lock.token.decode(), self._lock.version
        return is_granted

    def release(self) -> None:
        self._lock.release()


class RedisPy:
    """redis-py's Lock knows only one node, so the service moves to the next one after an error."""

    def __init__(self, clients: list[redis.Redis], key: str) -> None:
        self._clients, self._key = clients, key
        self.owner, self.version = uuid.uuid4().hex, None

    def acquire(self) -> bool:
        lock = self._clients[0].lock(self._key, TTL_S, blocking_timeout=_WAIT_S)
        return lock.acquire(token=self.owner)

    def release(self) -> None:
        self._clients[0].lock(self._key).do_release(self.owner)


def release(lock: Resplock | RedisPy, clients: list[redis.Redis]) -> str:
    """Return `released`, `lost`, or `unknown` if a reply is missing."""
    outcome = "lost"
    while True:
        try:
            lock.release()
        except LockNotOwnedError:
            return outcome
        except _ERRORS:
            if isinstance(lock, Resplock):  # it has already retried on all nodes
                return "unknown"
            outcome = "unknown"
            clients.append(clients.pop(0))
        else:
            return "released"


def run_job(library: str, clients: list[redis.Redis], rng: random.Random) -> dict[str, object]:
    key, fate, pause_s = rng.choice(KEYS), rng.random(), rng.uniform(0.8, 3) * TTL_S
    lock = (Resplock if library == "resplock" else RedisPy)(clients, key)
    job: dict[str, object] = {"key": key, "sent": time.monotonic()}
    try:
        is_granted = lock.acquire()
    except _ERRORS:
        is_granted = False
        clients.append(clients.pop(0))
    job |= {"owner": lock.owner, "version": lock.version}
    if is_granted:
        job["entered"] = time.monotonic()
        if fate < 0.2:
            print(pause_s, flush=True)  # noqa: T201 - for the parent
            os.kill(os.getpid(), signal.SIGSTOP)
        job["left"] = time.monotonic()
        # A forgotten release loses the lock too, but is not an overlap.
        is_forgotten = fate > 0.8 and library == "redis-py"
        job["outcome"] = "forgotten" if is_forgotten else release(lock, clients)
    return job | {"finished": time.monotonic()}


def main(library: str, seed: str, *ports: str) -> None:
    rng = random.Random(seed)
    clients = [redis.Redis("127.0.0.1", int(port)) for port in ports]
    while not select.select([sys.stdin], [], [], rng.uniform(0.02, 0.15))[0]:
        print(json.dumps(run_job(library, clients, rng)), flush=True)  # noqa: T201 - for the parent


if __name__ == "__main__":
    main(*sys.argv[1:])
