"""The worst case of preferring the leader: its crash makes every client repeat its TLS handshake.

Run with `-s` to see the measurements.
"""

import json
import re
import subprocess
import time
from pathlib import Path

import pytest

from tests.clients.sdk import go_toolchain
from tests.framework import certificates
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.ports import Ports
from tests.framework.waiting import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900)]

CLIENTS = 100
SOURCE = Path(__file__).with_name("go") / "busy_clients.go"


def connection_ports(node: ClusterNode) -> list[int]:
    """Return the server port of each of the program's connections. CLIENT LIST covers all nodes."""
    listing = node.call("CLIENT", "LIST").decode()
    return [int(port) for port in re.findall(r" laddr=\S+:(\d+) .*name=busy-", listing)]


def wait_until_all_on_leader(cluster: Cluster, tls_ports: dict[str, int]) -> ClusterNode:
    def find_leader() -> ClusterNode | None:
        leader = cluster.leader()
        return leader if connection_ports(leader) == [tls_ports[leader.id]] * CLIENTS else None

    # A busy leader can seem far away, and a client then backs off for up to a minute.
    return eventually(find_leader, "all clients are connected only to the leader", deadline_s=300)


def test_busy_tls_clients_keep_their_locks_through_leader_crash(
    make_cluster: MakeCluster, ports: Ports, tmp_path: Path
) -> None:
    program = go_toolchain.build(SOURCE, tmp_path / "busy_clients")
    files, cluster = certificates.shared(), make_cluster(3)
    tls_ports = {node.id: ports.take() for node in cluster}
    for node in cluster:
        node.options += (f"--tls-port={tls_ports[node.id]}", *files.flags)
    cluster.start().wait_for_newest_level()
    nodes = [*cluster.followers(), cluster.leader()]
    urls = [f"rediss://127.0.0.1:{tls_ports[node.id]}" for node in nodes]
    command = [str(program), str(CLIENTS), *map(str, files.client_files), *urls]

    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as clients:
        assert clients.stdin
        assert clients.stdout
        try:
            assert clients.stdout.readline() == "holding\n"
            started_at = time.monotonic()
            leader = wait_until_all_on_leader(cluster, tls_ports)
            moved_s = time.monotonic() - started_at
            print(file=clients.stdin, flush=True)
            leader.kill9()
            report = json.loads(clients.stdout.readline())
            successor = cluster.leader()
            on_new_leader = connection_ports(successor).count(tls_ports[successor.id])
        finally:
            clients.kill()

    print(  # noqa: T201 - the measurements
        f"\nall on the leader after {moved_s:.1f} s; after its crash: {len(report['lost'])} locks lost,"
        f" {len(report['errors'])} errors, {sum(report['cycles'])} cycles, of which the longest took"
        f" {report['longest_cycle_ms']} ms; {on_new_leader} clients on the new leader"
    )
    assert report["lost"] == []
    assert report["errors"] == []
    assert min(report["cycles"]) > 1, "a client did not resume its work"
