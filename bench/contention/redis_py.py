"""The driver for redis-py's Lock, with a thread for each waiter. `drivers` describes the interface."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import redis


def main() -> None:
    address, ca_file, user, password, key, waiters, seconds = sys.argv[1:]
    url = f"rediss://{user}:{password}@{address}"
    clients = [redis.Redis.from_url(url, ssl_ca_certs=ca_file) for _ in range(int(waiters))]
    for client in clients:
        client.ping()
    start_ns = time.monotonic_ns()

    def now_us() -> int:
        return (time.monotonic_ns() - start_ns) // 1000

    def compete(waiter: int) -> list[str]:
        lines = []
        while (requested_us := now_us()) < float(seconds) * 1e6:
            with clients[waiter].lock(key, timeout=30):
                lines.append(f"{waiter} {requested_us} {now_us()}\n")
        return lines

    with ThreadPoolExecutor(len(clients)) as pool:
        for lines in pool.map(compete, range(len(clients))):
            sys.stdout.writelines(lines)


if __name__ == "__main__":
    main()
