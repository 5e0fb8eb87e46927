"""TLS in a cluster: between nodes, and the addresses that TLS clients are given."""

import re
import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

import resplock
from tests.framework import certificates
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.outage_watch import no_outage
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually

CLIENTS = 2_000
LONG_ELECTION_TIMEOUT = "--election-timeout-ms=2000"
"""Other tests on this machine may stop the nodes for half a second."""
FILES = certificates.shared()


@pytest.fixture
def tls_ports(ports: Ports) -> dict[str, int]:
    """The port for clients with TLS of each node."""
    return {id: ports.take() for id in ("n1", "n2", "n3")}


def with_tls(cluster: Cluster, tls_ports: dict[str, int]) -> Cluster:
    for node in cluster:
        node.options += (f"--tls-port={tls_ports[node.id]}", *FILES.flags)
    return cluster


type Connect = Callable[[int], redis.Redis]


@pytest.fixture
def client() -> Iterator[Connect]:
    """Connects to a port for TLS."""
    with ExitStack() as stack:
        yield lambda port: stack.enter_context(
            redis.Redis("127.0.0.1", port, decode_responses=True, **FILES.redis_py)
        )


def complete_slots(client: redis.Redis) -> list[Any]:
    """Return the range in CLUSTER SLOTS, once the node has links to both of its peers."""
    [slots] = eventually(
        lambda: [each for each in client.execute_command("CLUSTER SLOTS") if len(each[2:]) == 3]
    )
    return slots


def test_tls_clients_discover_tls_ports(
    make_cluster: MakeCluster, tls_ports: dict[str, int], client: Connect
) -> None:
    """Covers CLUSTER SLOTS and NODES, INFO, Sentinel's replies and events, and -MOVED."""
    cluster = with_tls(make_cluster(3, "--on-follower=redirect"), tls_ports).start()
    leader = cluster.leader()
    follower = next(node for node in cluster if node is not leader)
    encrypted = client(tls_ports[follower.id])
    everybody = set(tls_ports.values())

    slots = complete_slots(encrypted)
    assert slots[2][1] == tls_ports[leader.id]
    assert {endpoint[1] for endpoint in slots[2:]} == everybody
    lines = str(encrypted.execute_command("CLUSTER NODES"))
    assert all(f"127.0.0.1:{port}" in lines for port in everybody)
    assert encrypted.info("replication")["master_port"] == tls_ports[leader.id]
    assert client(tls_ports[leader.id]).info()["slave0"]["port"] in everybody
    assert f"master_port:{leader.port}\r".encode() in follower.call("INFO")
    with pytest.raises(redis.ResponseError, match=f"127.0.0.1:{tls_ports[leader.id]}$"):
        encrypted.set("a", "b")
    assert follower.call("SET", "a", "b").endswith(f" 127.0.0.1:{leader.port}")

    nodes = [("127.0.0.1", port) for port in everybody]
    sentinel = Sentinel(nodes, sentinel_kwargs=FILES.redis_py, **FILES.redis_py)
    assert sentinel.discover_master("resplock") == ("127.0.0.1", tls_ports[leader.id])
    with sentinel.master_for("resplock") as master:
        assert master.set("a", "b")
    found = RedisCluster("127.0.0.1", tls_ports[follower.id], **FILES.redis_py)
    assert found.get("a") == b"b"

    plain = redis.Redis(port=follower.port)
    with sentinel.master_for("resplock") as master:
        for each in (encrypted, master, found):
            with resplock.Lock(each, "orders", ttl=10) as lock:
                assert lock.version

    events, plain_events = encrypted.pubsub(), plain.pubsub()
    for each in (events, plain_events):
        each.subscribe("+switch-master")
        assert each.get_message(timeout=5)
    assert leader.call("RAFT.TRANSFER", follower.id) == "OK"
    for each, new in ((events, tls_ports[follower.id]), (plain_events, follower.port)):
        message = eventually(lambda each=each: each.get_message(timeout=1))
        assert str(message["data"]).strip("'").endswith(f" {new}")
        each.close()
    for each in (plain, found, *sentinel.sentinels):
        each.close()


@pytest.mark.slow
def test_running_cluster_switches_to_tls_node_by_node(
    make_cluster: MakeCluster, tls_ports: dict[str, int], client: Connect
) -> None:
    """Nodes first accept both kinds of links, then only TLS. Finally, one closes its plain port."""
    cluster = make_cluster(3).start()
    assert cluster["n1"].call("SET", "lock", "me", "PX", "600000") == "OK"

    def restart(node: ClusterNode, mode: str) -> None:
        kept = [option for option in node.options if not option.startswith("--tls-")]
        node.options = (*kept, f"--tls-port={tls_ports[node.id]}", *FILES.flags)
        node.options += (f"--tls-cluster={mode}",)
        assert node.terminate() == 0
        contender.wait_for_grant()
        node.start()
        cluster.wait_until_healthy()
        assert all(each.call("GET", "lock") == b"me" for each in cluster)

    with no_outage(cluster) as contender:
        for mode in ("optional", "yes"):
            for node in cluster:
                restart(node, mode)
    assert "falling back to the cluster secret" in cluster["n1"].log()
    status = cluster.leader().status()
    assert status is not None
    assert [peer[b"tls"] for peer in status["peers"]] == [1, 1]

    last = cluster["n3"]
    assert last.terminate() == 0
    last.options += ("--port=0",)
    last.spawn()
    assert f":{tls_ports['n3']} " in last.wait_for_start_line()
    assert client(tls_ports["n3"]).get("lock") == "me"
    everybody = {("127.0.0.1", port) for port in tls_ports.values()}
    for port in tls_ports.values():
        slots = complete_slots(client(port))
        assert {tuple(endpoint[:2]) for endpoint in slots[2:]} == everybody

    with socket.create_connection(("127.0.0.1", cluster["n1"].peer_port), 10) as stranger:
        stranger.sendall(b"\0\0\0\x05RLPL\x01")
        try:
            assert b"RLPL" not in stranger.recv(1000)
        except ConnectionError:
            pass


def client_hello(context: ssl.SSLContext) -> bytes:
    outgoing = ssl.MemoryBIO()
    client = context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost")
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    return outgoing.read()


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_2000_concurrent_handshakes_cause_no_election(
    make_cluster: MakeCluster, tls_ports: dict[str, int], client: Connect
) -> None:
    """Each costs the leader a signature. The test replays one ClientHello, so it stays cheap."""
    cluster = with_tls(make_cluster(3, LONG_ELECTION_TIMEOUT), tls_ports).start()
    leader = cluster.leader()
    before = leader.status()
    assert before is not None
    address, data = ("127.0.0.1", tls_ports[leader.id]), client_hello(FILES.context())
    callers = [socket.create_connection(address, 120) for _ in range(CLIENTS)]
    try:
        for caller in callers:
            caller.sendall(data)
        assert client(tls_ports[leader.id]).set("a", "b")
        assert all(caller.recv(1) for caller in callers)
        status = leader.status()
        assert status is not None
        assert status["term"] == before["term"]
    finally:
        for caller in callers:
            caller.close()


def test_tls_cluster_requires_key_file(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(1, "--tls-cluster=yes", f"--tls-cert-file={tmp_path}/none.crt")["n1"]
    node.spawn()
    assert node.wait() == 1
    assert "--tls-cluster yes requires --tls-key-file" in node.log()


@pytest.mark.slow
def test_status_addresses_of_tls_only_nodes_work_with_join(
    make_cluster: MakeCluster, make_server: MakeServer, tls_ports: dict[str, int], ports: Ports
) -> None:
    """The peer port cannot be derived from the TLS port, so the address must include it."""
    flags = ("--port=0", "--tls-cluster=yes", *FILES.flags)
    for node in with_tls(make_cluster(2, LONG_ELECTION_TIMEOUT, *flags), tls_ports):
        node.spawn()
    alone = make_server(f"--tls-port={ports.take()}", f"--peer-port={ports.take()}", *flags)
    alone.spawn()
    for port in (tls_ports["n1"], int(alone.options[0].partition("=")[2])):
        for address in eventually(partial(shown_addresses, port), "a cluster that can decide"):
            joining = make_server("--node-id=n9", f"--join={address}", *flags)
            joining.spawn()
            look = re.compile("waiting to be added to a cluster .*cluster=[0-9a-f]+")
            eventually(lambda look=look, it=joining: look.search(it.log()), address)


def shown_addresses(port: int) -> list[str]:
    """Return the addresses in `resplock status`, or an empty list while there is no quorum."""
    authority, certificate, key = FILES.client_files
    login = ("--tls", f"--cacert={authority}", f"--cert={certificate}", f"--key={key}")
    shown = run(*COMMAND, "status", f"--port={port}", *login)
    return [] if shown.status else re.findall(r"^n\d .* (127\S+)", shown.output, re.MULTILINE)
