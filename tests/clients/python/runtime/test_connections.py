"""How commands share connections, and use the late replies on them."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis

import resplock
from tests.clients.python.identities import connections_named
from tests.clients.python.programs import Program, maybe_await, suspend
from tests.clients.python.waiters import acquire_in_background, until_waiting
from tests.framework.fixtures import MakeServer
from tests.framework.ports import Ports
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy, proxy
from tests.framework.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.e2e


async def test_waiters_share_a_connection_and_keep_their_order_when_it_fails(
    server: ServerProcess, program: Program, name: str
) -> None:
    client_name, count = f"shared-{program.is_async}", 12
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(count + 1))
    client = program.client(server.port, client_name=client_name, decode_responses=True)
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    locks = [program.lock(client, name, 600, thread_local=False) for _ in range(count)]
    tasks = []
    for lock in locks:
        tasks.append(asyncio.create_task(acquire_in_background(program, lock)))
        await until_waiting(server, name, len(tasks))
    ids = connections_named(server, client_name)
    assert len(ids) < count / 2
    for each in ids:
        server.call("CLIENT", "KILL", "ID", each)
    server.call("LOCK.RELEASE", name, "other")
    for number, lock in enumerate(locks):
        assert await asyncio.wait_for(tasks[number], DEADLINE_S)
        await lock.release()


async def test_late_reply_is_used_although_the_retries_get_none(
    server: ServerProcess, program: Program, name: str
) -> None:
    was_retried, renewals = threading.Event(), []

    def intercept(request: bytes) -> bytes | None:
        if b"LOCK.RENEW" not in request:
            return None
        renewals.append(request)
        if len(renewals) > 1:
            was_retried.set()
            return b""
        was_retried.wait(DEADLINE_S)
        return None

    with proxy(server.port, intercept) as port:
        async with program.lock(program.client(port, socket_timeout=0.5), name, 20) as lock:
            assert await lock.reacquire()
    assert was_retried.is_set()


async def test_renewal_does_not_wait_for_exhausted_pool(
    server: ServerProcess, program: Program, name: str
) -> None:
    pool = program.module.BlockingConnectionPool(port=server.port, max_connections=1, timeout=None)
    async with program.lock(program.keep(program.module.Redis.from_pool(pool)), name, 20) as lock:
        busy = await maybe_await(pool.get_connection())
        assert await lock.reacquire()
        await maybe_await(pool.release(busy))


async def test_holder_takes_last_connection_from_waiters(
    own_server: ServerProcess, program: Program, name: str
) -> None:
    own_server.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "max-connections=3")
    client = program.client(own_server.port, username="app", password="secret")
    holder, waiter = (program.lock(client, name, 30, thread_local=False) for _ in range(2))
    await holder.acquire()
    waiting = asyncio.create_task(acquire_in_background(program, waiter))
    await until_waiting(own_server, name)
    await asyncio.to_thread(
        eventually, lambda: b"cmd=lock.check" in own_server.call("CLIENT", "LIST")
    )
    own_server.call("ACL", "SETUSER", "app", "max-connections=1")
    await maybe_await(client.connection_pool.disconnect())
    assert await holder.reacquire()
    own_server.call("ACL", "SETUSER", "app", "max-connections=10")
    await holder.release()
    assert await waiting
    await waiter.release()


def test_connections_resume_tls_session(make_server: MakeServer, ports: Ports) -> None:
    certificates = pytest.importorskip(
        "tests.framework.certificates"
    )  # needs the server's packages
    files, port = certificates.shared(), ports.take()
    make_server(f"--tls-port={port}", *files.flags, port=ports.take()).start()
    resumed: list[Any] = []

    def on_connect(connection: Any) -> None:
        connection.on_connect()
        resumed.append(connection._sock.session_reused)

    client = redis.Redis(
        host="localhost", port=port, redis_connect_func=on_connect, **files.redis_py
    )
    for _ in range(2):
        with client:
            resplock.Lock(client, "a").locked()
    assert resumed == [False, True]


async def test_plaintext_on_tls_port_names_likely_cause(
    make_server: MakeServer, ports: Ports, program: Program
) -> None:
    files, port = pytest.importorskip("tests.framework.certificates").shared(), ports.take()
    make_server(f"--tls-port={port}", *files.flags, port=ports.take()).start()
    with pytest.raises(redis.ConnectionError, match="is a TLS port, use rediss://"):
        await program.lock(program.client(port), "a", retry_timeout=0).acquire()


async def test_three_connections_serve_holder_waiter_and_application(
    own_server: ServerProcess, program: Program, name: str
) -> None:
    own_server.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "max-connections=3")
    client = program.client(own_server.port, username="app", password="secret")
    holder, waiter = (program.lock(client, name, 600, thread_local=False) for _ in range(2))
    await holder.acquire()
    await asyncio.to_thread(
        eventually, lambda: b"cmd=lock.check" in own_server.call("CLIENT", "LIST")
    )
    waiting = asyncio.create_task(acquire_in_background(program, waiter))
    await until_waiting(own_server, name)
    await maybe_await(client.execute_command("LOCK.BREAK", name))
    assert await waiting
    assert await maybe_await(holder.lost.wait(DEADLINE_S))
    await waiter.release()


def test_command_after_pause_needs_no_thread_or_probe(
    server: ServerProcess, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Proxy([server.port]) as link, redis.Redis("127.0.0.1", link.port) as client:
        lock = resplock.Lock(client, name)
        lock.locked()
        before, starters, start = len(link.commands()), [], threading.Thread.start
        monkeypatch.setattr(
            threading.Thread,
            "start",
            lambda it: (starters.append(threading.get_ident()), start(it)),
        )
        for _ in range(3):
            suspend(monkeypatch, 0.15)
            lock.locked()
        assert [each[0] for each in link.commands()[before:]] == [b"LOCK.GET"] * 3
        assert threading.get_ident() not in starters


async def test_connection_class_with_own_io_sees_all_commands(
    server: ServerProcess, program: Program, name: str
) -> None:
    sent = []

    class Traced(program.module.Connection):
        def send_packed_command(self, command: Any, check_health: bool = True) -> Any:
            sent.extend(command)
            return super().send_packed_command(command, check_health)

    pool = program.module.ConnectionPool(connection_class=Traced, port=server.port)
    lock = program.lock(
        program.keep(program.module.Redis.from_pool(pool)), name, 600, thread_local=False
    )
    assert await lock.info() is None
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    waiting = asyncio.create_task(acquire_in_background(program, lock))
    await until_waiting(server, name)
    server.call("LOCK.RELEASE", name, "other")
    assert await waiting
    server.call("LOCK.BREAK", name)
    with pytest.raises(resplock.LockNotOwnedError):
        await lock.release()
    assert all(word in b"".join(sent) for word in (b"LOCK.GET", b"\nWAIT", b"LOCK.RELEASE"))


async def test_connection_closed_while_loop_was_blocked_needs_no_retry(
    server: ServerProcess,
    program: Program,
    name: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    client_name = f"idle-{program.is_async}"
    lock = program.lock(program.client(server.port, client_name=client_name), name, retry_timeout=0)
    await lock.locked()
    server.call("CLIENT", "KILL", "ID", *connections_named(server, client_name))
    eventually(lambda: not connections_named(server, client_name))
    suspend(monkeypatch, 1)
    async with lock:
        assert f"failing over from 127.0.0.1:{server.port}" not in caplog.text
