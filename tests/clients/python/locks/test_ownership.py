"""A `with` block releases what it acquired, on any thread, and no caller releases another's hold."""

import asyncio
import gc
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import pytest
import redis
import redis.asyncio

import resplock
from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually

pytestmark = pytest.mark.e2e


@pytest.fixture
def client(server: ServerProcess) -> Iterator[Any]:
    with redis.Redis(port=server.port) as made:
        yield made


@pytest.fixture
async def async_client(server: ServerProcess) -> AsyncIterator[Any]:
    async with redis.asyncio.Redis(port=server.port) as made:
        yield made


@pytest.fixture
def pool() -> Iterator[ThreadPoolExecutor]:
    """A pool that runs all jobs on the same thread."""
    with ThreadPoolExecutor(1) as executor:
        yield executor


def in_new_thread(function: Callable[..., Any], *args: Any) -> Any:
    with ThreadPoolExecutor(1) as executor:
        return executor.submit(lambda: function(*args)).result()


def with_block(lock: Any) -> Iterator[Any]:
    with lock:
        yield lock.version


def exit_stack(lock: Any) -> Iterator[Any]:
    with ExitStack() as stack:
        yield stack.enter_context(lock).version


def try_finally(lock: Any) -> Iterator[Any]:
    lock.acquire()
    try:
        yield lock.version
    finally:
        lock.release()


def nested_context_manager(lock: Any) -> Iterator[Any]:
    with contextmanager(with_block)(lock) as version:
        yield version


GENERATORS = [with_block, exit_stack, try_finally, nested_context_manager]


def holders(lock: Any) -> list[int]:
    return [holder["version"] for holder in (lock.info() or {}).get("holders", [])]


class TestBlocks:
    @pytest.mark.parametrize("generator", GENERATORS)
    def test_block_can_enter_and_exit_on_different_threads(
        self, client: Any, name: str, generator: Any
    ) -> None:
        lock = resplock.Lock(client, name)
        block = generator(lock)
        version = in_new_thread(next, block)
        assert in_new_thread(lambda: (lock.version, lock.owned())) == (version, True)
        in_new_thread(next, block, None)
        assert not lock.locked()

    @pytest.mark.parametrize("generator", GENERATORS)
    def test_blocks_that_share_an_object_and_a_thread_release_their_own_holds(
        self, client: Any, name: str, pool: ThreadPoolExecutor, generator: Any
    ) -> None:
        semaphore = resplock.Semaphore(client, name, limit=3)
        blocks = [generator(semaphore) for _ in range(3)]
        versions = [pool.submit(next, block).result() for block in blocks]
        assert holders(semaphore) == versions
        for index in (1, 0, 2):
            pool.submit(next, blocks[index], None).result()
            assert versions[index] not in holders(semaphore)
        assert not semaphore.locked()

    def test_pool_thread_waits_for_a_block_that_it_entered_earlier(
        self, client: Any, name: str, pool: ThreadPoolExecutor
    ) -> None:
        lock = resplock.Lock(client, name)
        first, second = with_block(lock), with_block(lock)
        version = pool.submit(next, first).result()
        waiting = pool.submit(next, second)
        eventually(lambda: waiting.done() or lock.info()["waiter_count"])
        next(first, None)
        assert waiting.result() > version
        second.close()
        assert not lock.locked()

    def test_block_that_lost_lock_does_not_release_next_holder(
        self, client: Any, name: str, pool: ThreadPoolExecutor
    ) -> None:
        lock = resplock.Lock(client, name)
        first, second = with_block(lock), with_block(lock)
        in_new_thread(next, first)
        client.execute_command("LOCK.BREAK", name)
        version = pool.submit(next, second).result()
        with pytest.raises(resplock.LockNotOwnedError):
            pool.submit(next, first, None).result()
        assert lock.info()["version"] == version
        second.close()

    def test_hold_in_contextmanager_is_thread_local(self, client: Any, name: str) -> None:
        lock = resplock.Lock(client, name)
        with contextmanager(with_block)(lock):
            assert in_new_thread(lambda: (lock.version, lock.owned())) == (None, False)
            with pytest.raises(resplock.DeadlockError):
                lock.acquire()

    def test_enter_and_exit_work_as_separate_calls_across_threads(
        self, client: Any, name: str, pool: Any
    ) -> None:
        lock = resplock.Lock(client, name)
        for enter in (lambda: pool.submit(lock.__enter__).result(), lock.__enter__):
            enter()
            in_new_thread(lock.__exit__, None, None, None)
            assert not lock.locked()

    @pytest.mark.parametrize("on_another_thread", [False, True])
    def test_block_may_release_and_reacquire(
        self, client: Any, name: str, on_another_thread: bool
    ) -> None:
        def generator() -> Iterator[None]:
            with lock:
                yield
                lock.release()
                lock.acquire()
                yield

        lock, block = resplock.Lock(client, name), generator()
        for _ in range(3):
            in_new_thread(next, block, None) if on_another_thread else next(block, None)
        assert not lock.locked()

    def test_finished_block_keeps_no_local_variables_alive(self, client: Any, name: str) -> None:
        def function() -> weakref.ref[Any]:
            local = threading.Event()
            with lock:
                return weakref.ref(local)

        lock = resplock.Lock(client, name)
        reference = function()
        gc.collect()
        assert reference() is None

    async def test_async_generator_releases_own_hold_from_another_task(
        self, async_client: Any, name: str
    ) -> None:
        async def generator() -> AsyncIterator[Any]:
            async with semaphore:
                yield semaphore.version

        async def advance(block: Any) -> Any:
            async for value in block:
                return value
            return None

        semaphore = resplock.AsyncSemaphore(async_client, name, limit=2)
        first, second = generator(), generator()
        version = await asyncio.create_task(advance(first))
        await asyncio.create_task(advance(second))
        await asyncio.create_task(advance(second))
        assert [each["version"] for each in (await semaphore.info())["holders"]] == [version]
        await advance(first)
        assert not await semaphore.locked()

    async def test_timeout_names_the_lock_and_its_holder(
        self, program: Program, r: Any, server: ServerProcess, name: str
    ) -> None:
        server.call("LOCK.ACQUIRE", name, "worker-a")
        for options in ({"blocking": False}, {"blocking_timeout": 1.0}):
            with pytest.raises(resplock.LockTimeoutError) as raised:
                await program.lock(r, name, **options).__aenter__()
            assert raised.value.message.endswith(f": {name!r} is held by 'worker-a'")
            assert raised.value.holder == "worker-a"


class TestThreads:
    def test_release_on_the_wrong_thread_names_the_option(self, client: Any, name: str) -> None:
        with resplock.Lock(client, name) as lock:
            for method in (lock.release, lock.reacquire):
                with pytest.raises(resplock.LockError, match="thread_local=False"):
                    in_new_thread(method)

    def test_lock_of_an_exited_thread_is_renewed(self, client: Any, name: str) -> None:
        lock = resplock.Lock(client, name, 6.0)
        in_new_thread(lock.acquire)
        expires_at = lock.info()["expires_at"]
        eventually(lambda: lock.info()["expires_at"] > expires_at)
        assert client.execute_command("LOCK.BREAK", name) == 1

    def test_any_pool_thread_may_release_a_shared_lock(
        self, client: Any, name: str, pool: ThreadPoolExecutor
    ) -> None:
        """As with `asyncio.to_thread`, whatever that thread did for an earlier job."""
        lock = resplock.Lock(client, name, thread_local=False)
        with ThreadPoolExecutor(1) as other:
            with resplock.Lock(client, name):
                assert not pool.submit(lock.acquire, False).result()
            for acquirer in (other, pool, other):
                assert acquirer.submit(lock.acquire).result()
                pool.submit(lock.release).result()
        assert not lock.locked()


class TestFailedAcquire:
    def test_thread_that_failed_to_acquire_cannot_release(self, client: Any, name: str) -> None:
        def loser() -> None:
            try:
                assert not lock.acquire(blocking=False)
                assert lock.version is None
            finally:
                lock.release()

        with resplock.Lock(client, name, thread_local=False) as lock:
            with pytest.raises(resplock.LockError, match="did not succeed"):
                in_new_thread(loser)
            assert lock.owned()

    @pytest.mark.parametrize("how", ["rejected", "timed out", "canceled", "never started"])
    async def test_task_that_failed_to_acquire_cannot_release(
        self, async_client: Any, name: str, how: str
    ) -> None:
        lock = resplock.AsyncLock(async_client, name)
        attempts = {
            "rejected": partial(lock.acquire, blocking=False),
            "timed out": partial(lock.acquire, blocking_timeout=0.2),
            "canceled": lambda: asyncio.wait_for(lock.acquire(), 0.05),
            "never started": lambda: asyncio.wait_for(lock.acquire(), 0),
        }

        async def loser() -> None:
            try:
                await attempts[how]()
            finally:
                await lock.release()

        async with lock:
            with pytest.raises(resplock.LockError, match="did not succeed"):
                await asyncio.create_task(loser())
            assert await lock.owned()

    async def test_failed_task_cannot_release_later_hold(
        self, async_client: Any, name: str
    ) -> None:
        lock, may_release = resplock.AsyncLock(async_client, name), asyncio.Event()
        has_failed = asyncio.Event()

        async def loser() -> None:
            assert not await lock.acquire(blocking=False)
            has_failed.set()
            await may_release.wait()
            await lock.release()

        async with lock:
            task = asyncio.create_task(loser())
            await has_failed.wait()
        async with lock:
            may_release.set()
            with pytest.raises(resplock.LockError, match="did not succeed"):
                await task
            assert await lock.owned()
