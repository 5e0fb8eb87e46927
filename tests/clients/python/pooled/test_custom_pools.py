"""Locks open their own connections, but follow the application's changes to its pool."""

import asyncio
from typing import Any

import pytest

from tests.clients.python.identities import connections_named
from tests.clients.python.programs import Program, maybe_await
from tests.clients.python.waiters import acquire_in_background, until_waiting
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually

pytestmark = pytest.mark.e2e


async def acquire_after_wait(program: Program, server: ServerProcess, pool: Any, name: str) -> Any:
    """Use both of the locks' connections, and return the holder's LOCK.GET reply."""
    client = program.keep(program.module.Redis.from_pool(pool))
    lock = program.lock(client, name, thread_local=False)
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    assert await lock.locked()
    waiting = asyncio.create_task(acquire_in_background(program, lock))
    await until_waiting(server, name)
    server.call("LOCK.RELEASE", name, "other")
    assert await waiting
    info = await lock.info()
    await lock.release()
    return info


@pytest.mark.parametrize("kind", ["ConnectionPool", "BlockingConnectionPool"])
async def test_make_connection_override_applies_without_using_pool_capacity(
    server: ServerProcess, program: Program, name: str, kind: str
) -> None:
    class Pool(getattr(program.module, kind)):
        def make_connection(self) -> Any:
            connection = super().make_connection()
            connection.username, connection.password = "from-vault", "secret"
            return connection

    server.call("ACL", "SETUSER", "from-vault", "on", ">secret", "~*", "+@all")
    pool = Pool(port=server.port, max_connections=1, protocol=2, decode_responses=True)
    for _ in range(2):  # with an empty pool, and then with a full one
        assert (await acquire_after_wait(program, server, pool, name))["user"] == "from-vault"
        await maybe_await(pool.release(await maybe_await(pool.get_connection())))
        await maybe_await(pool.disconnect())


async def test_connection_class_may_fix_its_arguments(
    server: ServerProcess, program: Program, name: str
) -> None:
    class Tuned(program.module.Connection):
        def __init__(self, **settings: Any) -> None:
            super().__init__(
                socket_timeout=3, health_check_interval=5, decode_responses=True, **settings
            )

    pool = program.module.ConnectionPool(connection_class=Tuned, port=server.port)
    assert (await acquire_after_wait(program, server, pool, name))["key"] == name


async def test_wrapped_pool_can_be_disconnected(server: ServerProcess, program: Program) -> None:
    client_name = f"wrapped-{program.is_async}"
    pool = program.module.ConnectionPool(port=server.port, client_name=client_name)

    class Wrapper:
        def __init__(self) -> None:
            self.pool = pool  # a blocking pool's queue has the same name

        def __getattr__(self, name: str) -> Any:
            return getattr(self.pool, name)

    client = program.module.Redis(connection_pool=Wrapper())
    await program.lock(client, "a").locked()
    await maybe_await(client.ping())
    await maybe_await(client.connection_pool.disconnect())
    await asyncio.to_thread(eventually, lambda: not connections_named(server, client_name))


async def test_pool_reset_applies_changed_settings(
    server: ServerProcess, program: Program, name: str
) -> None:
    client = program.client(server.port, db=4)
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    assert not await program.lock(client, name).locked()
    client.connection_pool.connection_kwargs["db"] = 0
    client.connection_pool.reset()
    assert await program.lock(client, name).locked()


async def test_get_connection_override_may_update_settings(
    server: ServerProcess, program: Program, name: str
) -> None:
    class Pool(program.module.ConnectionPool):
        def get_connection(self) -> Any:
            self.connection_kwargs.update(username=user, password="secret")
            return super().get_connection()

    pool = Pool(port=server.port, max_connections=1, decode_responses=True)
    for user in ("first", "rotated"):
        server.call("ACL", "SETUSER", user, "on", ">secret", "~*", "+@all")
        assert (await acquire_after_wait(program, server, pool, name))["user"] == user
        await maybe_await(pool.disconnect())
        pool.reset()


@pytest.mark.parametrize("kind", ["ConnectionPool", "BlockingConnectionPool"])
async def test_holder_reconnects_although_pool_with_override_is_exhausted(
    server: ServerProcess, program: Program, name: str, kind: str
) -> None:
    class Pool(getattr(program.module, kind)):
        def get_connection(self) -> Any:
            return super().get_connection()

    pool = Pool(port=server.port, max_connections=1, socket_timeout=0.5)
    async with program.lock(program.keep(program.module.Redis.from_pool(pool)), name) as lock:
        busy = await maybe_await(pool.get_connection())
        await maybe_await(pool.disconnect())
        assert await lock.reacquire()
        await maybe_await(pool.release(busy))
