"""One lock object for several threads, tasks and processes: each releases what it has acquired itself."""

import asyncio
import os
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest
import redis
import redis.asyncio
from redis.exceptions import LockError, LockNotOwnedError

import resplock
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.e2e


@pytest.fixture
def client(server: ServerProcess) -> Any:
    with redis.Redis(port=server.port, decode_responses=True) as made:
        yield made


@pytest.fixture
async def tasks_client(server: ServerProcess) -> AsyncIterator[Any]:
    async with redis.asyncio.Redis(port=server.port) as made:
        yield made


async def _in_a_task(lock: resplock.AsyncLock) -> bool:
    return await asyncio.create_task(lock.acquire())


async def _by_a_task(lock: resplock.AsyncLock) -> bool:
    async def help_out() -> bool:
        return await lock.acquire()

    return await asyncio.create_task(help_out())


class TestTasks:
    async def test_task_that_lost_lock_does_not_release_next_holder(
        self, tasks_client: Any, client: Any, name: str
    ) -> None:
        lock = resplock.AsyncLock(tasks_client, name)
        versions: list[int | None] = []
        first_is_in, second_is_in, first_is_out = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def first() -> None:
            async with lock:
                first_is_in.set()
                await lock.lost.wait(DEADLINE_S)
                await second_is_in.wait()
                versions.append(lock.version)

        async def second() -> None:
            async with lock:
                versions.append(lock.version)
                second_is_in.set()
                await first_is_out.wait()
                assert await lock.owned()

        losing = asyncio.create_task(first())
        await first_is_in.wait()
        waiting = asyncio.create_task(second())
        await asyncio.to_thread(eventually, lambda: _waiters(client, name))
        client.execute_command("LOCK.BREAK", name)
        with pytest.raises(LockNotOwnedError):
            await losing
        first_is_out.set()
        await waiting
        next_one, lost_one = versions
        assert lost_one is not None
        assert next_one is not None
        assert lost_one < next_one, "a stale write would pass the fence"

    @pytest.mark.parametrize("acquire", [_in_a_task, _by_a_task])
    async def test_loss_reaches_task_whose_acquire_ran_in_subtask(
        self, tasks_client: Any, client: Any, name: str, acquire: Callable[[Any], Awaitable[bool]]
    ) -> None:
        lock = resplock.AsyncLock(tasks_client, name)
        second_is_in, first_is_out = asyncio.Event(), asyncio.Event()

        async def second() -> None:
            await acquire(lock)
            second_is_in.set()
            await first_is_out.wait()
            assert client.execute_command("LOCK.GET", name)
            await lock.release()

        await acquire(lock)
        lost, version = lock.lost, lock.version
        waiting = asyncio.create_task(second())
        await asyncio.to_thread(eventually, lambda: _waiters(client, name))
        client.execute_command("LOCK.BREAK", name)
        await second_is_in.wait()
        assert await lost.wait(DEADLINE_S)
        assert lock.lost
        assert lock.version == version
        with pytest.raises(LockNotOwnedError):
            await lock.release()
        first_is_out.set()
        await waiting
        assert client.execute_command("LOCK.GET", name) is None

    async def test_loss_detected_on_thread_runs_callback_in_event_loop(
        self, tasks_client: Any, name: str
    ) -> None:
        """The event loop is blocked, so it cannot detect the loss itself."""
        lock = resplock.AsyncLock(tasks_client, name, ttl=1.0, auto_renew=False)
        told: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        lock.on_lost(lambda _: told.set_result(threading.current_thread().name))
        await lock.acquire()
        lost = lock.lost
        thread = threading.Thread(target=lambda: eventually(lambda: lock.lost))
        thread.start()
        thread.join(DEADLINE_S)
        assert lost
        assert await asyncio.wait_for(told, DEADLINE_S) == threading.current_thread().name
        assert await lost.wait()

    async def test_each_task_has_own_semaphore_permit(
        self, tasks_client: Any, client: Any, name: str
    ) -> None:
        semaphore = resplock.AsyncSemaphore(tasks_client, name, limit=3)
        entered = [asyncio.Event() for _ in range(3)]

        async def job(own: asyncio.Event) -> None:
            async with semaphore:
                own.set()
                for each in entered:
                    await each.wait()

        await asyncio.gather(*map(job, entered))
        assert client.execute_command("LOCK.GET", name) is None

    async def test_task_may_release_lock_acquired_by_finished_task(
        self, tasks_client: Any, name: str
    ) -> None:
        lock = resplock.AsyncLock(tasks_client, name)
        async with lock:
            pass
        assert await asyncio.create_task(lock.acquire())
        assert lock.version
        await lock.release()
        assert not await lock.locked()

    async def test_second_release_does_not_release_other_task(
        self, tasks_client: Any, name: str
    ) -> None:
        lock = resplock.AsyncLock(tasks_client, name)
        is_in, is_over = asyncio.Event(), asyncio.Event()

        async def other() -> None:
            async with lock:
                is_in.set()
                await is_over.wait()

        await lock.acquire()
        await lock.release()
        holding = asyncio.create_task(other())
        await is_in.wait()
        with pytest.raises(LockError):
            await lock.release()
        assert await lock.locked()
        is_over.set()
        await holding


class TestThreads:
    def test_thread_that_lost_lock_does_not_release_next_holder(
        self, client: Any, name: str
    ) -> None:
        lock = resplock.Lock(client, name, thread_local=False)
        is_over = threading.Event()
        seen: list[bool] = []

        def second() -> None:
            with lock:
                is_over.wait(DEADLINE_S)
                seen.append(lock.owned())

        thread = threading.Thread(target=second)
        lock.acquire()
        thread.start()
        eventually(lambda: _waiters(client, name))
        client.execute_command("LOCK.BREAK", name)
        assert lock.lost.wait(DEADLINE_S)
        with pytest.raises(LockNotOwnedError):
            lock.release()
        is_over.set()
        thread.join(DEADLINE_S)
        assert seen == [True]

    def test_blocking_acquire_by_holder_raises_deadlock_error(self, client: Any, name: str) -> None:
        lock = resplock.Lock(client, name)
        with lock:
            with pytest.raises(resplock.DeadlockError, match="wait for itself"):
                lock.acquire()
            assert not lock.acquire(blocking=False)
            assert not lock.acquire(blocking_timeout=0.01)
            assert lock.owned()


class TestProcesses:
    def test_forked_child_does_not_release_lock_of_parent(self, client: Any, name: str) -> None:
        with resplock.Lock(client, name) as lock:
            child = os.fork()
            if not child:
                _leave_a_copied_block(lock)
            _, status = os.waitpid(child, 0)
            assert status == 0
            assert lock.owned()


def _leave_a_copied_block(lock: Any) -> None:
    """End a forked child within the block. Its exit status is 0 if it has no hold there."""
    status = 1
    try:
        has_none = lock.version is None and not lock.remaining and not lock.lost
        lock.__exit__(None, None, None)
        status = 0 if has_none else 2
    finally:
        os._exit(status)


def _waiters(client: Any, name: str) -> int:
    return int(resplock.Lock(client, name).info()["waiter_count"])  # type: ignore[index]
