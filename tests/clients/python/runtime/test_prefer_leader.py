"""With `prefer_leader`, commands move to the leader of a real cluster, and nothing else does."""

import asyncio
import re
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
import redis.utils

from resplock.client.runtime import leader as leader_search
from tests import ROOT
from tests.clients.python.cluster_clients import (
    Connect,
    cluster_client,
    sentinel_client,
)
from tests.clients.python.host_names import HOST, host_name
from tests.clients.python.identities import connections_named, observer_of
from tests.clients.python.programs import Program, maybe_await
from tests.clients.python.waiters import acquire_in_background
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.ports import Ports
from tests.framework.process import run
from tests.framework.proxy import Fault, Proxy
from tests.framework.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.e2e

NAME = "preferring"
INTERVAL_S = 0.05


@pytest.fixture(autouse=True)
def _search_often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leader_search, "INTERVAL_MIN_S", INTERVAL_S)
    monkeypatch.setattr(leader_search, "INTERVAL_MAX_S", INTERVAL_S)


def leader_last(cluster: Cluster) -> list[ClusterNode]:
    return [*cluster.followers(), cluster.leader()]


def clients_of(program: Program, nodes: list[Any], **settings: Any) -> list[Any]:
    return [program.client(each.port, client_name=NAME, **settings) for each in nodes]


def local_ports(node: ClusterNode) -> list[int]:
    """Return the server's port for each of the test's connections. CLIENT LIST covers the whole cluster."""
    found = re.findall(rf"laddr=\S+:(\d+) .* name={NAME} ", node.call("CLIENT", "LIST").decode())
    return [int(port) for port in found]


def counts(nodes: list[ClusterNode]) -> list[int]:
    ports = local_ports(nodes[0])
    return [ports.count(each.port) for each in nodes]


async def cycle_until(lock: Any, condition: Callable[[], object]) -> None:
    """Acquire and release the lock until the condition holds."""
    until = time.monotonic() + DEADLINE_S
    while not await asyncio.to_thread(condition):
        assert time.monotonic() < until, "the condition never became true"
        assert await lock.acquire(blocking=False)
        await lock.release()


async def cycle_for_many_intervals(lock: Any) -> None:
    until = time.monotonic() + 10 * INTERVAL_S
    await cycle_until(lock, lambda: time.monotonic() > until)


@pytest.mark.parametrize(
    "settings", [{"protocol": 2}, {"protocol": 3, "decode_responses": True}], ids=["resp2", "resp3"]
)
async def test_commands_follow_leader(
    cluster: Cluster, program: Program, name: str, settings: Any, caplog: pytest.LogCaptureFixture
) -> None:
    nodes = leader_last(cluster)
    lock = program.lock(clients_of(program, nodes, **settings), name, prefer_leader=True)
    await cycle_until(lock, lambda: counts(nodes) == [0, 0, 1])
    assert "failing over" not in caplog.text
    await asyncio.to_thread(cluster.move_leadership, nodes[1].id)
    await cycle_until(lock, lambda: counts(nodes) == [0, 1, 0])


async def test_lock_survives_crash_of_preferred_leader(
    cluster: Cluster, program: Program, name: str
) -> None:
    nodes = leader_last(cluster)
    clients = clients_of(program, nodes)
    lock, held = program.lock(clients, name, prefer_leader=True), program.lock(clients, f"{name}/2")
    await cycle_until(lock, lambda: counts(nodes) == [0, 0, 1])
    assert await held.acquire()
    nodes[2].kill9()
    assert await held.reacquire()
    await held.release()


async def test_without_option_client_stays_on_first_node(
    cluster: Cluster, program: Program, name: str
) -> None:
    with Proxy([cluster.followers()[0].port]) as first, Proxy([cluster.leader().port]) as second:
        lock = program.lock(clients_of(program, [first, second]), name)
        assert not await lock.locked()
        handshake = first.commands("HELLO")
        await cycle_for_many_intervals(lock)
        assert first.commands("HELLO") == handshake
        assert not second.shapes


async def test_waiter_keeps_its_connection(cluster: Cluster, program: Program, name: str) -> None:
    nodes = leader_last(cluster)
    clients = clients_of(program, nodes)
    nodes[2].call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    waiter = program.lock(clients, name, thread_local=False, blocking_timeout=DEADLINE_S)
    waiting = asyncio.create_task(acquire_in_background(program, waiter))
    await asyncio.to_thread(eventually, lambda: counts(nodes) == [2, 0, 0])
    before = connections_named(nodes[0], NAME)
    lock = program.lock(clients, f"{name}/2", prefer_leader=True)
    await cycle_until(lock, lambda: counts(nodes) == [1, 0, 1])
    assert max(before, key=int) in connections_named(nodes[0], NAME)
    nodes[2].call("LOCK.RELEASE", name, "other")
    assert await waiting
    await waiter.release()


@pytest.mark.parametrize("difference", ["db", "user", "callback"])
async def test_client_with_other_database_or_user_is_skipped(
    cluster: Cluster, program: Program, name: str, difference: str
) -> None:
    leader = cluster.leader()
    leader.call("ACL", "SETUSER", "tenant", "reset", "on", ">secret", "~*", "+@all")
    settings: dict[str, Any] = {
        "db": {"db": 3},
        "user": {"username": "tenant", "password": "secret"},
        "callback": {"redis_connect_func": lambda connection: connection.on_connect()},
    }
    if program.is_async:

        async def on_connect(connection: Any) -> None:
            await connection.on_connect()

        settings["callback"] = {"redis_connect_func": on_connect}
    with Proxy([cluster.followers()[0].port]) as first, Proxy([leader.port]) as second:
        first.latency_s = 0.005  # so that the distance is no reason to stay
        clients = [program.client(first.port), program.client(second.port, **settings[difference])]
        lock = program.lock(clients, name, prefer_leader=True)
        await cycle_until(lock, lambda: len(second.commands("HELLO")) > 10)
        assert not second.commands("LOCK.ACQUIRE", "LOCK.RELEASE")


async def test_select_on_pool_of_leader_does_not_change_database(
    cluster: Cluster, program: Program, name: str
) -> None:
    nodes = leader_last(cluster)
    clients = clients_of(program, nodes)
    await maybe_await(clients[2].execute_command("SELECT", 3))
    lock = program.lock(clients, name, prefer_leader=True)
    await cycle_until(lock, lambda: counts(nodes) == [0, 0, 2])
    async with lock:
        with observer_of(nodes[2], 0) as observer:
            assert observer.exists(name)


async def test_distant_leader_is_not_used(cluster: Cluster, program: Program, name: str) -> None:
    with Proxy([cluster.leader().port]) as distant:
        distant.latency_s = 0.03
        clients = clients_of(program, [cluster.followers()[0], distant])
        lock = program.lock(clients, name, prefer_leader=True)
        await cycle_until(lock, lambda: len(distant.commands("HELLO")) > 15)
        assert not distant.commands("LOCK.ACQUIRE", "LOCK.RELEASE")


async def test_failed_probes_are_no_failover(
    cluster: Cluster, program: Program, name: str, ports: Ports, caplog: pytest.LogCaptureFixture
) -> None:
    """One address refuses connections, and the next one hangs. Calls complete while its probe is open."""
    nodes = leader_last(cluster)
    with Proxy([nodes[1].port]) as hung:
        hung.inject("", Fault.DROP_COMMAND, once=False)
        first, *others = clients_of(program, [nodes[0], hung, nodes[2]])
        clients = [first, program.client(ports.take()), *others]
        lock = program.lock(clients, name, prefer_leader=True)
        await cycle_until(lock, lambda: hung.connections)
        assert not await lock.locked()
        assert hung.connections
        await cycle_until(lock, lambda: counts(nodes) == [0, 0, 1] and not hung.connections)
    assert "failing over" not in caplog.text


async def test_closing_client_closes_probe(cluster: Cluster, program: Program, name: str) -> None:
    nodes = leader_last(cluster)
    with Proxy([nodes[1].port]) as hung, Proxy([nodes[2].port]) as last:
        hung.inject("", Fault.DROP_COMMAND, once=False)
        clients = clients_of(program, [nodes[0], hung, last])
        await cycle_until(program.lock(clients, name, prefer_leader=True), lambda: hung.shapes)
        await maybe_await(clients[0].connection_pool.disconnect())
        assert asyncio.all_tasks() == {asyncio.current_task()}
        await asyncio.to_thread(eventually, lambda: not (hung.connections or any(counts(nodes))))
        assert not last.shapes


async def test_addresses_of_host_name_are_probed(
    cluster: Cluster, program: Program, name: str
) -> None:
    with host_name(cluster.followers()[0].port, 3) as host:
        host.nodes[0].latency_s = 0.005  # so that the distance is no reason to stay
        host.nodes[2].ports = [cluster.leader().port]
        client = program.keep(program.module.Redis(host=HOST, port=host.port))
        lock = program.lock(client, name, prefer_leader=True)
        await cycle_until(lock, lambda: [len(it.connections) for it in host.nodes] == [0, 0, 1])


@pytest.mark.parametrize("connect", [sentinel_client, cluster_client])
async def test_sentinel_and_cluster_clients_do_not_search(
    cluster: Cluster, program: Program, name: str, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    clients = [connect(program, cluster), connect(program, cluster)]
    searches: list[object] = []
    monkeypatch.setattr(leader_search, "copy_context", lambda: searches.append(None))
    await cycle_for_many_intervals(program.lock(clients, name, prefer_leader=True))
    assert not searches


@pytest.mark.parametrize("program_kind", ["sync", "asyncio"])
def test_forked_child_moves_and_exits_during_probe(cluster: Cluster, program_kind: str) -> None:
    ports = (str(each.port) for each in leader_last(cluster)[1:])
    module = "tests.clients.python.runtime.prefer_leader_fork"
    result = run(sys.executable, "-X", "dev", "-m", module, program_kind, *ports, cwd=ROOT)
    assert result.status == 0, result
    assert not re.search("Traceback|was destroyed|never awaited", result.errors), result


async def test_hung_tls_handshake_ends_with_its_probe(
    cluster: Cluster, program: Program, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The certificates are not loaded by the thread that makes the calls either."""
    loaders: list[threading.Thread] = []
    load = ssl.SSLContext.load_verify_locations

    def record_and_load(*arguments: Any, **options: Any) -> None:
        loaders.append(threading.current_thread())
        load(*arguments, **options)

    files = pytest.importorskip("tests.framework.certificates").shared()
    monkeypatch.setattr(ssl.SSLContext, "load_verify_locations", record_and_load)
    getattr(redis.utils, "_SHARED_SSL_CONTEXTS", {}).clear()
    with socket.create_server(("127.0.0.1", 0)) as hung:
        hung.settimeout(DEADLINE_S)
        clients = [
            program.client(cluster.followers()[0].port),
            program.client(
                hung.getsockname()[1],
                socket_timeout=60,
                socket_connect_timeout=60,
                **files.redis_py,
            ),
        ]
        assert not await program.lock(clients, name, prefer_leader=True).locked()
        with (await asyncio.to_thread(hung.accept))[0] as probe, suppress(ConnectionResetError):
            probe.settimeout(DEADLINE_S)
            while await asyncio.to_thread(probe.recv, 4096):
                pass
    assert loaders
    assert threading.current_thread() not in loaders


async def test_moves_with_tls_password_and_minimal_user(
    make_cluster: MakeCluster, program: Program, name: str, ports: Ports
) -> None:
    # It needs the server's packages.
    files = pytest.importorskip("tests.framework.certificates").shared()
    cluster = make_cluster(3)
    tls_ports = {node: ports.take() for node in cluster}
    for node, port in tls_ports.items():
        node.options += (f"--tls-port={port}", *files.flags)
    nodes = leader_last(cluster.start())
    rules = ("on", ">secret", "~*", "+@lock", "+client|setname")
    nodes[2].call("ACL", "SETUSER", "app", *rules)
    eventually(lambda: all(node.call("ACL", "GETUSER", "app") for node in nodes))
    settings = {"username": "app", "password": "secret", "client_name": NAME, **files.redis_py}
    clients = [
        program.keep(program.module.Redis(host="localhost", port=tls_ports[node], **settings))
        for node in nodes
    ]
    lock = program.lock(clients, name, prefer_leader=True)
    await cycle_until(lock, lambda: local_ports(nodes[0]) == [tls_ports[nodes[2]]])
    async with lock:
        with observer_of(nodes[2], 0) as observer:
            assert observer.execute_command("LOCK.GET", name)["user"] == "app"
