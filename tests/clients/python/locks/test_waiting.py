"""Waiting in the server's queue, with threads and with asyncio, over one node."""

import asyncio
import contextlib
import re
import socket
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import patch

import pytest
import redis
from redis.exceptions import LockError

import resplock
from resplock.client.protocol import acquisition
from resplock.client.runtime import pipeline, session
from resplock.client.runtime.sync_driver import SyncSignal
from tests.clients.python.programs import Program, maybe_await
from tests.clients.python.waiters import acquire_in_background, until_waiting, waiter_count
from tests.framework.fixtures import MakeServer
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy
from tests.framework.waiting import DEADLINE_S, eventually, now_ms

pytestmark = pytest.mark.e2e


async def until_waits_repeat(waiters: int) -> None:
    """Wait until this many waiters have each repeated their request three times."""
    kind = acquisition.Acquisition
    with patch.object(kind, "_args", autospec=True, side_effect=kind._args) as spy:

        def have_repeated() -> bool:
            requests = Counter(call.args[0] for call in spy.call_args_list)
            return sum(count >= 3 for count in requests.values()) >= waiters

        await asyncio.to_thread(eventually, have_repeated)


async def test_release_promotes_waiter(server: ServerProcess, program: Program, name: str) -> None:
    r = program.client(server.port)
    first, second = (program.lock(r, name, thread_local=False) for _ in range(2))
    await first.acquire()
    waiting = asyncio.create_task(acquire_in_background(program, second))
    await until_waiting(server, name)
    version = first.version
    await first.release()
    assert await waiting
    assert second.version > version
    await second.release()


async def test_wait_outlasts_socket_timeout_of_client(
    server: ServerProcess, program: Program, name: str
) -> None:
    r = program.client(server.port, socket_timeout=0.2)
    first, second = (program.lock(r, name, thread_local=False) for _ in range(2))
    await first.acquire()
    waiting = asyncio.create_task(acquire_in_background(program, second))
    await asyncio.sleep(0.6)
    assert waiter_count(server, name) == 1
    await first.release()
    assert await waiting
    await second.release()


async def test_repeated_wait_keeps_queue_position(
    server: ServerProcess, program: Program, r: Any, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Later waiters stay behind it, although it repeats its request."""
    monkeypatch.setattr(acquisition, "REPEAT_INTERVAL_S", 0.1)
    monkeypatch.setattr(pipeline, "HEARTBEAT_INTERVAL_S", 0.05)
    holder, early, late = (program.lock(r, name, thread_local=False) for _ in range(3))
    await holder.acquire()
    tasks = [asyncio.create_task(acquire_in_background(program, early))]
    await until_waiting(server, name)
    await until_waits_repeat(1)
    tasks.append(asyncio.create_task(acquire_in_background(program, late)))
    await until_waiting(server, name, 2)
    await until_waits_repeat(2)
    assert waiter_count(server, name) == 2
    await holder.release()
    assert await tasks[0]
    assert not tasks[1].done()
    await early.release()
    assert await tasks[1]
    await late.release()


async def test_server_without_shared_waits_is_rejected(
    server: ServerProcess, program: Program, name: str
) -> None:
    def reject_shared_waits(data: bytes) -> bytes | None:
        return b"-ERR syntax error\r\n" if b"ASYNCWAIT" in data else None

    server.call("LOCK.ACQUIRE", name, "holder", "TTL", 60_000)
    with Proxy([server.port], intercept=reject_shared_waits) as proxy:
        lock = program.lock(program.client(proxy.port), name)
        with pytest.raises(redis.ResponseError, match=r"ASYNCWAIT.*0\.12\.0 or later"):
            await lock.acquire()


def test_wait_is_repeated_without_waking_its_thread(
    server: ServerProcess, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Thousands of waking threads would starve the renewals of their process."""
    monkeypatch.setattr(acquisition, "REPEAT_INTERVAL_S", 0.01)
    monkeypatch.setattr(pipeline, "HEARTBEAT_INTERVAL_S", 0.01)
    monkeypatch.setattr(session, "WAKE_INTERVAL_S", 0.01)
    monkeypatch.setattr(session, "WAKES_PER_S_MAX", 0.001)
    server.call("LOCK.ACQUIRE", name, "holder", "TTL", 60_000)
    with redis.Redis(port=server.port) as client, ThreadPoolExecutor() as pool:
        lock = resplock.Lock(client, name, thread_local=False, blocking_timeout=DEADLINE_S)
        waiting = pool.submit(lock.acquire)
        eventually(lambda: waiter_count(server, name) == 1)
        with (
            patch.object(SyncSignal, "wait", autospec=True, side_effect=SyncSignal.wait) as wait,
            patch.object(pipeline, "encode_command", wraps=pipeline.encode_command) as sent,
        ):
            eventually(lambda: sum("WAIT" in call.args[0] for call in sent.call_args_list) >= 10)
        server.call("LOCK.RELEASE", name, "holder")
        assert waiting.result()
        lock.release()
    assert wait.call_count < 5


async def test_waiters_do_not_exhaust_connection_pool(
    server: ServerProcess, program: Program, name: str
) -> None:
    """Otherwise, the holder could neither renew nor release."""
    r = program.client(server.port, max_connections=2)
    holder = program.lock(r, name, retry_timeout=1.0)
    options = {"thread_local": False, "blocking_timeout": DEADLINE_S}
    one, two = (program.lock(r, name, **options) for _ in range(2))
    await holder.acquire()
    first = asyncio.create_task(acquire_in_background(program, one))
    await until_waiting(server, name)
    second = asyncio.create_task(acquire_in_background(program, two))
    await until_waiting(server, name, 2)
    assert await maybe_await(r.ping())
    await holder.release()
    assert await first
    await one.release()
    assert await second
    await two.release()


async def test_blocking_timeout_ends_wait_and_leaves_queue(
    server: ServerProcess, program: Program, name: str
) -> None:
    server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
    lock = program.lock(program.client(server.port), name, blocking_timeout=0.3)
    started_at = now_ms()
    assert not await lock.acquire()
    assert now_ms() - started_at >= 300, "a lower bound, which holds under any load"
    assert waiter_count(server, name) == 0
    with pytest.raises(LockError, match="within the time specified"):
        async with lock:
            pytest.fail("it is held by somebody else")


async def test_client_unblock_raises_lock_error(
    server: ServerProcess, program: Program, name: str
) -> None:
    server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
    client = program.client(server.port, client_name="waits")
    lock = program.lock(client, name)
    waiting = asyncio.create_task(acquire_in_background(program, lock))
    await until_waiting(server, name)
    lines = server.call("CLIENT", "LIST").decode().splitlines()
    ids = [re.search(r"id=(\d+)", line)[1] for line in lines if "name=waits" in line]
    assert sum(server.call("CLIENT", "UNBLOCK", each, "ERROR") for each in ids) == 1
    with pytest.raises(LockError, match="CLIENT UNBLOCK"):
        await waiting


async def test_canceled_task_leaves_queue(server: ServerProcess, name: str) -> None:
    program = Program("asyncio")
    r = program.client(server.port)
    server.call("LOCK.ACQUIRE", name, "somebody", "TTL", 0)
    lock = resplock.AsyncLock(r, name)
    waiting = asyncio.create_task(lock.acquire())
    await until_waiting(server, name)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    assert waiting.cancelled()
    assert waiter_count(server, name) == 0
    assert server.call("LOCK.RELEASE", name, "somebody")
    assert await lock.acquire(blocking=False), "nobody has it, and nobody is in the way"
    await lock.release()
    await program.close()


async def test_no_cancellation_is_lost_while_the_command_is_sent(
    server: ServerProcess, name: str
) -> None:
    program = Program("asyncio")
    r = program.client(server.port, socket_timeout=DEADLINE_S)
    for iterations in range(15):
        await r.ping()
        acquiring = asyncio.create_task(resplock.AsyncLock(r, f"{name}/{iterations}").acquire())
        for _ in range(iterations):
            await asyncio.sleep(0)
        was_running = acquiring.cancel()
        await asyncio.wait([acquiring])
        assert acquiring.cancelled() == was_running, iterations
    await program.close()


def test_waiter_is_granted_after_server_restart(make_server: MakeServer, name: str) -> None:
    server = make_server().start()
    with redis.Redis(port=server.port) as r:
        holder = resplock.Lock(r, name)
        holder.acquire()
        waiting = resplock.Lock(r, name, thread_local=False)
        got: list[bool] = []
        thread = threading.Thread(target=lambda: got.append(waiting.acquire()))
        thread.start()
        eventually(lambda: waiter_count(server, name) == 1)
        server.restart()
        version = holder.version
        holder.release()
        thread.join(DEADLINE_S)
        assert got == [True]
        assert waiting.version > version
        waiting.release()


async def test_only_first_lock_waits_for_hung_node(
    server: ServerProcess, program: Program, name: str
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as hung, contextlib.ExitStack() as connections:
        hung.setblocking(False)
        nodes = [program.client(hung.getsockname()[1]), program.client(server.port)]
        for _ in range(4):
            async with program.lock(nodes, name):
                pass
        accepted = []
        with contextlib.suppress(BlockingIOError):
            while True:
                accepted.append(connections.enter_context(hung.accept()[0]))
        assert len(accepted) == 1


def test_threads_sharing_one_lock_are_mutually_exclusive(server: ServerProcess, name: str) -> None:
    served: list[int] = []
    inside = threading.Lock()
    with redis.Redis(port=server.port) as r:
        lock = resplock.Lock(r, name)

        def work() -> None:
            for _ in range(5):
                with lock:
                    assert inside.acquire(blocking=False), "two holders"
                    served.append(lock.version or 0)
                    inside.release()

        threads = [threading.Thread(target=work) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(DEADLINE_S)
    assert len(served) == 40
    assert served == sorted(set(served))
    assert server.call("LOCK.GET", name) is None
