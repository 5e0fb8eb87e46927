"""Hold locks with the Python client, and time new grants. etcdbench/holders is the counterpart for etcd.

    python -m bench.clients.holders HOLDERS TTL_SECONDS HOST:PORT...

Each holder has its own connections, and lists all nodes, starting at a different one. In addition, one client
per node acquires and releases a new lock in a loop. The program runs until its input is closed, and prints:

    ready                   all holders have their locks
    lost                    a holder has lost its lock
    grant SENT DONE FIRST   a new lock was granted; the Unix times of the request and the reply, and the
                            address that the client lists first
"""

import contextlib
import itertools
import logging
import os
import sys
import threading
import time

import redis

import resplock

_PAUSE_S = 0.5
"""The pause between two grants to one client."""


def _report(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def _clients(addresses: list[str], first: int) -> list[redis.Redis]:
    first %= len(addresses)
    return [redis.Redis.from_url(f"redis://{it}") for it in addresses[first:] + addresses[:first]]


def _time_grants(clients: list[redis.Redis], first_address: str) -> None:
    for serial in itertools.count():
        lock, sent = resplock.Lock(clients, f"new/{first_address}/{serial}", ttl=60), time.time()
        with contextlib.suppress(redis.RedisError), lock:
            _report(f"grant {sent} {time.time()} {first_address}")
        time.sleep(_PAUSE_S)


def main(holders: int, ttl_s: float, addresses: list[str]) -> None:
    logging.disable()  # the client warns about each failover
    locks = []
    for number in range(holders):
        lock = resplock.Lock(_clients(addresses, number), f"held/{number}", ttl=ttl_s)
        lock.on_lost(lambda _: _report("lost"))
        lock.acquire()
        locks.append(lock)
        time.sleep(ttl_s / 3 / holders)  # spreads the renewals over their interval
    for number, address in enumerate(addresses):
        arguments = _clients(addresses, number), address
        threading.Thread(target=_time_grants, args=arguments, daemon=True).start()
    _report("ready")
    sys.stdin.read()


if __name__ == "__main__":
    main(int(sys.argv[1]), float(sys.argv[2]), sys.argv[3:])
