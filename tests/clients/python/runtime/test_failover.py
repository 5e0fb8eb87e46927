"""Locks survive silent connections, frozen nodes and exceptions in the application's callbacks."""

import asyncio
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any

import pytest
import redis

import resplock
from tests.clients.python.host_names import HOST, host_name
from tests.clients.python.identities import login_without_client_info
from tests.clients.python.pools import fill_pool
from tests.clients.python.programs import Program, maybe_await
from tests.clients.python.waiters import acquire_in_background, until_waiting
from tests.framework.process import ServerProcess
from tests.framework.proxy import Fault, Proxy
from tests.framework.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.e2e

TTL_S = 5.0


async def until_renewed(lock: Any) -> None:
    remaining = [lock.remaining]

    def is_decided() -> bool:
        remaining.append(lock.remaining)
        return remaining[-1] > remaining[-2] or bool(lock.lost)

    await asyncio.to_thread(eventually, is_decided)
    assert not lock.lost


async def test_silent_connections_are_replaced_after_first_timeout(
    server: ServerProcess, program: Program, name: str
) -> None:
    """As behind a NAT that has lost its state. The proxy has one thread for each connection."""
    seen, silent = set(), set()

    def intercept(_: bytes) -> bytes | None:
        seen.add(threading.current_thread())
        return b"" if threading.current_thread() in silent else None

    with Proxy([server.port], intercept=intercept) as proxy:
        client = program.client(proxy.port)
        pool = client.connection_pool
        for each in [await maybe_await(pool.get_connection()) for _ in range(8)]:
            await maybe_await(pool.release(each))
        async with program.lock(client, name, TTL_S, thread_local=False) as lock:
            silent.update(seen)
            await until_renewed(lock)


async def test_holder_keeps_lock_while_other_calls_hang(
    server: ServerProcess, program: Program, name: str
) -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(40))
    with Proxy([server.port]) as first:
        clients = [program.client(first.port), program.client(server.port)]
        others = [program.lock(clients, f"{name}/{n}", thread_local=False) for n in range(32)]

        def call_all(method: str) -> list[Any]:
            calls = [getattr(each.lock, method) for each in others]
            return [call() if program.is_async else asyncio.to_thread(call) for call in calls]

        first.latency_s = 0.02  # so that many commands are in flight, as in a busy application
        for method in ("acquire", "owned", "owned", "owned"):
            assert all(await asyncio.gather(*call_all(method)))
        async with program.lock(clients, name, TTL_S, thread_local=False) as lock:
            first.freeze()
            await asyncio.gather(*call_all("release"), until_renewed(lock))


@pytest.mark.parametrize("is_queued", [False, True])
async def test_short_wait_fails_over_from_hung_node(
    server: ServerProcess, program: Program, name: str, is_queued: bool
) -> None:
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    with Proxy([server.port]) as first:
        clients = [program.client(first.port), program.client(server.port)]
        if is_queued:
            rule = first.inject(">wait", Fault.DELAY_REPLY, freezes=True)
        else:
            rule = first.inject(
                "LOCK.ACQUIRE TTL WAIT REQUEST ...", Fault.DELAY_COMMAND, freezes=True
            )
        lock = program.lock(clients, name, blocking_timeout=1)
        assert await lock.locked()
        assert not await lock.acquire()
        assert rule.fired.is_set()


@pytest.mark.parametrize("has_tls", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_each_address_of_host_name_is_a_node(
    server: ServerProcess,
    program: Program,
    name: str,
    has_tls: bool,
    tmp_path: Any,
) -> None:
    """The first address refuses connections, and the next two freeze in turn."""
    context, settings = None, {}
    if has_tls:
        certificates = pytest.importorskip(
            "tests.framework.certificates"
        )  # needs the server's packages
        files = certificates.make(tmp_path, "locks.test")
        context, settings = files.server_context(), {**files.redis_py, "ssl_check_hostname": True}

    with host_name(server.port, 3, context) as host:
        nodes = host.nodes
        host.ips.insert(0, "127.0.0.2")
        client = program.keep(
            program.module.Redis(host="locks.test", port=nodes[0].port, **settings)
        )
        async with program.lock(client, name, TTL_S) as lock:
            for node in nodes[:2]:
                node.freeze()
                assert await lock.reacquire()
        if has_tls:
            # redis-py's default retries can outlast the command timeout, which would hide the error.
            client = program.keep(
                program.module.Redis(host="other.test", port=nodes[0].port, retry=None, **settings)
            )
            nodes[0].thaw()
            with pytest.raises(redis.ConnectionError, match="Hostname mismatch"):
                await program.lock(client, name, retry_timeout=0).locked()


@pytest.mark.parametrize("setup", ["no_client_info", "once_full"])
async def test_used_pool_does_not_keep_locks_on_hung_address(
    server: ServerProcess, program: Program, name: str, setup: str
) -> None:
    settings = {"max_connections": 2} if setup == "once_full" else login_without_client_info(server)
    with host_name(server.port, 2) as host:
        client = program.keep(program.module.Redis(host=HOST, port=host.port, **settings))
        await fill_pool(client.connection_pool, 2)
        async with program.lock(client, name, TTL_S) as lock:
            host.nodes[0].freeze()
            assert await lock.reacquire()
        assert await lock.acquire(blocking_timeout=1)
        await lock.release()
    assert server.call("LOCK.GET", name) is None


@pytest.mark.parametrize(
    "error", [KeyError("secret"), asyncio.CancelledError()], ids=["error", "canceled"]
)
async def test_renewal_outlasts_failing_credential_provider(
    server: ServerProcess,
    program: Program,
    name: str,
    caplog: pytest.LogCaptureFixture,
    error: BaseException,
) -> None:
    errors = []

    class Provider(redis.CredentialProvider):
        def get_credentials(self) -> tuple[str, str]:
            if errors:
                raise errors.pop()
            return "rotated", "secret"

        async def get_credentials_async(self) -> tuple[str, str]:
            return self.get_credentials()

    server.call("ACL", "SETUSER", "rotated", "on", ">secret", "~*", "+@all", "-lock.watch")
    client = program.client(server.port, credential_provider=Provider())
    async with program.lock(client, name, TTL_S, thread_local=False) as lock:
        await asyncio.to_thread(eventually, lambda: lock.remaining < TTL_S * 0.7)
        errors += [error] * 3
        server.call("CLIENT", "KILL", "USER", "rotated")
        await until_renewed(lock)
    # After the first error, older versions of redis-py keep using a pooled connection without its login.
    assert len(errors) <= (0 if redis.VERSION >= (8, 2) else 2)
    assert caplog.text.count("failed to renew") == 1
    assert "secret" not in caplog.text


async def test_credential_provider_runs_in_context_of_acquire(
    server: ServerProcess, program: Program, name: str
) -> None:
    password: ContextVar[str] = ContextVar("password")

    class Provider(redis.CredentialProvider):
        def get_credentials(self) -> tuple[str, str]:
            return "in-context", password.get()

        async def get_credentials_async(self) -> tuple[str, str]:
            return self.get_credentials()

    server.call("ACL", "SETUSER", "in-context", "on", ">secret", "~*", "+@all")
    password.set("secret")
    client = program.client(server.port, credential_provider=Provider())
    async with program.lock(client, name, TTL_S, thread_local=False) as lock:
        server.call("CLIENT", "KILL", "USER", "in-context")
        await until_renewed(lock)


async def test_failover_is_logged_once(
    server: ServerProcess, program: Program, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        clients = [program.client(each) for each in (port, port, server.port)]
        assert not await program.lock(clients, name).locked()
    assert caplog.text.count("failing over from 127.0.0.1:") == 1


async def test_holder_and_waiter_continue_after_client_is_closed(
    server: ServerProcess, program: Program, r: Any, name: str
) -> None:
    holder, waiter = (program.lock(r, name, thread_local=False, retry_timeout=0) for _ in range(2))
    async with holder:
        waiting = asyncio.create_task(acquire_in_background(program, waiter))
        await until_waiting(server, name)
        await maybe_await(r.aclose() if program.is_async else r.close())
        assert await holder.reacquire()
    assert await asyncio.wait_for(waiting, DEADLINE_S)
    await waiter.release()


def test_connection_that_closed_while_idle_needs_no_retry(server: ServerProcess, name: str) -> None:
    with (
        Proxy([server.port]) as proxy,
        redis.Redis("127.0.0.1", proxy.port) as client,
        resplock.Lock(client, name, retry_timeout=0),
    ):
        proxy.disconnect()


def test_caller_does_not_pack_with_hiredis(server: ServerProcess, name: str) -> None:
    """hiredis crashes the process if a signal handler raises while it packs an int."""
    called = set()
    with redis.Redis(port=server.port) as client, resplock.Lock(client, name) as lock:
        sys.setprofile(lambda _, event, it: event == "c_call" and called.add(it.__name__))
        try:
            lock.reacquire()
        finally:
            sys.setprofile(None)
    assert called
    assert "pack_command" not in called
