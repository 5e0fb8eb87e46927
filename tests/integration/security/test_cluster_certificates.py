"""A cluster with one certificate per node, where client certificates come from the same CA."""

import json
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import uvloop

from resplock.server.peers.handshake import ConnectionKind
from tests.framework.certificates import CLIENT, CertificateAuthority
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.releases import PREVIOUS, check_out
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply
from tests.unit.server.peers.nodes import nodes
from tests.unit.server.peers.tls_nodes import TlsNode, rejection

type MakeTlsCluster = Callable[[], Cluster]


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path / "certificates")


def flags(files: dict[str, Any]) -> tuple[str, ...]:
    return tuple(f"--{name.replace('_', '-')}={value}" for name, value in files.items())


@pytest.fixture
def cluster(make_cluster: MakeCluster, authority: CertificateAuthority) -> Cluster:
    """Three nodes that are not started yet. Each certificate names only its node's ID."""
    made = make_cluster(3, "--tls-cluster=yes")
    for node in made:
        node.options += flags(authority.issue(node.id))
    return made


def test_client_certificate_cannot_open_peer_connections(
    cluster: Cluster, authority: CertificateAuthority
) -> None:
    """Knowing the cluster ID or claiming a member's ID does not help. Only probing the member list works."""
    cluster.start()
    before = cluster.leader().status()
    assert before is not None
    cluster_id = json.loads((cluster["n1"].data_dir / "cluster").read_text())["cluster_id"]
    certificate = authority.issue("client", purposes=[CLIENT])

    async def call(node: ClusterNode) -> None:
        for id in ("client", "n2"):
            client = TlsNode(id, certificate, "stranger", cluster_id=cluster_id)
            async with nodes(client, acquainted=False):
                answer = await client.peers.probe("127.0.0.1", node.peer_port, node.id)
                assert {member.id for member in answer.members} == {"n1", "n2", "n3"}
                for kind in (ConnectionKind.RAFT, ConnectionKind.COMMANDS, ConnectionKind.SNAPSHOT):
                    said = await rejection(client, node.peer_port, node.id, kind)
                    assert "names client, but n1 knows no node with any of these names" in said

    uvloop.run(call(cluster["n1"]))
    assert cluster.leader().status()["term"] == before["term"]  # type: ignore[index]
    cluster["n1"].wait_for_log("rejected a peer")


def test_returning_node_accepts_rotated_certificate_and_new_member(
    cluster: Cluster, authority: CertificateAuthority
) -> None:
    cluster.start()
    away = cluster["n3"]
    assert away.terminate() == 0
    authority.issue("n2")
    cluster["n2"].signal(signal.SIGHUP)
    cluster["n2"].wait_for_log("settings reloaded")

    files = authority.issue("n4").items()
    new = cluster.join("n4", {f"RESPLOCK_{name.upper()}": str(value) for name, value in files})
    leader = next(node for node in cluster if (node.status() or {}).get("role") == "leader")
    assert leader.call("RAFT.ADD", new.id, new.address) == "OK"
    eventually(lambda: (new.status() or {}).get("role") == "follower", "it votes")
    cluster["n1"].kill9()  # so that the other three need each other
    away.start()
    assert eventually(lambda: (away.status() or {}).get("leader_id"), "n3 has a leader")
    eventually(lambda: "n4" in peers_of(away), "n3 has met n4")
    assert new.call("SET", "a", "b") == "OK"
    cluster["n1"].start()
    cluster.wait_until_healthy()


def test_node_without_disk_and_cluster_flag_rejects_writes(cluster: Cluster) -> None:
    """It bootstraps a single-node cluster. Once the others dial it and it dials back, it grants no locks."""
    cluster.start()
    lost = cluster["n3"]
    assert lost.terminate() == 0
    lost.wipe()
    lost.options = tuple(each for each in lost.options if not each.startswith("--cluster="))
    lost.options += (f"--peer-port={lost.peer_port}",)
    lost.start()
    lost.wait_for_log("rejecting commands, because another cluster lists this node as a member")
    assert isinstance(lost.call("SET", "a", "b"), ErrorReply)


def peers_of(node: ClusterNode) -> set[str]:
    """Return the peers that the node's log shows as connected."""
    lines = [line for line in node.log().splitlines() if "connected to peer" in line]
    return {line.rpartition("peer=")[2] for line in lines}


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_rolling_upgrade_keeps_locks(
    cluster: Cluster, tmp_path_factory: pytest.TempPathFactory
) -> None:
    source = check_out(PREVIOUS, tmp_path_factory.mktemp("released"), "resplock")
    for node in cluster:
        node.settings = {"PYTHONPATH": str(source)}
    cluster.start()
    assert cluster.leader().call("SET", "lock", "me", "PX", "600000") == "OK"
    for node in cluster:
        assert f" {PREVIOUS} " in node.start_line
        assert node.terminate() == 0
        node.settings = {}
        node.start()
        assert f" {PREVIOUS} " not in node.start_line
        cluster.wait_until_healthy()
        assert all(each.call("GET", "lock") == b"me" for each in cluster)
        assert "names n" not in "".join(each.log() for each in cluster), "nobody is refused"
