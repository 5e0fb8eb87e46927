"""Locks reject a pool whose connections have another database or user, and leave other pools alone."""

import asyncio
import functools
import threading
from typing import Any
from unittest.mock import patch

import pytest
import redis
import redis.asyncio
import wrapt

import resplock
from tests.clients.python.identities import (
    as_user,
    holder_identities,
    login_without_client_info,
    observer_of,
)
from tests.clients.python.pools import DATABASE, fill_pool, selecting_pool, wrapping_pool
from tests.clients.python.programs import Program, maybe_await
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy, proxy
from tests.framework.waiting import eventually

pytestmark = pytest.mark.e2e

MINIMAL_RULES = ("+lock.acquire", "+lock.renew", "+lock.release", "+lock.cancel", "+select|3")


@pytest.fixture(params=["all", "minimal"])
def login(request: pytest.FixtureRequest, server: ServerProcess) -> dict[str, str]:
    rules = ["+@all"] if request.param == "all" else MINIMAL_RULES
    server.call("ACL", "SETUSER", request.param, "reset", "on", ">secret", "~*", *rules)
    return {"username": request.param, "password": "secret"}


async def assert_rejected(server: ServerProcess, lock: Any, advice: str = "pass db=") -> None:
    with pytest.raises(RuntimeError, match=advice):
        await lock.acquire()
    assert server.call("LOCK.GET", lock.name) is None


async def assert_locks_in(db: int, server: ServerProcess, lock: Any) -> None:
    with observer_of(server, db) as observer:
        async with lock:
            assert observer.execute_command("LOCK.CHECK", lock.name, lock.version)


@pytest.mark.parametrize("is_late", [False, True], ids=["before_first_lock", "after_first_lock"])
async def test_select_is_rejected(
    server: ServerProcess, login: Any, program: Program, name: str, is_late: bool
) -> None:
    client = program.client(server.port, **login)
    lock = program.lock(client, name)
    if is_late:
        await fill_pool(client.connection_pool, 1)
        await assert_locks_in(0, server, lock)
    await maybe_await(client.select(3))
    for _ in range(2):
        await assert_rejected(server, lock)


@pytest.mark.parametrize("pooled", [0, 1], ids=["own_connection", "pooled_connection"])
async def test_server_that_does_not_report_database_gets_no_acquire(
    server: ServerProcess, program: Program, name: str, pooled: int
) -> None:
    def hide_database(chunk: bytes) -> bytes | None:
        hello = b"%2\r\n+server\r\n+redis\r\n+proto\r\n:3\r\n"
        return hello if b"HELLO" in chunk else None

    with proxy(server.port, hide_database) as port:
        client = program.client(port, protocol=3)
        await fill_pool(client.connection_pool, pooled)
        with pytest.raises(redis.ResponseError, match=r"needs resplock 0\.12\.0 or later"):
            await program.lock(client, name).acquire()
    assert server.call("LOCK.GET", name) is None


async def test_used_pool_with_configured_database_is_accepted(
    server: ServerProcess, login: Any, program: Program, name: str
) -> None:
    client = program.client(server.port, db=3, **login)
    await fill_pool(client.connection_pool, 2)
    for _ in range(2):
        await assert_locks_in(3, server, program.lock(client, name))


async def test_override_is_checked_for_each_tenant(
    server: ServerProcess, program: Program, name: str
) -> None:
    pool = selecting_pool(program, port=server.port, **login_without_client_info(server))
    lock = program.lock(program.keep(program.module.Redis.from_pool(pool)), name)
    for _ in range(2):
        DATABASE.set(0)
        await assert_locks_in(0, server, lock)
        DATABASE.set(3)
        await assert_rejected(server, lock)


async def test_waiter_is_rejected_after_select(
    server: ServerProcess, program: Program, name: str
) -> None:
    client = program.client(server.port, **login_without_client_info(server))
    await maybe_await(client.select(3))
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 300)
    with pytest.raises(RuntimeError, match="pass db="):
        await program.lock(client, name).acquire()


async def test_override_fails_closed_while_its_connections_are_silent(
    server: ServerProcess, program: Program, name: str
) -> None:
    """The override could select another database for this caller, although it never has before."""
    is_silent = False

    def drop_checks(chunk: bytes) -> bytes | None:
        return b"" if is_silent and chunk.endswith(b"HELLO\r\n") else None

    with proxy(server.port, drop_checks) as port:
        pool = wrapping_pool(program, port=port, socket_timeout=0.5)
        lock = program.lock(
            program.keep(program.module.Redis.from_pool(pool)), name, retry_timeout=0
        )
        await assert_locks_in(0, server, lock)
        is_silent = True
        with pytest.raises(redis.TimeoutError):
            await lock.acquire(blocking=False)
    assert server.call("LOCK.GET", name) is None


def test_override_sees_thread_locals_of_caller(server: ServerProcess, name: str) -> None:
    tenant = threading.local()
    tenant.db = 3

    class Pool(redis.ConnectionPool):
        def get_connection(self) -> Any:
            db, connection = tenant.db, super().get_connection()
            connection.send_command("SELECT", db)
            connection.read_response()
            return connection

    client = redis.Redis.from_pool(Pool(port=server.port))
    with client, pytest.raises(RuntimeError, match="pass db=3"):
        resplock.Lock(client, name).acquire()


def test_override_may_route_only_within_configured_cluster(
    server: ServerProcess, name: str
) -> None:
    class Router(redis.ConnectionPool):
        shard: redis.ConnectionPool

        def get_connection(self) -> Any:
            return self.shard.get_connection()

        def release(self, connection: Any) -> None:
            self.shard.release(connection)

    def other_cluster(chunk: bytes) -> bytes | None:
        return b"-NOTHELD the lock is not held\r\n" if b"LOCK.RENEW" in chunk else None

    router = Router(port=server.port)
    with redis.Redis.from_pool(router) as client:
        lock = resplock.Lock(client, name)
        with proxy(server.port, lambda _: None) as port, redis.Redis(port=port) as same:
            router.shard = same.connection_pool
            with lock:
                assert server.call("LOCK.CHECK", name, lock.version)
        with proxy(server.port, other_cluster) as port, redis.Redis(port=port) as other:
            router.shard = other.connection_pool
            with pytest.raises(RuntimeError, match="another cluster"):
                lock.acquire()
    assert server.call("LOCK.GET", name) is None


@pytest.mark.parametrize("how", ["command", "lower_case", "pipeline"])
async def test_select_of_another_client_of_wrapped_pool_is_rejected(
    server: ServerProcess, program: Program, r: Any, name: str, how: str
) -> None:
    class Wrapper:
        def __getattr__(self, attribute: str) -> Any:
            return getattr(r.connection_pool, attribute)

    lock = program.lock(program.module.Redis(connection_pool=Wrapper()), name)
    await maybe_await(r.ping())
    await assert_locks_in(0, server, lock)
    if how == "pipeline":
        await maybe_await(r.pipeline(False).select(3).execute())
    else:
        await maybe_await(r.select(3) if how == "command" else r.execute_command("select", 3))
    await assert_rejected(server, lock)
    with pytest.raises(RuntimeError, match="pass db=3"):
        await lock.locked()


async def test_temporary_select_is_accepted(
    server: ServerProcess, program: Program, r: Any, name: str
) -> None:
    for _ in range(2):
        await maybe_await(r.select(3))
        await maybe_await(r.select(0))
        await assert_locks_in(0, server, program.lock(r, name))


async def test_select_does_not_affect_held_lock(program: Program, r: Any, name: str) -> None:
    async with program.lock(r, name) as lock:
        await maybe_await(r.select(3))
        assert await lock.reacquire()
        assert await lock.owned()


async def test_concurrent_first_acquires_are_all_rejected(server: ServerProcess, name: str) -> None:
    async with redis.asyncio.Redis(port=server.port) as client:
        await client.select(3)
        acquires = (resplock.AsyncLock(client, f"{name}/{each}").acquire() for each in range(20))
        outcomes = await asyncio.gather(*acquires, return_exceptions=True)
    assert all(isinstance(each, RuntimeError) for each in outcomes), outcomes


@pytest.mark.parametrize("is_asked", [False, True], ids=["select_seen", "connection_asked"])
async def test_select_is_rejected_while_its_connection_is_busy(
    server: ServerProcess, program: Program, name: str, is_asked: bool
) -> None:
    pool = program.module.BlockingConnectionPool(port=server.port, max_connections=1, timeout=None)
    client = program.keep(program.module.Redis.from_pool(pool))
    lock = program.lock(client, name)
    await fill_pool(pool, 1)
    if not is_asked:
        await assert_locks_in(0, server, lock)
    await maybe_await(client.select(3))
    if is_asked:
        await assert_rejected(server, lock, "pass db=3")
    busy = await maybe_await(pool.get_connection())
    await assert_rejected(server, lock, "pass db=3")
    await maybe_await(pool.release(busy))


@pytest.mark.parametrize("kind", ["default", "blocking", "wrapping"])
async def test_lock_is_acquired_while_subscriptions_fill_pool(
    server: ServerProcess, program: Program, name: str, kind: str
) -> None:
    settings = {"port": server.port, "max_connections": 100 if kind == "default" else 2}
    if kind == "blocking":
        pool = program.module.BlockingConnectionPool(**settings, timeout=None)
    else:
        pool = (
            wrapping_pool(program, **settings)
            if kind == "wrapping"
            else program.module.ConnectionPool(**settings)
        )
    client = program.keep(program.module.Redis.from_pool(pool))
    if kind == "wrapping":  # an override must pass once
        await assert_locks_in(0, server, program.lock(client, name))
    subscriptions = [client.pubsub() for _ in range(pool.max_connections)]
    for each in subscriptions:
        await maybe_await(each.subscribe(name))
    await assert_locks_in(0, server, program.lock(client, name, retry_timeout=0))
    for each in subscriptions:
        await (each.aclose() if program.is_async else maybe_await(each.close()))


async def test_select_that_full_pool_hid_is_rejected_once_connection_is_idle(
    server: ServerProcess, program: Program, name: str
) -> None:
    pool = program.module.BlockingConnectionPool(port=server.port, max_connections=1, timeout=None)
    client = program.keep(program.module.Redis.from_pool(pool))
    await maybe_await(client.select(3))
    busy = await maybe_await(pool.get_connection())
    await assert_locks_in(0, server, program.lock(client, name))
    await maybe_await(pool.release(busy))
    await assert_rejected(server, program.lock(client, name), "pass db=3")


@pytest.mark.parametrize("has_passed", [False, True], ids=["first_lock", "later_lock"])
async def test_selecting_override_is_not_skipped_while_pool_is_full(
    server: ServerProcess, program: Program, name: str, has_passed: bool
) -> None:
    pool = selecting_pool(program, port=server.port, max_connections=1)
    lock = program.lock(program.keep(program.module.Redis.from_pool(pool)), name, retry_timeout=0)
    DATABASE.set(0)
    if has_passed:
        await assert_locks_in(0, server, lock)
    busy = await maybe_await(pool.get_connection())
    DATABASE.set(3)
    with pytest.raises(redis.ConnectionError):
        await lock.acquire(blocking=False)
    await maybe_await(pool.release(busy))
    assert server.call("LOCK.GET", name) is None


@pytest.mark.parametrize("is_late", [False, True], ids=["before_first_lock", "after_first_lock"])
async def test_select_of_single_connection_client_is_rejected(
    server: ServerProcess, program: Program, r: Any, name: str, is_late: bool
) -> None:
    single = program.keep(r.client())
    lock = program.lock(single, name)
    await maybe_await(single.ping())
    if is_late:
        await assert_locks_in(0, server, lock)
    await maybe_await(single.select(3))
    await assert_rejected(server, lock, "pass db=3")
    await assert_locks_in(0, server, program.lock(r, name))
    await maybe_await(single.select(0))
    await assert_locks_in(0, server, lock)


async def test_lock_is_acquired_while_single_connection_is_blocked(
    server: ServerProcess, program: Program, name: str
) -> None:
    single = program.client(server.port, single_connection_client=True)
    pop = functools.partial(single.blpop, f"{name}/list")
    popping = asyncio.ensure_future(pop() if program.is_async else asyncio.to_thread(pop))
    await asyncio.to_thread(eventually, lambda: b"cmd=blpop" in server.call("CLIENT", "LIST"))
    await assert_locks_in(0, server, program.lock(single, name, retry_timeout=0))
    server.call("RPUSH", f"{name}/list", "item")
    assert (await popping)[1] == b"item"


@pytest.mark.parametrize("tool", ["wrapt", "functools"])
async def test_override_with_metadata_of_original_is_checked(
    server: ServerProcess, program: Program, name: str, tool: str
) -> None:
    pool = selecting_pool(program, port=server.port)
    original, select = program.module.ConnectionPool.get_connection, type(pool).get_connection
    if tool == "wrapt":
        type(pool).get_connection = wrapt.FunctionWrapper(original, lambda _, it, *__: select(it))
    else:
        functools.update_wrapper(select, original)
    lock = program.lock(program.keep(program.module.Redis.from_pool(pool)), name)
    for db in (0, 3):
        DATABASE.set(db)
        await (assert_rejected(server, lock) if db else assert_locks_in(0, server, lock))


# --- users ---------------------------------------------------------------------------------------


async def test_auth_as_another_user_is_rejected(
    server: ServerProcess, login: Any, program: Program, name: str
) -> None:
    client = program.client(server.port)
    await maybe_await(client.auth(**login))
    await assert_rejected(server, program.lock(client, name), "pass username=")


@pytest.mark.parametrize("is_late", [False, True], ids=["before_first_lock", "after_first_lock"])
async def test_auth_of_cluster_client_is_rejected(
    server: ServerProcess, login: Any, program: Program, name: str, is_late: bool
) -> None:
    client = program.keep(program.module.RedisCluster(host="127.0.0.1", port=server.port))
    lock = program.lock(client, name)
    if is_late:
        await maybe_await(client.ping())
        await assert_locks_in(0, server, lock)
    await maybe_await(client.auth(**login))
    await assert_rejected(server, lock, "pass username=")


async def test_user_of_credential_provider_may_change(
    server: ServerProcess, program: Program, name: str
) -> None:
    for user in ("old", "new"):
        server.call("ACL", "SETUSER", user, "reset", "on", ">secret", "~*", "+@all")
    provider = redis.UsernamePasswordCredentialProvider("old", "secret")
    client = program.client(server.port, credential_provider=provider)
    await maybe_await(client.ping())
    provider.username = "new"
    assert await holder_identities(program, client, name, observer_of(server, 0)) == as_user("new")


# --- pools that change nothing -------------------------------------------------------------------


async def test_each_pooled_connection_is_asked_once(
    server: ServerProcess, program: Program, name: str
) -> None:
    with Proxy([server.port]) as link:
        pool = program.client(link.port, db=1).connection_pool
        await fill_pool(pool, 1)
        for _ in range(4):  # as with a client per request
            async with program.lock(program.module.Redis(connection_pool=pool), name):
                pass
        assert link.commands().count([b"HELLO"]) == 2, "the pooled connection and the locks' own"


async def test_wrapping_pool_is_used_only_to_check_acquires(
    server: ServerProcess, login: Any, program: Program, name: str
) -> None:
    pool = wrapping_pool(program, port=server.port, **login)
    async with program.lock(program.keep(program.module.Redis.from_pool(pool)), name) as lock:
        checkouts = pool.checkouts
        assert await lock.reacquire()
    assert pool.checkouts == checkouts > 0


async def test_burst_of_acquires_fits_small_wrapping_pool(server: ServerProcess, name: str) -> None:
    pool = wrapping_pool(Program("asyncio"), port=server.port, max_connections=2)
    async with redis.asyncio.Redis.from_pool(pool) as client:
        locks = [resplock.AsyncLock(client, f"{name}/{each}") for each in range(60)]
        assert all(await asyncio.gather(*(each.acquire(blocking=False) for each in locks)))
        await asyncio.gather(*(each.release() for each in locks))


async def test_wrapping_pool_fails_over_from_silent_node(
    server: ServerProcess, program: Program, name: str
) -> None:
    with proxy(server.port, lambda _: b"") as silent:
        pools = [wrapping_pool(program, port=each) for each in (silent, server.port)]
        clients = [program.keep(program.module.Redis.from_pool(pool)) for pool in pools]
        await assert_locks_in(0, server, program.lock(clients, name, blocking_timeout=0.5))


async def test_silent_pooled_connection_does_not_fail_acquire(
    server: ServerProcess, program: Program, name: str
) -> None:
    is_dropping = iter([False, True])  # the first is for the locks' own connection

    def drop_check(chunk: bytes) -> bytes | None:
        return b"" if chunk.endswith(b"HELLO\r\n") and next(is_dropping, False) else None

    with proxy(server.port, drop_check) as port:
        client = program.client(port, socket_timeout=1)
        await maybe_await(client.ping())
        await assert_locks_in(0, server, program.lock(client, name, retry_timeout=0))
    assert not next(is_dropping, False)


async def test_key_is_encoded_as_in_other_commands(
    server: ServerProcess, program: Program, name: str
) -> None:
    """With hiredis, redis-py 6.2 sends UTF-8 whatever the encoding."""
    client, key = program.client(server.port, encoding="latin-1"), f"{name}-café"
    async with program.lock(client, key):
        assert await maybe_await(client.execute_command("LOCK.GET", key))


@pytest.mark.parametrize("is_late", [False, True], ids=["before_first_lock", "after_first_lock"])
@pytest.mark.parametrize("tool", ["wrapt", "mock"])
async def test_patch_of_send_command_applies_until_it_is_undone(
    program: Program, r: Any, name: str, tool: str, is_late: bool
) -> None:
    seen, send = [], program.module.Connection.send_command

    def trace(wrapped: Any, _: Any, args: Any, options: Any) -> Any:
        seen.extend(args)
        return wrapped(*args, **options)

    def spy(*args: Any, **options: Any) -> Any:
        return trace(send, None, args, options)

    await maybe_await(r.ping())
    if is_late:
        await program.lock(r, name).locked()
    replacement = wrapt.FunctionWrapper(send, trace) if tool == "wrapt" else spy
    with patch.object(program.module.Connection, "send_command", replacement):
        await program.lock(r, name).locked()
        await maybe_await(r.echo("inside"))
    await maybe_await(r.echo("outside"))
    assert "inside" in seen
    assert "outside" not in seen
