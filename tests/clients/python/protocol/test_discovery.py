"""With `discover_nodes`, a client of one node fails over to the other members of its cluster."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
import redis

import resplock
from resplock.client.protocol.discovery import REFRESH_INTERVAL_S, MemberList
from resplock.client.runtime.nodes import Endpoint
from tests.clients.python.endpoints import UNUSED_POOL, fail_over
from tests.clients.python.identities import connections_named, holder_identities, observer_of
from tests.clients.python.pools import DATABASE, selecting_pool
from tests.clients.python.programs import Program, maybe_await
from tests.framework.cluster import Cluster
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy
from tests.framework.waiting import eventually

CONFIGURED, SECOND, THIRD = ("tunnel", 17379), ("10.0.0.2", 7379), ("fd00::3", 7379)
DENIED = redis.exceptions.NoPermissionError("no permissions to run 'cluster|nodes'")


def nodes_reply(myself: str) -> bytes:
    addresses = {"a": "10.0.0.1:7379", "b": "10.0.0.2:7379", "c": "fd00::3:7379"}
    addresses.setdefault(myself, "10.0.0.9:7379")
    return "".join(
        f"{id} {address}@17379 {'myself,' * (id == myself)}slave - 0 0 1 connected\n"
        for id, address in addresses.items()
    ).encode()


def discovered() -> MemberList:
    members = MemberList(CONFIGURED)
    members.update(CONFIGURED, nodes_reply("a"), 0.0)
    return members


def test_other_members_are_listed_and_refreshed() -> None:
    members = discovered()
    assert members.others == [SECOND, THIRD]
    assert not members.start_refresh(1.0)
    assert members.start_refresh(REFRESH_INTERVAL_S)
    members.update(SECOND, nodes_reply("b"), 1.0)
    assert members.others == [SECOND, THIRD]


@pytest.mark.parametrize("reply", [nodes_reply("stranger"), DENIED, b"OK"])
def test_unrelated_server_at_advertised_address_is_not_used(reply: Any) -> None:
    members = discovered()
    with pytest.raises(redis.ConnectionError, match=r"10\.0\.0\.2:7379 is not a member"):
        members.update(SECOND, reply, 1.0)
    assert members.others == [SECOND, THIRD]


def test_denied_discovery_is_not_retried() -> None:
    members = MemberList(CONFIGURED)
    members.update(CONFIGURED, DENIED, 0.0)
    assert not members.is_available


def test_unreachable_members_alternate_with_the_configured_node() -> None:
    endpoint = Endpoint(UNUSED_POOL)
    endpoint.members = discovered()
    assert [fail_over([endpoint]).address for _ in range(4)] == [SECOND, None, THIRD, None]


@pytest.mark.e2e
async def test_lock_survives_death_of_only_configured_node(
    cluster: Cluster, program: Program, name: str
) -> None:
    leader, survivor = cluster.leader(), cluster.followers()[0]
    lock = program.lock(program.client(leader.port), name, 60.0, discover_nodes=True)
    assert await lock.acquire()
    leader.kill9()
    await asyncio.to_thread(eventually, lambda: cluster.leader() is not leader)
    assert await lock.reacquire()
    assert await lock.owned()
    await lock.release()
    assert survivor.call("LOCK.GET", name) is None


@pytest.mark.e2e
@pytest.mark.parametrize(
    ("rules", "first_db"),
    [(["+@all"], 0), (["+@all"], 3), (["+@lock", "+cluster", "+client|setname", "+select|3"], 3)],
    ids=["selected_later", "selected", "no_client_info"],
)
async def test_get_connection_override_applies_on_discovered_node(
    cluster: Cluster, program: Program, name: str, rules: list[str], first_db: int
) -> None:
    leader = cluster.leader()
    leader.call("ACL", "SETUSER", "tenant", "reset", "on", ">secret", "~*", *rules)
    settings = {"username": "tenant", "password": "secret", "client_name": "billing"}
    with Proxy([leader.port]) as link:
        pool = selecting_pool(program, host="127.0.0.1", port=link.port, **settings)
        client = program.keep(program.module.Redis.from_pool(pool))
        DATABASE.set(first_db)
        assert not await program.lock(client, name, discover_nodes=True).locked()
    DATABASE.set(3)
    assert (
        await holder_identities(program, client, name, observer_of(leader, 3))
        == [("tenant", "billing")] * 2
    )
    await maybe_await(pool.disconnect())
    await asyncio.to_thread(
        eventually, lambda: not any(connections_named(node, "billing") for node in cluster)
    )


@pytest.mark.e2e
def test_copy_of_pool_follows_its_attributes(cluster: Cluster, name: str) -> None:
    class TenantPool(redis.BlockingConnectionPool):
        def __init__(self, port: int, tenant: int) -> None:
            super().__init__(host="127.0.0.1", port=port)
            self.tenant = tenant

        def get_connection(self) -> Any:
            connection = super().get_connection()
            connection.send_command("SELECT", self.tenant)
            connection.read_response()
            return connection

    with Proxy([cluster.leader().port]) as link:
        pool = TenantPool(link.port, 1)
        client = redis.Redis.from_pool(pool)
        assert not resplock.Lock(client, name, discover_nodes=True).locked()
    with client:
        for pool.tenant in (1, 3):
            with (
                resplock.Lock(client, name),
                observer_of(cluster.leader(), pool.tenant) as observer,
            ):
                assert observer.exists(name)


@pytest.mark.e2e
@pytest.mark.parametrize("is_on_instance", [False, True], ids=["delegating", "instance"])
def test_lock_survives_although_override_is_bound_to_failed_node(
    cluster: Cluster, name: str, is_on_instance: bool
) -> None:
    class DelegatingPool(redis.ConnectionPool):
        def get_connection(self) -> Any:
            return redis.ConnectionPool.get_connection(pool)

    with Proxy([cluster.leader().port]) as link:
        pool = DelegatingPool(host="127.0.0.1", port=link.port)
        if is_on_instance:
            pool.get_connection = pool.get_connection
        client = redis.Redis.from_pool(pool)
        lock = resplock.Lock(client, name, discover_nodes=True)
        assert lock.acquire()
    with client:
        assert lock.reacquire()
        lock.release()
    assert cluster.leader().call("LOCK.GET", name) is None


@pytest.mark.e2e
async def test_pool_with_override_does_not_lock_on_unrelated_server(
    server: ServerProcess, program: Program, name: str
) -> None:
    def advertise_server(chunk: bytes) -> bytes | None:
        nodes = f"a 127.0.0.1:{link.port}@0 myself\nb 127.0.0.1:{server.port}@0 slave\n".encode()
        return b"$%d\r\n%s\r\n" % (len(nodes), nodes) if b"NODES" in chunk else None

    with Proxy([server.port], intercept=advertise_server) as link:
        pool = selecting_pool(program, host="127.0.0.1", port=link.port)
        client = program.keep(program.module.Redis.from_pool(pool))
        lock = program.lock(client, name, discover_nodes=True, retry_timeout=0.5)
        assert not await lock.locked()
    with pytest.raises(redis.ConnectionError):
        await lock.acquire(blocking=False)
    assert pool._resplock_pool.copies, "the advertised address was not tried"


@pytest.mark.e2e
async def test_locks_work_without_permission_to_discover(
    server: ServerProcess, program: Program, name: str
) -> None:
    server.call("ACL", "SETUSER", "locks-only", "on", ">secret", "~*", "+@lock")
    client = program.client(server.port, username="locks-only", password="secret")
    async with program.lock(client, name, discover_nodes=True) as lock:
        assert await lock.owned()
