"""Locks over three nodes whose leader dies, with every kind of client that finds the new one."""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any

import pytest
import redis

import resplock
from tests.clients.python.cluster_clients import (
    CONNECT,
    Connect,
    cluster_client,
    every_node,
    every_node_wrapped,
    follower,
    sentinel_client,
)
from tests.clients.python.identities import connections_named
from tests.clients.python.programs import Program, maybe_await
from tests.clients.python.waiters import acquire_in_background, until_waiting
from tests.framework.cluster import Cluster, ClusterNode, paused
from tests.framework.fixtures import MakeCluster
from tests.framework.tiers import sampled
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import by_field

pytestmark = pytest.mark.e2e

TTL_S = 6.0
"""Longer than a failover with the slowest client takes."""

type End = Callable[[ClusterNode], object]


async def until_renewed(witness: ClusterNode, name: str) -> None:
    def modified_at() -> int:
        return int(by_field(witness.call("LOCK.GET", name))["last_modified"])

    before = modified_at()
    await asyncio.to_thread(eventually, lambda: modified_at() > before)


@pytest.mark.parametrize("end", [ClusterNode.kill9, ClusterNode.terminate], ids=["dies", "stops"])
@pytest.mark.parametrize("connect", sampled(CONNECT, every=2, others=pytest.mark.slow))
async def test_holder_and_waiter_survive_leader_exit(
    cluster: Cluster, program: Program, name: str, connect: Connect, end: End
) -> None:
    """The lock is renewed on the new leader, a waiter keeps its queue position, and tokens keep
    increasing."""
    client = connect(program, cluster)
    holder, waiter = (program.lock(client, name, TTL_S, thread_local=False) for _ in range(2))
    assert await holder.acquire()
    version = holder.version
    waiting = asyncio.create_task(acquire_in_background(program, waiter))
    leader, witness = cluster.leader(), cluster.followers()[0]

    def info() -> dict[str, Any]:
        return by_field(witness.call("LOCK.GET", name))

    await asyncio.to_thread(eventually, lambda: info()["waiter_count"] == 1)
    end(leader)
    await asyncio.to_thread(eventually, lambda: cluster.leader() is not leader)
    await until_renewed(witness, name)
    assert not holder.lost
    assert await holder.owned()
    assert not waiting.done()
    await holder.release()
    assert await waiting
    assert waiter.version > version
    await waiter.release()


@pytest.mark.parametrize(
    "connect", [every_node, cluster_client, sentinel_client, every_node_wrapped]
)
async def test_renewal_and_acquire_fail_over_from_hung_leader(
    cluster: Cluster, program: Program, name: str, connect: Connect
) -> None:
    """The paused leader accepts connections but never replies."""
    holder = program.lock(connect(program, cluster), name, TTL_S, thread_local=False)
    late = program.lock(connect(program, cluster), f"{name}/free", thread_local=False)
    assert await holder.acquire()
    leader, witness = cluster.leader(), cluster.followers()[0]
    with paused(leader):
        assert await acquire_in_background(program, late)
        await until_renewed(witness, name)
        assert not holder.lost


@pytest.mark.slow
@pytest.mark.timeout(120)
@pytest.mark.parametrize(
    "connect", [every_node, cluster_client, sentinel_client, every_node_wrapped]
)
async def test_holder_and_waiter_survive_two_failovers(
    cluster: Cluster, program: Program, name: str, connect: Connect
) -> None:
    """The first leader is killed, and its successor hangs."""
    client = connect(program, cluster)
    holder, waiter = (program.lock(client, name, 2 * TTL_S, thread_local=False) for _ in range(2))
    assert await holder.acquire()
    waiting = asyncio.create_task(acquire_in_background(program, waiter))
    first, witness = cluster.leader(), cluster.followers()[0]
    await until_waiting(witness, name)
    first.kill9()
    await asyncio.to_thread(eventually, lambda: cluster.leader() is not first)
    await until_renewed(witness, name)
    await asyncio.to_thread(cluster.restore)
    second, witness = cluster.leader(), cluster.followers()[0]
    with paused(second):
        await asyncio.to_thread(witness.call_when_available, "LOCK.GET", name)
        await until_renewed(witness, name)
        assert not holder.lost
        assert not waiting.done()
        await holder.release()
        assert await waiting
        await waiter.release()


@pytest.mark.parametrize("fault", ["killed", pytest.param("paused", marks=pytest.mark.slow)])
async def test_used_cluster_client_fails_over(
    cluster: Cluster, program: Program, name: str, fault: str
) -> None:
    leader, witness = cluster.leader(), cluster.followers()[0]
    client = cluster_client(program, cluster)
    await maybe_await(client.ping())
    async with program.lock(client, name, TTL_S, thread_local=False) as holder:
        with paused(leader) if fault == "paused" else nullcontext(leader.kill9()):
            await asyncio.to_thread(witness.call_when_available, "LOCK.GET", name)
            await until_renewed(witness, name)
            assert not holder.lost


@pytest.mark.parametrize("connect", CONNECT)
async def test_loss_listener_follows_failover(
    cluster: Cluster, program: Program, name: str, connect: Connect
) -> None:
    """The lock has no TTL, so no renewal discovers the new leader on the listener's behalf."""
    lock = program.lock(connect(program, cluster), name, None, thread_local=False)
    assert await lock.acquire()
    leader, witness = cluster.leader(), cluster.followers()[0]

    def is_listened_for() -> bool:
        return b"cmd=lock.check" in witness.call_when_available("CLIENT", "LIST")

    await asyncio.to_thread(eventually, is_listened_for)
    leader.kill9()
    await asyncio.to_thread(eventually, lambda: cluster.leader() is not leader)
    assert not lock.lost
    witness.call("LOCK.BREAK", name)
    assert await maybe_await(lock.lost.wait(DEADLINE_S))


async def test_redirect_is_followed_after_blocking_timeout(
    make_cluster: MakeCluster, program: Program, name: str
) -> None:
    cluster = make_cluster(3, "--on-follower=redirect").start()
    for timeout_s in (0.001, 0.005, 0.02):
        client = follower(program, cluster)
        async with program.lock(client, name, blocking_timeout=timeout_s) as lock:
            assert await lock.owned()


@pytest.mark.parametrize("connect", [follower, every_node, cluster_client])
async def test_lock_follows_moved_redirects(
    make_cluster: MakeCluster, program: Program, name: str, connect: Connect
) -> None:
    cluster = make_cluster(3, "--on-follower=redirect").start()
    client = connect(program, cluster)
    async with program.lock(client, name) as lock:
        assert await lock.owned()
        assert await lock.extend(5)
    lost = program.lock(client, name, None)
    await lost.acquire()
    cluster.leader().call("LOCK.BREAK", name)
    assert await maybe_await(lost.lost.wait(DEADLINE_S))
    cluster.leader().call("RAFT.TRANSFER")
    async with program.lock(client, name) as lock:
        assert await lock.owned()


def test_disconnecting_the_pools_of_a_cluster_client_closes_lock_connections(
    cluster: Cluster, name: str
) -> None:
    leader = cluster.leader()
    with redis.RedisCluster(leader.host, leader.port, client_name="disconnected") as client:
        with resplock.Lock(client, name):
            assert connections_named(leader, "disconnected")
        client.disconnect_connection_pools()
        eventually(lambda: not connections_named(leader, "disconnected"))
