"""The adapter for redis-py's `Lock`. adapters.py describes the protocol."""

import os
import sys
import threading
from functools import cache

from connecting import connect
from redis import Redis
from redis.lock import Lock

_WAIT_S = 20
_held: dict[tuple[str, str], Lock] = {}


@cache
def client_of(user: str) -> Redis:
    return connect()


def execute(user: str, verb: str, name: str, ttl_s: float) -> bool:
    if verb == "release":
        _held.pop((user, name)).release()
        return True
    if verb == "extend":
        return _held[user, name].extend(ttl_s, replace_ttl=True)
    lock = client_of(user).lock(name, ttl_s, thread_local=False)
    if is_acquired := lock.acquire(blocking=verb == "wait", blocking_timeout=_WAIT_S):
        _held[user, name] = lock
    return is_acquired


def reply(user: str, verb: str, name: str, ttl_ms: str) -> None:
    try:
        result = "yes" if execute(user, verb, name, int(ttl_ms) / 1000) else "no"
    except Exception as error:  # noqa: BLE001 - whatever the library raises
        result = f"error {type(error).__name__}: {error}".replace("\n", " ")[:1000]
    os.write(sys.stdout.fileno(), f"{user} {result}\n".encode())  # atomic, unlike print


if __name__ == "__main__":
    os.write(sys.stdout.fileno(), b'{"waits": true}\n')
    for line in sys.stdin:
        threading.Thread(target=reply, args=line.split(), daemon=True).start()
