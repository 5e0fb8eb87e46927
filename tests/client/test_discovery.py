"""With `discover_nodes`, a client of one node fails over to the other members of its cluster."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
import redis

from resplock.client.protocol.discovery import REFRESH_INTERVAL_S, MemberList
from resplock.client.runtime.nodes import Endpoint
from tests.client.programs import Program
from tests.client.test_nodes import POOL, fail
from tests.framework.cluster import Cluster
from tests.framework.process import ServerProcess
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
    endpoint = Endpoint(POOL)
    endpoint.members = discovered()
    assert [fail([endpoint]).address for _ in range(4)] == [SECOND, None, THIRD, None]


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
async def test_locks_work_without_permission_to_discover(
    server: ServerProcess, program: Program, name: str
) -> None:
    server.call("ACL", "SETUSER", "locks-only", "on", ">secret", "~*", "+@lock")
    client = program.client(server.port, username="locks-only", password="secret")
    async with program.lock(client, name, discover_nodes=True) as lock:
        assert await lock.owned()
