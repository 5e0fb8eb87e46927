"""Compare the client-side CPU cost of resplock's lock classes and redis-py's, against the same server.

Requires the repository's .venv. `make bench-client` runs this benchmark.

Each class acquires and releases locks sequentially over one connection, in pairs of runs whose
order alternates. The benchmark measures the user and system CPU time of this process, excluding the
server, and reports the median of the per-pair ratios.

It then repeats that with a new client object for each lock, on one pool that the application also uses, as
in FastAPI or Django. After the first, such a client must cost no extra round trip.
"""

import argparse
import asyncio
import statistics
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import redis
import redis.asyncio.lock
import redis.lock

import resplock
from bench.output.results import Measurement, run
from bench.output.terminal import progress
from bench.systems.servers import Resplock, data_parent, report_header

TTL_S = 30.0
COMMANDS_MAX = 2
"""The acquire and the release."""
WARMUP_LOCKS = 100
"""The number of warm-up locks, which open the connections and let Python specialize its bytecode."""


class LockPair(NamedTuple):
    """A resplock lock class, its redis-py counterpart, and the client and loop that exercise both."""

    ours: type
    theirs: type
    client: Callable[..., Any]
    take: Callable[[Callable[[], Any], type, int, float], Awaitable[None]]
    ratio_max: float
    """The bound for `--check`, which detects a regression. It is not a target."""


async def cycle_sync(client: Callable[[], Any], lock: type, count: int, pause_s: float) -> None:
    """Acquire and release `count` locks, creating a new lock object for each."""
    for number in range(count):
        with lock(client(), f"lock:{number}", TTL_S):
            pass
        if pause_s:
            time.sleep(pause_s)  # noqa: ASYNC251 - the loop has no other task


async def cycle_async(client: Callable[[], Any], lock: type, count: int, pause_s: float) -> None:
    """Acquire and release `count` asyncio locks, creating a new lock object for each."""
    for number in range(count):
        async with lock(client(), f"lock:{number}", TTL_S):
            pass
        if pause_s:
            await asyncio.sleep(pause_s)


# The measured ratios are 1.4 to 1.75 for Lock, and about 1.2 for AsyncLock.
LOCK_PAIRS = (
    LockPair(resplock.Lock, redis.lock.Lock, redis.Redis, cycle_sync, 1.9),
    LockPair(resplock.AsyncLock, redis.asyncio.lock.Lock, redis.asyncio.Redis, cycle_async, 1.4),
)


def count_commands(observer: Any) -> int:
    return int(observer.info("stats")["total_commands_processed"])


async def measure_pair(
    kind: LockPair, port: int, options: argparse.Namespace, *, per_request: bool = False
) -> list[Measurement]:
    """Measure the CPU time per lock of both classes in alternating runs."""
    client = kind.client(port=port)
    get_client = (
        partial(kind.client, connection_pool=client.connection_pool)
        if per_request
        else lambda: client
    )
    setup = ", client per request" if per_request else ""
    name = f"resplock.{kind.ours.__name__}{setup}"
    costs_ms: dict[type, list[float]] = {kind.ours: [], kind.theirs: []}
    for lock in costs_ms:
        await kind.take(get_client, lock, WARMUP_LOCKS, 0.0)
    for pair in range(options.pairs):
        progress(f"{name}, pair {pair + 1} of {options.pairs}")
        for lock in costs_ms if pair % 2 == 0 else reversed(costs_ms):
            before_s = time.process_time()
            await kind.take(get_client, lock, options.locks, options.pause)
            costs_ms[lock].append((time.process_time() - before_s) * 1000 / options.locks)
    progress("")
    await kind.take(get_client, kind.ours, 1, 0.0)  # the first lock on a used pool inspects it
    with redis.Redis(port=port) as observer:
        before = count_commands(observer)
        await kind.take(get_client, kind.ours, options.locks, 0.0)
        commands = count_commands(observer) - before - 1  # without the observer's own
    if isinstance(client, redis.Redis):
        client.close()
    else:
        await client.aclose()
    ours, theirs = costs_ms.values()
    ratios = [one / other for one, other in zip(ours, theirs, strict=True)]
    return [
        Measurement(f"{name}: CPU time per lock", statistics.median(ours), "ms"),
        Measurement(f"redis-py's Lock{setup}: CPU time per lock", statistics.median(theirs), "ms"),
        Measurement(f"{name}: ratio", statistics.median(ratios), "", at_most=kind.ratio_max),
        Measurement(
            f"{name}: commands per lock", commands / options.locks, "", at_most=COMMANDS_MAX
        ),
    ]


def measure(options: argparse.Namespace) -> Iterator[Measurement]:
    parent = data_parent()
    with Resplock(parent) as server:
        print(
            f"{report_header(parent, server.version(), f'redis-py {redis.__version__}')}; "
            f"{options.pairs} pairs of {options.locks} locks in alternating order"
        )
        for kind in LOCK_PAIRS:
            for per_request in (False, True):
                yield from asyncio.run(
                    measure_pair(kind, server.port, options, per_request=per_request)
                )


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.locks", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--locks", type=int, default=500, help="locks per run (default: 500)")
    parser.add_argument("--pairs", type=int, default=15, help="runs per class (default: 15)")
    parser.add_argument(
        "--pause", type=float, default=0.0, help="seconds between locks (default: 0)"
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to FILE")
    parser.add_argument(
        "--check",
        action="store_true",
        help="fail if a lock has become more expensive, or needs extra commands",
    )
    options = parser.parse_args()
    if options.locks < 1 or options.pairs < 1:
        parser.error("--locks and --pairs must be at least 1")
    return options


def main() -> int:
    options = parse_options()
    return run("bench.locks", measure(options), options)


if __name__ == "__main__":
    sys.exit(main())
