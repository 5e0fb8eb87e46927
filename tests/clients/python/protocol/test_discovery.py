"""With `discover_nodes`, a client of one node fails over to the other members of its cluster."""

import asyncio
from typing import Any

import pytest
import redis

import resplock
from resplock.client.protocol.discovery import REFRESH_INTERVAL_S, MemberList
from resplock.client.runtime.nodes import Endpoint
from tests.clients.python.endpoints import UNUSED_POOL, fail_over
from tests.clients.python.pools import DATABASE, selecting_pool, wrapping_pool
from tests.clients.python.programs import Program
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
async def test_selecting_override_fails_closed_on_discovered_node(
    cluster: Cluster, program: Program, name: str
) -> None:
    DATABASE.set(0)
    with Proxy([cluster.leader().port]) as link:
        pool = selecting_pool(program, host="127.0.0.1", port=link.port)
        client = program.keep(program.module.Redis.from_pool(pool))
        lock = program.lock(client, name, discover_nodes=True, retry_timeout=0.5)
        assert not await lock.locked()
    DATABASE.set(3)
    with pytest.raises(redis.ConnectionError):
        await lock.acquire(blocking=False)
    assert cluster.leader().call("LOCK.GET", name) is None


@pytest.mark.e2e
@pytest.mark.parametrize("is_hung", [False, True], ids=["closed", "hung"])
async def test_wrapping_pool_acquires_on_discovered_node(
    cluster: Cluster, program: Program, name: str, is_hung: bool
) -> None:
    with Proxy([cluster.leader().port]) as link:
        pool = wrapping_pool(program, host="127.0.0.1", port=link.port, socket_timeout=0.5)
        client = program.keep(program.module.Redis.from_pool(pool))
        lock = program.lock(client, name, discover_nodes=True)
        assert not await lock.locked()
        if is_hung:
            link.freeze()
            async with lock:
                assert await lock.owned()
    for _ in range(2):
        async with lock:
            assert await lock.owned()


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
        assert lock.acquire()
        lock.release()
    assert cluster.leader().call("LOCK.GET", name) is None


@pytest.mark.e2e
async def test_locks_work_without_permission_to_discover(
    server: ServerProcess, program: Program, name: str
) -> None:
    server.call("ACL", "SETUSER", "locks-only", "on", ">secret", "~*", "+@lock")
    client = program.client(server.port, username="locks-only", password="secret")
    async with program.lock(client, name, discover_nodes=True) as lock:
        assert await lock.owned()
