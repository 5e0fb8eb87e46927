"""Locks use the pool's own connections if the application has changed them, or has no room for more."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

import pytest
import redis
import redis.asyncio

import resplock
from resplock.client.runtime.borrowing import routing
from resplock.client.runtime.borrowing.pools import connections_of
from tests.clients.python.identities import (
    as_user,
    connections_named,
    holder_identities,
    login_without_client_info,
    observer_of,
)
from tests.clients.python.pools import DATABASE, fill_pool, selecting_pool
from tests.clients.python.programs import Program, maybe_await, suspend
from tests.clients.python.waiters import acquire_in_background, until_waiting
from tests.framework.fixtures import MakeServer
from tests.framework.process import ServerProcess
from tests.framework.proxy import Fault, Proxy, proxy
from tests.framework.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize("when", ["before_first_lock", "after_first_lock", "raw_command"])
async def test_select_applies(
    server: ServerProcess, program: Program, r: Any, name: str, when: str
) -> None:
    if when != "before_first_lock":
        await maybe_await(r.ping())
        await program.lock(r, name).locked()
    await maybe_await(r.execute_command("select", 3) if when == "raw_command" else r.select(3))
    assert await holder_identities(program, r, name, observer_of(server, 3)) == as_user("default")


async def test_select_of_each_new_client_of_a_pool_applies(
    server: ServerProcess, program: Program, r: Any, name: str
) -> None:
    for db in (0, 3):
        client = program.module.Redis(connection_pool=r.connection_pool)
        await maybe_await(client.select(db))
        assert await holder_identities(program, client, name, observer_of(server, db)) == as_user(
            "default"
        )


@pytest.mark.parametrize("is_connected", [False, True], ids=["new", "existing"])
@pytest.mark.parametrize("is_pipelined", [False, True], ids=["command", "pipeline"])
async def test_later_select_of_client_without_locks_applies(
    server: ServerProcess,
    program: Program,
    r: Any,
    name: str,
    is_connected: bool,
    is_pipelined: bool,
) -> None:
    other = program.module.Redis(connection_pool=r.connection_pool)
    if is_connected:
        await maybe_await(other.ping())
    await program.lock(r, name).locked()
    await maybe_await(other.ping())
    await program.lock(r, name).locked()
    await maybe_await(
        other.pipeline(False).select(3).execute() if is_pipelined else other.select(3)
    )
    assert await holder_identities(program, r, name, observer_of(server, 3)) == as_user("default")


async def test_select_of_single_connection_client_does_not_apply(
    server: ServerProcess, program: Program, name: str
) -> None:
    """Its connection is never in the pool, so 0.6.0 and 0.7.0 lock in the configured database."""
    client = program.client(server.port, single_connection_client=True)
    await maybe_await(client.select(3))
    assert await holder_identities(program, client, name, observer_of(server, 0)) == as_user(
        "default"
    )


async def test_hold_in_selected_database_is_renewed_and_not_reported_lost(
    server: ServerProcess, program: Program, r: Any, name: str
) -> None:
    await maybe_await(r.select(3))
    lock = program.lock(r, name, 1.5)
    assert await lock.acquire()
    assert not await maybe_await(lock.lost.wait(1.6))
    # A release during a renewal would borrow a second connection, which is still in database 0.
    with observer_of(server, 3) as observer:
        assert observer.execute_command("LOCK.GET", name) is not None
        observer.execute_command("LOCK.BREAK", name)
    assert await maybe_await(lock.lost.wait(DEADLINE_S))


@pytest.mark.parametrize("rules", [["+@all"], ["+@lock", "+select"]], ids=["all", "no_client_info"])
async def test_auth_and_select_apply(
    server: ServerProcess, program: Program, name: str, rules: list[str]
) -> None:
    user = f"auth-{len(rules)}"
    server.call("ACL", "SETUSER", user, "on", ">secret", "~*", *rules)
    client = program.client(server.port)
    await maybe_await(client.auth("secret", user))
    assert await holder_identities(program, client, name, observer_of(server, 0)) == as_user(user)
    client = program.client(server.port, username=user, password="secret")
    await maybe_await(client.select(3))
    assert await holder_identities(program, client, name, observer_of(server, 3)) == as_user(user)


@pytest.mark.parametrize("is_late", [False, True], ids=["before_first_lock", "after_first_lock"])
@pytest.mark.parametrize("rules", [["+@all"], ["+@lock"]], ids=["all", "no_client_info"])
async def test_auth_of_cluster_client_applies(
    server: ServerProcess, program: Program, name: str, rules: list[str], is_late: bool
) -> None:
    server.call("ACL", "SETUSER", "in-cluster", "reset", "on", ">secret", "~*", *rules)
    client = program.keep(program.module.RedisCluster(host="127.0.0.1", port=server.port))
    if is_late:
        await program.lock(client, name).locked()
    await maybe_await(client.auth("secret", "in-cluster"))
    assert await holder_identities(program, client, name, observer_of(server, 0)) == as_user(
        "in-cluster"
    )


@pytest.mark.parametrize("is_late", [False, True], ids=["before_first_lock", "after_first_lock"])
async def test_name_of_cluster_client_applies(
    server: ServerProcess, program: Program, name: str, is_late: bool
) -> None:
    client = program.keep(program.module.RedisCluster(host="127.0.0.1", port=server.port))
    if is_late:
        await program.lock(client, name).locked()
    await maybe_await(client.client_setname("billing"))
    assert (
        await holder_identities(program, client, name, observer_of(server, 0))
        == [("default", "billing")] * 2
    )


@pytest.mark.filterwarnings("ignore:.*lib_name:DeprecationWarning")
async def test_auth_is_the_only_login(make_server: MakeServer, program: Program) -> None:
    server = make_server()
    server.start()
    server.call("ACL", "SETUSER", "default", ">secret")
    # redis-py can connect without a login only if it sends no HELLO or CLIENT SETINFO.
    client = program.client(server.port, protocol=2, lib_name=None, lib_version=None)
    await maybe_await(client.auth("secret"))
    observer = observer_of(server, 0, password="secret")
    assert await holder_identities(program, client, "a", observer) == as_user("default")


async def test_get_connection_override_applies_to_each_caller(
    server: ServerProcess, program: Program, name: str
) -> None:
    pool = selecting_pool(program, port=server.port)
    client = program.keep(program.module.Redis.from_pool(pool))
    for db in (0, 3, 4):
        DATABASE.set(db)
        assert await holder_identities(program, client, name, observer_of(server, db)) == as_user(
            "default"
        )


async def test_pool_with_override_fails_over_from_silent_node(
    server: ServerProcess, program: Program, name: str
) -> None:
    DATABASE.set(3)
    with proxy(server.port, lambda _: b"") as silent, observer_of(server, 3) as observer:
        pools = [selecting_pool(program, port=port) for port in (silent, server.port)]
        clients = [program.keep(program.module.Redis.from_pool(pool)) for pool in pools]
        async with program.lock(clients, name, blocking_timeout=0.5):
            assert observer.execute_command("LOCK.GET", name)


def test_renewal_fails_over_although_get_connection_hangs(server: ServerProcess, name: str) -> None:
    class PingingPool(redis.ConnectionPool):
        def get_connection(self) -> Any:
            connection = super().get_connection()
            connection.send_command("PING")
            connection.read_response()
            return connection

    with Proxy([server.port]) as link:
        pools = [PingingPool(port=port, socket_timeout=30) for port in (link.port, server.port)]
        with redis.Redis.from_pool(pools[0]) as first, redis.Redis.from_pool(pools[1]) as second:
            with resplock.Lock([first, second], name, 3) as lock:
                link.freeze()
                assert not lock.lost.wait(3.1)
            link.thaw()


async def test_unchanged_pool_is_asked_once_and_not_used(
    server: ServerProcess, program: Program, r: Any, name: str
) -> None:
    own_id = await maybe_await(r.client_id())
    for _ in range(2):
        async with program.lock(r, name):
            assert b"cmd=client|info" in server.call("CLIENT", "LIST", "ID", own_id)


@pytest.mark.parametrize("kind", ["ConnectionPool", "BlockingConnectionPool"])
@pytest.mark.parametrize("size", [1, 3])
async def test_locks_stay_within_max_connections(
    server: ServerProcess, program: Program, name: str, kind: str, size: int
) -> None:
    user = f"limited-{kind}-{size}-{program.is_async}"
    server.call("ACL", "SETUSER", user, "on", ">secret", "~*", "+@all", f"max-connections={size}")
    pool = getattr(program.module, kind)(
        port=server.port, max_connections=size, username=user, password="secret", client_name=user
    )
    lock = program.lock(program.keep(program.module.Redis.from_pool(pool)), name, retry_timeout=0)
    for _ in range(2):
        async with lock:
            assert await lock.reacquire()
            connections = [await maybe_await(pool.get_connection()) for _ in range(size)]
            for each in connections:
                await maybe_await(pool.release(each))
    assert len(connections_named(server, user)) == size


@pytest.mark.parametrize(
    ("change", "db"), [("no_client_info", 0), ("no_client_info", 3), ("rotated_user", 3)]
)
async def test_waiter_leaves_last_pooled_connection_to_holder(
    server: ServerProcess, program: Program, name: str, change: str, db: int
) -> None:
    """Neither the permission to run SELECT nor a provider's new user costs the waiter its queue position."""
    rules = ["+@lock", "+select", "+ping"] if change == "no_client_info" else ["+@all"]
    for user in ("old", "new"):
        server.call("ACL", "SETUSER", user, "reset", "on", ">secret", "~*", *rules)
    provider = redis.UsernamePasswordCredentialProvider("old", "secret")
    pool = program.module.BlockingConnectionPool(
        port=server.port, db=db, max_connections=1, credential_provider=provider
    )
    client = program.keep(program.module.Redis.from_pool(pool))
    await maybe_await(client.ping())
    if change == "rotated_user":
        provider.username = "new"
    holder, waiter = (
        program.lock(client, name, thread_local=False, retry_timeout=0, blocking_timeout=DEADLINE_S)
        for _ in range(2)
    )
    assert await holder.acquire()
    waiting = asyncio.create_task(acquire_in_background(program, waiter))
    with observer_of(server, db) as observer:
        await asyncio.to_thread(
            eventually, lambda: observer.execute_command("LOCK.GET", name)["waiter_count"]
        )
        await holder.release()
        assert await waiting
        observer.execute_command("LOCK.BREAK", name)
    assert await maybe_await(waiter.lost.wait(DEADLINE_S))


async def test_selected_connection_of_exhausted_pool_is_awaited(
    server: ServerProcess, program: Program, name: str
) -> None:
    pool = program.module.BlockingConnectionPool(port=server.port, max_connections=1)
    client = program.keep(program.module.Redis.from_pool(pool))
    await maybe_await(client.select(3))
    busy = await maybe_await(pool.get_connection())
    lock = program.lock(client, name, thread_local=False)
    acquiring = asyncio.create_task(acquire_in_background(program, lock))
    assert not (await asyncio.wait([acquiring], timeout=0.1))[0]
    await maybe_await(pool.release(busy))
    assert await acquiring
    with observer_of(server, 3) as observer:
        assert observer.execute_command("LOCK.GET", name)
    await lock.release()


@pytest.mark.parametrize("db", [0, 3], ids=["own", "borrowed"])
async def test_key_is_encoded_as_in_other_commands(
    server: ServerProcess, program: Program, name: str, db: int
) -> None:
    """With hiredis, redis-py 6.2 sends UTF-8 whatever the encoding, and so do 0.6.0 and 0.7.0."""
    client, key = program.client(server.port, encoding="latin-1"), f"{name}-café"
    await maybe_await(client.select(db))
    async with program.lock(client, key):
        assert await maybe_await(client.execute_command("LOCK.GET", key))


@pytest.mark.parametrize("max_connections", [1, 10], ids=["polling", "queued"])
@pytest.mark.parametrize("is_held_in_both", [False, True])
async def test_select_applies_to_waiter_without_client_info(
    server: ServerProcess, program: Program, name: str, max_connections: int, is_held_in_both: bool
) -> None:
    pool = program.module.BlockingConnectionPool(
        port=server.port, db=2, max_connections=max_connections, **login_without_client_info(server)
    )
    client = program.keep(program.module.Redis.from_pool(pool))
    await maybe_await(client.select(3))
    lock = program.lock(client, name, thread_local=False)
    with observer_of(server, 2) as configured, observer_of(server, 3) as selected:
        for each in (selected, configured)[: 1 + is_held_in_both]:
            each.execute_command("LOCK.ACQUIRE", name, "other", "TTL", 0)
        assert not await lock.acquire(blocking_timeout=0.3)
        selected.execute_command("LOCK.RENEW", name, "other", "TTL", 300)
        assert await lock.acquire(blocking_timeout=DEADLINE_S)
        assert selected.execute_command("LOCK.CHECK", name, lock.version)
        assert not await maybe_await(lock.lost.wait(1))  # the loss listener looks in database 2
        await lock.release()


@pytest.mark.parametrize("max_connections", [1, 4])
async def test_waiters_in_selected_database_leave_connections_to_holder(
    server: ServerProcess, program: Program, name: str, max_connections: int
) -> None:
    pool = program.module.BlockingConnectionPool(port=server.port, max_connections=max_connections)
    connections = [await maybe_await(pool.get_connection()) for _ in range(max_connections)]
    for each in connections:
        await maybe_await(each.send_command("SELECT", 3))
        await maybe_await(each.read_response())
        await maybe_await(pool.release(each))
    client = program.keep(program.module.Redis.from_pool(pool))
    holder, *waiters = (
        program.lock(client, name, thread_local=False, retry_timeout=0) for _ in range(5)
    )
    assert await holder.acquire()
    waiting = {asyncio.create_task(acquire_in_background(program, each)): each for each in waiters}
    assert not (await asyncio.wait(waiting, timeout=0.5))[0]
    await holder.release()
    while waiting:
        (done,), _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        assert done.result()
        await waiting.pop(done).release()


async def test_auth_beside_credential_provider_applies(
    server: ServerProcess, program: Program, name: str
) -> None:
    for user in ("provided", "chosen"):
        server.call("ACL", "SETUSER", user, "on", ">secret", "~*", "+@all")
    provider = redis.UsernamePasswordCredentialProvider("provided", "secret")
    client = program.client(server.port, credential_provider=provider)
    await maybe_await(client.auth("secret", "chosen"))
    direct, _ = await holder_identities(program, client, name, observer_of(server, 0))
    assert direct[0] == "chosen"


async def test_concurrent_releases_borrow_few_connections(server: ServerProcess, name: str) -> None:
    client = redis.asyncio.Redis(port=server.port, **login_without_client_info(server))
    async with client:
        await client.ping()
        locks = [resplock.AsyncLock(client, f"{name}/{number}") for number in range(60)]
        for each in locks:
            assert await each.acquire()
        await asyncio.gather(*(each.release() for each in locks))
        assert len(connections_of(client.connection_pool)) <= 16


async def test_cluster_client_without_client_info_does_not_borrow(
    server: ServerProcess, program: Program, name: str
) -> None:
    rules = ("+@lock", "+cluster", "+command", "+client|id")
    server.call("ACL", "SETUSER", "locker", "on", ">secret", "~*", *rules)
    login = {"username": "locker", "password": "secret"}
    client = program.keep(program.module.RedisCluster("127.0.0.1", server.port, **login))
    pooled_id = await maybe_await(client.client_id())
    async with program.lock(client, name):
        assert b"cmd=client|" in server.call("CLIENT", "LIST", "ID", pooled_id)


async def test_select_applies_to_user_that_may_select_only_that_database(
    server: ServerProcess, program: Program, name: str
) -> None:
    server.call("ACL", "SETUSER", "third", "on", ">secret", "~*", "+@lock", "+select|3")
    client = program.client(server.port, username="third", password="secret")
    await maybe_await(client.select(3))
    assert await holder_identities(program, client, name, observer_of(server, 3)) == as_user(
        "third"
    )


async def test_override_applies_to_user_that_may_select_only_that_database(
    server: ServerProcess, program: Program, name: str
) -> None:
    server.call("ACL", "SETUSER", "third", "on", ">secret", "~*", "+@lock", "+select|3")
    DATABASE.set(3)
    pool = selecting_pool(program, port=server.port, username="third", password="secret")
    client = program.keep(program.module.Redis.from_pool(pool))
    assert await holder_identities(program, client, name, observer_of(server, 3)) == as_user(
        "third"
    )


async def test_waiters_of_override_share_connection_without_client_info(
    server: ServerProcess, program: Program, name: str
) -> None:
    pool = selecting_pool(
        program, port=server.port, max_connections=4, **login_without_client_info(server)
    )
    client = program.keep(program.module.Redis.from_pool(pool))
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    DATABASE.set(0)
    waiters = []
    for count in (1, 2, 3):  # only two could borrow
        lock = program.lock(client, name, thread_local=False)
        waiters.append((lock, asyncio.create_task(acquire_in_background(program, lock))))
        await until_waiting(server, name, count)
    server.call("LOCK.RELEASE", name, "other")
    for lock, waiting in waiters:
        assert await waiting
        await lock.release()


async def test_override_applies_to_concurrent_waiters(
    server: ServerProcess, program: Program, name: str
) -> None:
    """The first waiter's connection is unchanged, which must not let the second one wait in database 0."""
    pool = selecting_pool(program, port=server.port)
    client = program.keep(program.module.Redis.from_pool(pool))
    await program.lock(client, name).locked()
    with observer_of(server, 0) as first, observer_of(server, 3) as second:
        for each in (first, second):
            each.execute_command("LOCK.ACQUIRE", name, "other", "TTL", 0)
        waiters = []
        for db, observer in ((0, first), (3, second)):
            DATABASE.set(db)
            lock = program.lock(client, name, thread_local=False)
            waiters.append(
                (db, observer, lock, asyncio.create_task(acquire_in_background(program, lock)))
            )
        for db, observer, lock, waiting in waiters:
            describe = partial(observer.execute_command, "LOCK.GET", name)
            await asyncio.to_thread(eventually, lambda get=describe: get()["waiter_count"] == 1)
            observer.execute_command("LOCK.RELEASE", name, "other")
            assert await waiting
            DATABASE.set(db)
            await lock.release()


async def test_exhausted_pool_is_not_a_node_failure(
    server: ServerProcess, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    login = login_without_client_info(server)
    async with redis.asyncio.Redis(port=server.port, max_connections=2, **login) as client:
        await client.ping()
        locks = [resplock.AsyncLock(client, f"{name}/{i}", retry_timeout=0) for i in range(8)]
        assert all(await asyncio.gather(*(each.acquire(blocking=False) for each in locks)))
        await asyncio.gather(*(each.release() for each in locks))
    assert "failing over from the server" not in caplog.text


async def test_pool_that_was_full_is_not_used(
    server: ServerProcess, program: Program, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    client = program.client(server.port, max_connections=2)
    await fill_pool(client.connection_pool, 2)
    pooled_id = await maybe_await(client.client_id())
    async with program.lock(client, name):
        assert b"cmd=client|info" in server.call("CLIENT", "LIST", "ID", pooled_id)
    assert "locks borrow" not in caplog.text


async def test_full_pool_lends_only_while_server_is_at_its_limit(
    server: ServerProcess,
    program: Program,
    name: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    user = f"at-limit-{program.is_async}"
    server.call("ACL", "SETUSER", user, "on", ">secret", "~*", "+@all", "max-connections=2")
    client = program.client(
        server.port, max_connections=2, username=user, password="secret", client_name=user
    )

    async def until_open(count: int) -> None:
        await asyncio.to_thread(eventually, lambda: len(connections_named(server, user)) == count)

    async def is_borrowing() -> bool:
        pooled_id = await maybe_await(client.client_id())
        await program.lock(client, name, retry_timeout=0).locked()
        return b"cmd=lock.get" in server.call("CLIENT", "LIST", "ID", pooled_id)

    assert not await is_borrowing()
    for _ in range(
        2
    ):  # the locks' connection gives way when the pool grows, and when it reconnects
        # A busy server may see the pool's login before the close.
        server.call("ACL", "SETUSER", user, "max-connections=3")
        await fill_pool(client.connection_pool, 2)
        await until_open(2)
        server.call("ACL", "SETUSER", user, "max-connections=2")
        assert await is_borrowing()
        await maybe_await(connections_of(client.connection_pool)[0].disconnect())
        await until_open(1)
        suspend(monkeypatch, routing.AT_LIMIT_S)
        assert not await is_borrowing()
    assert caplog.text.count("raise maxclients") == 1
    assert "failing over" not in caplog.text


async def test_connection_limit_at_first_lock_does_not_borrow_permanently(
    server: ServerProcess, program: Program, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    user = f"briefly-limited-{program.is_async}"
    server.call("ACL", "SETUSER", user, "on", ">secret", "~*", "+@all", "max-connections=1")
    client = program.client(server.port, username=user, password="secret")
    pooled_id = await maybe_await(client.client_id())
    for last_command in (b"cmd=lock.get", b"cmd=client|info"):
        await program.lock(client, name).locked()
        assert last_command in server.call("CLIENT", "LIST", "ID", pooled_id)
        server.call("ACL", "SETUSER", user, "max-connections=3")
        suspend(monkeypatch, routing.AT_LIMIT_S)


@pytest.mark.parametrize("remedy", ["use db=", "use username=", "+client|info", "a plain pool"])
async def test_borrowing_is_logged_once_with_its_remedy(
    server: ServerProcess,
    program: Program,
    name: str,
    caplog: pytest.LogCaptureFixture,
    remedy: str,
) -> None:
    login = login_without_client_info(server)
    for _ in range(2):  # as with a pool per request
        client = program.client(server.port, **(login if remedy == "+client|info" else {}))
        if remedy == "a plain pool":
            client.connection_pool = selecting_pool(program, port=server.port)
        command = {"use db=": ("SELECT", 3), "use username=": ("AUTH", *login.values())}
        await maybe_await(client.execute_command(*command.get(remedy, ("PING",))))
        async with program.lock(client, name):
            pass
    (message,) = [each for each in caplog.messages if "locks borrow" in each]
    assert remedy in message
    assert "secret" not in message


async def test_repeated_wait_stays_in_selected_database(
    server: ServerProcess, program: Program, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(routing, "UNCERTAIN_WAIT_S", 0.1)
    with Proxy([server.port]) as link, observer_of(server, 3) as observer:
        client = program.client(link.port, **login_without_client_info(server))
        await maybe_await(client.select(3))
        async with program.lock(client, name, at_least=1.5):
            pass
        async with program.lock(client, name) as lock:
            assert observer.execute_command("LOCK.CHECK", name, lock.version)
        assert sum(b"WAIT" in each for each in link.commands("LOCK.ACQUIRE")) > 1


async def test_own_connection_cannot_end_hold_in_uncertain_database(
    server: ServerProcess, program: Program, name: str
) -> None:
    """After a failure, the own connection is tried, but does not find the lock in database 0."""
    DATABASE.set(3)
    with Proxy([server.port]) as link, observer_of(server, 3) as observer:
        pool = selecting_pool(program, port=link.port, **login_without_client_info(server))
        for command in ("LOCK.RENEW", "LOCK.RELEASE"):
            link.inject(command, Fault.CLOSE_BEFORE_COMMAND, once=True)
        async with program.lock(program.keep(program.module.Redis.from_pool(pool)), name) as lock:
            assert await lock.reacquire()
        assert not observer.exists(name)


async def test_borrowing_waiter_keeps_waiting_after_pool_is_closed(
    server: ServerProcess, program: Program, r: Any, name: str
) -> None:
    server.call("ACL", "SETUSER", "closing", "on", ">secret", "~*", "+@all")
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    await maybe_await(r.auth("secret", "closing"))
    lock = program.lock(r, name, blocking_timeout=DEADLINE_S, thread_local=False)
    waiting = asyncio.create_task(acquire_in_background(program, lock))
    await until_waiting(server, name, 1)
    await maybe_await(r.connection_pool.disconnect())
    server.call("LOCK.RELEASE", name, "other")
    assert await waiting
    await lock.release()
