"""The driver for resplock.AsyncLock. A cancellation cancels the task."""

import asyncio
import signal
import sys

import redis.asyncio
from redis.exceptions import LockError, LockNotOwnedError

import resplock


def report(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


async def work(token: int) -> None:
    report(f"started {token}")
    ended = asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)
    try:
        await asyncio.shield(ended)
    except asyncio.CancelledError:
        report("stopping")
        await ended
        raise


async def main(name: str, ttl_ms: str, timeout_ms: str, *addresses: str) -> int:
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    clients = [redis.asyncio.Redis.from_url(f"redis://{address}") for address in addresses]
    lock = resplock.AsyncLock(
        clients if clients[1:] else clients[0],
        name,
        ttl=int(ttl_ms) / 1000,
        blocking_timeout=int(timeout_ms) / 1000 or None,
    )
    lock.on_lost(lambda _: report("stopping"))
    try:
        async with lock:
            await work(lock.version)
    except LockNotOwnedError:
        return 123
    except (asyncio.CancelledError, LockError):
        return 124
    return 0


if __name__ == "__main__":
    sys.exit(asyncio.run(main(*sys.argv[1:])))
