"""A redis-py worker. Its arguments are the ports of the proxy, Redis and resplock, and the password."""

import sys
from collections.abc import Callable

import redis
from documented import both_locks

import resplock

proxy, old, new = (
    redis.Redis("127.0.0.1", int(port), username="shipping", password=sys.argv[4])
    for port in sys.argv[1:4]
)


def hold(token: int, renew: Callable[[], object] = lambda: None) -> None:
    print("granted", token)
    while input() == "renew":
        try:
            renew()
            print("ok")
        except redis.RedisError as error:
            print("failed", repr(error))


def run(route: str, name: str) -> str:
    if route in ("1", "2"):
        with both_locks(old, new, name, int(route)) as token:
            hold(token)
    elif route == "3":
        with resplock.Lock(new, name) as official:
            hold(official.version)
    else:
        client = {"proxy": proxy, "0": old, "resplock": new}[route]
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
