"""A redis-py worker, which finds the primary through Sentinel."""

import os
import sys
from collections.abc import Callable

import redis

# The drill inserts the example here.

login = {"username": "shipping", "password": os.environ["PASSWORD"], "ssl": True}
sentinels = [("127.0.0.1", int(os.environ["SENTINEL_PORT"]))]
old = redis.Sentinel(sentinels, sentinel_kwargs=login, **login).master_for(
    os.environ["MASTER_NAME"]
)
new = redis.from_url(os.environ["RESPLOCK_URL"])


def hold(token: int, renew: Callable[[], object]) -> None:
    print("granted", token)
    while input() == "renew":
        try:
            print("ok" if renew() else "failed lost")
        except redis.RedisError as error:
            print("failed", repr(error))


def run(route: str, name: str) -> str:
    if route in ("1", "2", "3"):
        with both_locks(old, new, name, int(route)) as (outer, token):  # noqa: F821
            hold(token, lambda: not outer.lost)
    else:
        client = new if route == "resplock" else old
        lock = client.lock(name, timeout=30)
        if not lock.acquire(blocking_timeout=0.3):
            return "busy"
        hold(client.incr(f"{name}:token"), lock.reacquire)
        lock.release()
    return "ok"


for line in sys.stdin:
    try:
        print(run(*line.split()))
    except (redis.RedisError, RuntimeError) as error:
        print("failed", repr(error))
