"""Duplicate node IDs, wrong settings, nodes of other clusters and garbage do not disrupt a cluster."""

import json
import random
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.framework.cluster import ELECTION_TIMEOUT_MS, Cluster, ClusterNode
from tests.framework.histories.cluster_load import Trial
from tests.framework.ports import Ports
from tests.framework.process import START_LINE
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ErrorReply
from tests.integration.attacks.peer_port import bytes_for

CONNECTIONS = 150
"""How many attackers come to each node, one after the other."""


@pytest.fixture
def make_stranger(tmp_path: Path, ports: Ports) -> Iterator[Any]:
    """Return a function that creates a node outside the cluster."""
    made: list[ClusterNode] = []

    def make(id: str, *options: str) -> ClusterNode:
        directory = tmp_path / f"stranger{len(made)}"
        node = ClusterNode(directory, id, "127.0.0.1", ports.take(), ports.take())
        node.options = (f"--node-id={id}", f"--peer-port={node.peer_port}", *options)
        node.options += (f"--election-timeout-ms={ELECTION_TIMEOUT_MS}",)
        made.append(node)
        return node

    yield make
    for node in made:
        node.discard()
    for node in made:
        node.assert_clean_log()


def term_and_members(cluster: Cluster) -> tuple[int, list[tuple[str, str]]]:
    leader = cluster.leader()
    with leader.wire(protocol=3) as wire:
        status = wire.map("RAFT.STATUS")
    members = [(each[b"id"].decode(), each[b"address"].decode()) for each in status["members"]]
    return status["term"], sorted(members)


def start_failure(node: ClusterNode) -> str:
    """Start a node that must fail, and return the last line of its log."""
    node.spawn()
    assert node.exits_within(DEADLINE_S), "it starts"
    assert node.wait() != 0
    return node.log().splitlines()[-1]


class TestDuplicateNodeId:
    @pytest.mark.parametrize("how", ["--join", "--cluster"])
    def test_second_server_with_live_node_id_cannot_join(
        self, cluster: Cluster, make_stranger: Any, how: str
    ) -> None:
        before = term_and_members(cluster)
        named = cluster.followers()[0]
        double = make_stranger(named.id)
        if how == "--join":
            double.options += (f"--join={cluster.leader().address}",)
        else:
            places = {node.id: node.address for node in cluster} | {named.id: double.address}
            double.options += (
                "--cluster=" + ",".join(f"{id}={place}" for id, place in places.items()),
            )
        double.spawn()
        eventually(lambda: named.id in double.log(), "it says something")
        double.exits_within(3 * ELECTION_TIMEOUT_MS / 1000)
        assert term_and_members(cluster) == before
        status = double.status()
        assert status is None or status["role"] not in ("leader", "candidate")
        reply = double.call("LOCK.ACQUIRE", "double", "me") if status else None
        assert status is None or isinstance(reply, ErrorReply)

    def test_replaced_node_learns_of_removal(self, cluster: Cluster, make_stranger: Any) -> None:
        """A node that was down while a replacement took over its ID is permanently excluded."""
        old = cluster.followers()[0]
        old.kill9()
        new = make_stranger(old.id, f"--join={cluster.leader().address}").start()
        assert cluster.leader().call("RAFT.ADD", new.id, new.address) == "OK"
        eventually(lambda: (new.status() or {}).get("role") == "follower", "it votes")
        old.spawn()
        old.wait_for_log("removed from the cluster")
        term, members = term_and_members(cluster)
        assert (new.id, f"{new.host}:{new.port}") in members
        assert len(members) == 3
        reply = cluster.leader().call("LOCK.ACQUIRE", "replaced", "me")
        assert not isinstance(reply, ErrorReply)
        assert term_and_members(cluster)[0] == term
        # Restore the cluster for the other tests.
        old.kill9()
        old.wipe()
        new.discard()
        old.start()
        assert cluster.leader().call("RAFT.ADD", old.id, old.address) == "OK"
        cluster.wait_until_healthy()


class TestWrongSettings:
    """An existing data directory, started with flags that do not match it."""

    @pytest.fixture
    def stopped(self, cluster: Cluster) -> Iterator[ClusterNode]:
        """A stopped node, whose options are restored after the test."""
        node = cluster.followers()[0]
        assert node.terminate() == 0
        options = node.options
        yield node
        node.options = options

    def test_start_with_other_node_id_fails(self, cluster: Cluster, stopped: ClusterNode) -> None:
        [other] = [node.id for node in cluster.followers() if node is not stopped]
        stopped.options = tuple(
            option.replace(f"--node-id={stopped.id}", f"--node-id={other}").replace(
                f"{stopped.id}={stopped.address}", f"{stopped.id}=127.0.0.1:1@2"
            )
            for option in stopped.options
        )
        stopped.options = tuple(
            option.replace(f"{other}={cluster[other].address}", f"{other}={stopped.address}")
            for option in stopped.options
        )
        assert f"belongs to node {stopped.id!r}" in start_failure(stopped).replace('"', "'")

    def test_start_with_different_own_address_fails(
        self, cluster: Cluster, stopped: ClusterNode, ports: Ports
    ) -> None:
        port, peer_port = ports.take(), ports.take()
        there = f"{stopped.id}=127.0.0.1:{port}@{peer_port}"
        stopped.options = tuple(
            option.replace(f"{stopped.id}={stopped.address}", there) for option in stopped.options
        )
        known, stopped.port = stopped.port, port
        try:
            assert f"the cluster knows {stopped.id} at 127.0.0.1:{known}" in start_failure(stopped)
        finally:
            stopped.port = known

    def test_different_member_list_only_warns(self, cluster: Cluster, stopped: ClusterNode) -> None:
        """--cluster applies only to the first start, because the membership may have changed since."""
        stopped.options = tuple(
            f"{option},n9=127.0.0.1:1@2" if option.startswith("--cluster=") else option
            for option in stopped.options
        )
        stopped.start()
        eventually(lambda: "--cluster differs from the cluster's members" in stopped.log())
        cluster.wait_until_healthy()
        assert "n9" not in dict(term_and_members(cluster)[1])


class TestAnotherCluster:
    def test_foreign_node_cannot_be_added(self, cluster: Cluster, make_stranger: Any) -> None:
        before = term_and_members(cluster)
        foreign = make_stranger("n9").start()
        reply = cluster.leader().call("RAFT.ADD", foreign.id, foreign.address)
        assert isinstance(reply, ErrorReply)
        assert "belongs to another cluster" in reply
        assert term_and_members(cluster) == before
        assert not isinstance(foreign.call("LOCK.ACQUIRE", "a", "me"), ErrorReply)

    def test_node_cannot_join_by_listing_itself(self, cluster: Cluster, make_stranger: Any) -> None:
        before = term_and_members(cluster)
        lost = make_stranger("n9")
        lost.options += (f"--cluster={cluster.list},n9={lost.address}",)
        lost.spawn()
        eventually(lambda: "the cluster already exists, but without" in lost.log(), "it says so")
        lost.exits_within(2 * ELECTION_TIMEOUT_MS / 1000)
        assert term_and_members(cluster) == before

    @pytest.mark.slow
    @pytest.mark.parametrize("how", ["--join", "--cluster"])
    def test_two_single_node_clusters_cannot_be_merged(self, make_stranger: Any, how: str) -> None:
        """Each could already have granted the same locks."""
        one, two = nodes = make_stranger("m1"), make_stranger("m2")
        options = [node.options for node in nodes]
        for node in nodes:
            node.start().call("LOCK.ACQUIRE", "a", "me", "TTL", 0)
            node.kill9()
            other = two if node is one else one
            what = other.address if how == "--join" else f"m1={one.address},m2={two.address}"
            node.options += (f"{how}={what}",)
        for node in nodes:
            assert f"contains a single-node cluster, which {node.id} formed alone" in start_failure(
                node
            )
        one.options = options[0]
        assert one.start().call("DBSIZE") == 1

    def test_nodes_with_different_cluster_lists_do_not_bootstrap(
        self, cluster: Cluster, make_stranger: Any
    ) -> None:
        one, two = make_stranger("m1"), make_stranger("m2")
        one.options += (f"--cluster=m1={one.address},m2={two.address}",)
        two.options += (f"--cluster=m1={one.address},m2={two.address},m3=127.0.0.1:1@2",)
        one.spawn()
        two.spawn()
        one.wait_for_log("m2 was started with a different --cluster")
        two.wait_for_log("m1 was started with a different --cluster")
        assert not START_LINE.search(one.log() + two.log())
        assert [node.terminate() for node in (one, two)] == [0, 0]


class TestGarbage:
    def test_garbage_on_peer_ports_causes_no_errors_or_log_flood(self, cluster: Cluster) -> None:
        """The sender may even know the cluster ID."""
        trial, term = Trial(cluster, random.Random(1)), term_and_members(cluster)[0]
        logs = {node.id: len(node.log().splitlines()) for node in cluster}
        with trial.load() as load:
            for node in cluster:
                file = json.loads((node.data_dir / "cluster").read_text())
                for number in range(CONNECTIONS):
                    rng = random.Random(f"{node.id}/{number}")
                    attack(node.peer_port, bytes_for(rng, file["cluster_id"]))
            load.run_until_replies(300)
            assert not load.codes.keys() & {"INDOUBT", "CLUSTERDOWN", "ConnectionError"}
        assert term_and_members(cluster)[0] == term
        for node in cluster:
            assert len(node.log().splitlines()) - logs[node.id] < 100


def attack(port: int, pieces: list[bytes]) -> None:
    """Send the pieces, until the node closes the connection."""
    with socket.create_connection(("127.0.0.1", port), DEADLINE_S) as attacker:
        try:
            for piece in pieces:
                attacker.sendall(piece)
        except ConnectionError:
            pass
