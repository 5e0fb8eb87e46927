"""Locks follow a replaced `client.connection_pool`, as after a second `FlaskRedis.init_app`."""

import asyncio
from typing import Any

import pytest
import redis

import resplock
from resplock.client.protocol.named_owners import NamedOwners
from resplock.client.runtime.sync_runtime import SyncRuntime
from tests.clients.python.endpoints import fail_over
from tests.clients.python.programs import Program, maybe_await
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.e2e


async def replace_pool(program: Program, client: Any, server: ServerProcess) -> None:
    old, client.connection_pool = (
        client.connection_pool,
        program.client(server.port).connection_pool,
    )
    await maybe_await(old.disconnect())


@pytest.mark.parametrize("is_list", [False, True], ids=["client", "list"])
async def test_old_and_new_lock_objects_use_new_pool(
    program: Program, r: Any, own_server: ServerProcess, name: str, is_list: bool
) -> None:
    clients = [r] if is_list else r
    old_object = program.lock(clients, name)
    async with old_object:
        pass
    await replace_pool(program, r, own_server)
    for lock in (old_object, program.lock(clients, name)):
        async with lock:
            assert own_server.call("LOCK.CHECK", name, lock.version)


async def test_loss_listener_moves_to_new_pool(
    program: Program, r: Any, server: ServerProcess, own_server: ServerProcess, name: str
) -> None:
    old, new = program.lock(r, f"{name}/old", ttl=600), program.lock(r, name, ttl=600)
    await old.acquire()
    await asyncio.to_thread(eventually, lambda: is_listening(server))
    await replace_pool(program, r, own_server)
    await new.acquire()
    assert await maybe_await(old.lost.wait(DEADLINE_S)), "the new server does not know this hold"
    assert await new.owned()
    own_server.call("LOCK.BREAK", name)
    assert await maybe_await(new.lost.wait(DEADLINE_S))


def is_listening(server: ServerProcess) -> bool:
    with redis.Redis(port=server.port) as client:
        return any(each["cmd"] == "lock.check" for each in client.client_list())


def test_new_pool_keeps_preference_for_leader() -> None:
    client = redis.Redis(host="127.0.0.1", port=1)  # never connects
    resplock.Lock(client, "a", prefer_leader=True)
    client.connection_pool = redis.ConnectionPool(host="127.0.0.1", port=5)
    [new] = SyncRuntime(client).session().connections.endpoints
    assert new.prefers_leader


def test_new_pool_keeps_discovery_and_drops_old_members() -> None:
    client = redis.Redis(host="127.0.0.1", port=1)  # never connects
    resplock.Lock(client, "a", discover_nodes=True)
    runtime = SyncRuntime(client)
    [old], owners = runtime.session().connections.endpoints, runtime.shared(NamedOwners)
    old.members.update(("127.0.0.1", 1), "a 127.0.0.1:1@2 myself\nb 127.0.0.1:3@4 master", 0.0)
    assert fail_over([old]).address == ("127.0.0.1", 3)
    client.connection_pool = redis.ConnectionPool(host="127.0.0.1", port=5)
    [new] = runtime.session().connections.endpoints
    assert runtime.shared(NamedOwners) is owners, "a late release may still arrive"
    assert (new.address, new.members.others) == (None, [])
