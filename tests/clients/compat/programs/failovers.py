"""Kill the leader repeatedly, and check that workers that are connected to another node are unaffected.

    python failovers.py KILLS STILL_S redis-py
    python failovers.py KILLS STILL_S USERS COMMAND...      with an adapter; see adapters.py

The workers must see no error, and no lock may go more than STILL_S seconds without a grant.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import redis
from adapters import users
from locking import HOST, PORT, TTL_S, Hands, Library
from redis.lock import Lock
from telling import end, judge
from workers import Workers


class RedisPy(Library):
    """redis-py's own locks."""

    def __init__(self) -> None:
        super().__init__()
        self._client = redis.Redis(HOST, PORT)

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        lock = self.locks[name] = Lock(self._client, name, timeout=ttl_s)
        return lock.acquire(blocking=False)


class Watched(Hands):
    """A worker that records its errors."""

    def __init__(self, library: Library, errors: list[str]) -> None:
        super().__init__(library)
        self._seen = errors

    def take(self, key: str) -> bool:
        with self._watch("take"):
            return super().take(key)

    def version(self, key: str) -> int:
        with self._watch("version"):
            return super().version(key)

    def release(self, key: str) -> None:
        with self._watch("release"):
            super().release(key)

    @contextmanager
    def _watch(self, what: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._seen.append(f"{what}: {type(error).__name__}: {error}")
            raise


def notice_nothing(make: Callable[[], Library], kills: int, still_s: float) -> str:
    """Run the workers while the leader is killed, and return a summary."""
    errors: list[str] = []
    workers = Workers(lambda: Watched(make(), errors), after_s=0, kills=kills)
    note = workers.run()
    assert not errors, f"{len(errors)} errors, the first: {errors[0]}"
    assert workers.longest_s <= still_s, note
    return note


if __name__ == "__main__":
    kills, still_s, library, *command = sys.argv[1:]
    make = RedisPy if library == "redis-py" else users(library, command)
    judge(
        f"the leader is killed, {kills} times: nobody notices",
        lambda: notice_nothing(make, int(kills), float(still_s)),
    )
    end()
