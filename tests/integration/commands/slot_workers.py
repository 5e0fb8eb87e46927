"""Workers that share semaphore slots, and record when they use each. See `test_semaphore_slots`.

usage: python -m tests.integration.commands.slot_workers FILE SEED PORT...
"""

import random
import sys
import threading
import time
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import resplock

THREADS = 20
LIMIT = 10
TTL_S = 1.0


def now_us() -> int:
    """Return the time on a clock that all processes on this machine share."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1000


def work(path: Path, seed: str, ports: list[int]) -> None:
    """Acquire slots forever. Write `slot token time` for each use, and `slot token -1` before each
    release."""
    rng = random.Random(seed)
    clients = [redis.Redis(port=port, retry=Retry(NoBackoff(), 0)) for port in ports]
    with path.open("a", buffering=1) as file:
        while True:
            worker = resplock.Semaphore(
                clients, "workers", LIMIT, ttl=TTL_S, slot=True, raise_on_release_error=False
            )
            try:
                with worker:
                    number, version = worker.slot, worker.version
                    for _ in range(rng.randrange(1, 8)):
                        at_us = now_us()
                        if worker.lost:  # checked afterward, to prove that the slot was held then
                            break
                        file.write(f"{number} {version} {at_us}\n")
                        time.sleep(0.02)
                    file.write(f"{number} {version} -1\n")
            except redis.RedisError, OSError:
                continue


def main() -> None:
    """Start the workers."""
    path, seed, *ports = sys.argv[1:]
    for number in range(THREADS):
        arguments = (Path(f"{path}.{number}"), f"{seed}/{number}", [*map(int, ports)])
        threading.Thread(target=work, args=arguments).start()


if __name__ == "__main__":
    main()
