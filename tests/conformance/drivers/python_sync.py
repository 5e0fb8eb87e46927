"""The driver for resplock.Lock. A cancellation is a KeyboardInterrupt, as after Ctrl-C."""

import os
import signal
import sys

import redis
from redis.exceptions import LockError, LockNotOwnedError

import resplock


def report(line: str) -> None:
    os.write(1, f"{line}\n".encode())  # atomic, unlike print: several threads report


def work(token: int) -> None:
    try:
        report(f"started {token}")
        sys.stdin.read()
    except KeyboardInterrupt:
        report("stopping")
        sys.stdin.read()


def main(name: str, ttl_ms: str, timeout_ms: str, *addresses: str) -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    clients = [redis.Redis.from_url(f"redis://{address}") for address in addresses]
    lock = resplock.Lock(
        clients if clients[1:] else clients[0],
        name,
        ttl=int(ttl_ms) / 1000,
        blocking_timeout=int(timeout_ms) / 1000 or None,
    )
    lock.on_lost(lambda _: report("stopping"))
    try:
        with lock:
            work(lock.version)
    except LockNotOwnedError:
        return 123
    except (KeyboardInterrupt, LockError):
        return 124
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
