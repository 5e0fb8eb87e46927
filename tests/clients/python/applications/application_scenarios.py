"""The programs of test_applications.py. Each runs in a new interpreter, and uses only the public API.

usage: python -m tests.clients.python.applications.application_scenarios SCENARIO PORT
"""

import asyncio
import gc
import logging
import os
import random
import select
import signal
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

import redis
import redis.asyncio

import resplock
from tests.framework.waiting import eventually

REQUESTS = 60
LIMITS = {"threads": 16, "descriptors": 40, "connections": 30}
"""How much more than at its start a program may use, however many requests it serves."""


@contextmanager
def leak_check() -> Iterator[Callable[[], None]]:
    """Yield a function that checks `LIMITS`. At the end, check that the usage returns to its baseline."""

    def usage() -> dict[str, int]:
        return {
            # The process keeps one timer thread.
            "threads": sum(each.name != "resplock-timers" for each in threading.enumerate()),
            "descriptors": len(os.listdir("/proc/self/fd")),
            "connections": sum(each["name"] == name for each in admin.client_list()),
        }

    def check_limits() -> None:
        now = usage()
        assert all(now[key] - baseline[key] <= limit for key, limit in LIMITS.items()), now

    admin.ping()
    baseline = usage()
    yield check_limits
    tasks = [it for it in gc.get_objects() if type(it) is asyncio.Task and not it.done()]
    assert not tasks, tasks
    with suppress(AssertionError):
        eventually(lambda: usage() == baseline)
    assert usage() == baseline, (usage(), baseline)


def make_next_acquire_wait() -> None:
    admin.execute_command("LOCK.ACQUIRE", name, "other", "TTL", 20)


def serve_in_threads(request: Callable[[], None], check: Callable[[], None]) -> None:
    with ThreadPoolExecutor(3) as threads:
        for _ in threads.map(lambda _: request(), range(REQUESTS)):
            check()


def client_per_request_with_shared_pool() -> None:
    def request() -> None:
        with redis.Redis(connection_pool=pool) as client, resplock.Lock(client, name):
            pass

    with leak_check() as check:
        pool = redis.ConnectionPool(**settings)
        serve_in_threads(request, check)
        pool.disconnect()


def closed_client_per_request() -> None:
    def request() -> None:
        with redis.Redis(**settings) as client, resplock.Lock(client, name):
            pass

    with leak_check() as check:
        serve_in_threads(request, check)


def dropped_client_per_request() -> None:
    def request() -> None:
        with resplock.Lock(redis.Redis(**settings), name):
            pass

    with leak_check() as check:
        serve_in_threads(request, check)


def dropped_pool_per_request() -> None:
    def request() -> None:
        with resplock.Lock(redis.Redis(connection_pool=redis.ConnectionPool(**settings)), name):
            pass

    LIMITS.update(
        threads=20, descriptors=60
    )  # the last few pools keep their connections for a while
    with leak_check() as check:
        serve_in_threads(request, check)


def is_watched() -> bool:
    return any(it["name"] == name and it["cmd"] == "lock.check" for it in admin.client_list())


def closed_client_per_event_loop() -> None:
    async def job(is_long: bool) -> None:
        make_next_acquire_wait()
        async with redis.asyncio.Redis(**settings) as client, resplock.AsyncLock(client, name):
            if is_long:
                await asyncio.to_thread(eventually, is_watched)

    with leak_check():
        for number in range(10):
            loop = asyncio.new_event_loop()
            loop.run_until_complete(job(is_long=number == 0))
            loop.close()


def dropped_asyncio_client_per_request() -> None:
    async def serve() -> None:
        for _ in range(REQUESTS):
            make_next_acquire_wait()
            async with resplock.AsyncLock(redis.asyncio.Redis(**settings), name):
                check()

    with leak_check() as check:
        asyncio.run(serve())


def without_unix_functions() -> None:
    """As on Windows."""
    assert "resplock.client" not in sys.modules
    admin.execute_command("LOCK.ACQUIRE", name, "other", "TTL", 1000)
    del os.register_at_fork, os.fork, select.poll
    del time.clock_gettime, time.CLOCK_MONOTONIC, time.CLOCK_BOOTTIME
    with redis.Redis(**settings) as client, resplock.Lock(client, name) as lock:
        assert lock.reacquire()


def interrupts_do_not_crash_or_mix_up_replies() -> None:
    """A signal handler raises at random moments, while another thread shares the connection."""

    def interrupt(*_: Any) -> None:
        if is_armed:
            raise KeyboardInterrupt

    def query(lock: resplock.Lock) -> None:
        assert lock.owned()
        assert lock.info()["version"] == lock.version

    def query_until_done() -> None:
        while not done.wait(0.005):
            query(other)

    client, done, is_armed, interrupts = redis.Redis(**settings), threading.Event(), False, 0
    own, other = (resplock.Lock(client, f"{name}/{n}", 600, thread_local=False) for n in "ab")
    rng = random.Random(1)
    signal.signal(signal.SIGALRM, interrupt)
    sys.unraisablehook = lambda _: None  # the handler also raises inside finalizers
    warnings.filterwarnings("ignore", "coroutine .* was never awaited")
    with own, other, ThreadPoolExecutor(1) as threads:
        background = threads.submit(query_until_done)
        try:
            while interrupts < 300:
                query(own)
                try:
                    is_armed = True
                    signal.setitimer(signal.ITIMER_REAL, 10 ** rng.uniform(-5, -3))
                    query(own)
                    is_armed = False
                except KeyboardInterrupt:
                    is_armed, interrupts = False, interrupts + 1
        finally:
            done.set()
        background.result()


def timeout_error_of_signal_handler_propagates() -> None:
    def time_out(*_: Any) -> None:
        raise TimeoutError("from the handler")

    def signal_waiter() -> None:
        eventually(lambda: holder.info()["waiter_count"])
        signal.pthread_kill(threading.main_thread().ident, signal.SIGALRM)

    signal.signal(signal.SIGALRM, time_out)
    logging.getLogger("resplock.client").setLevel(logging.ERROR)
    with (
        redis.Redis(**settings) as other,
        redis.Redis(**settings) as client,
        resplock.Lock(other, name) as holder,
        ThreadPoolExecutor(1) as threads,
    ):
        threads.submit(signal_waiter)
        with suppress(TimeoutError):
            resplock.Lock(client, name).acquire(blocking_timeout=10)
            raise AssertionError("the error was swallowed")
        assert not holder.info()["waiter_count"]


if __name__ == "__main__":
    name = sys.argv[1]
    settings: dict[str, Any] = {"port": int(sys.argv[2]), "client_name": name}
    gc.disable()  # a large application may not collect for a long time
    with redis.Redis(port=settings["port"]) as admin:
        globals()[name]()
