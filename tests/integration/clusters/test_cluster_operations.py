"""Restarts, leadership transfers and membership changes under load. `Trial` checks each history."""

import random
import socket

import pytest

from resplock.server.disk.small_files import CLUSTER
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.corruption import write_ahead_log
from tests.framework.fixtures import MakeCluster
from tests.framework.histories.cluster_load import ClusterLoad, Trial
from tests.framework.outage_watch import no_outage
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply
from tests.framework.write_ahead_log import flip_bit

WARM_UP = 100
ELECTION_TIMEOUT_MS = 2_000
"""Long, so that no node misses its leader on a busy machine: a planned change needs no election."""
LONG_ELECTION_TIMEOUT = (f"--election-timeout-ms={ELECTION_TIMEOUT_MS}",)
TRANSFER_MAX_S = ELECTION_TIMEOUT_MS / 1000
"""A planned change of leader keeps clients waiting for less time than a lost leader does. bench/ measures how
long it takes on a quiet machine."""
FAILURE_CODES = {"INDOUBT", "CLUSTERDOWN"}
"""What clients are told when something went wrong. Nothing does in a planned change."""


@pytest.fixture(scope="module")
def cluster_options() -> tuple[str, ...]:
    return LONG_ELECTION_TIMEOUT


@pytest.fixture
def trial(cluster: Cluster) -> Trial:
    return Trial(cluster, random.Random(1))


def assert_no_failure_codes(load: ClusterLoad) -> None:
    assert not load.codes.keys() & FAILURE_CODES, load.codes


class TestLeadershipTransfer:
    def test_rolling_restart_causes_no_error_replies(self, cluster: Cluster, trial: Trial) -> None:
        """Clients only see their connections close."""
        with trial.load() as load, no_outage(cluster) as contender:
            for node in cluster:
                load.run_until_replies(WARM_UP)
                assert node.terminate() == 0
                contender.wait_for_grant()
                load.run_until_replies(WARM_UP)
                node.start()
                cluster.wait_until_healthy()
            load.run_until_replies(WARM_UP)
            assert_no_failure_codes(load)

    @pytest.mark.timing
    def test_stopping_leader_transfers_leadership(self, cluster: Cluster, trial: Trial) -> None:
        leader = cluster.leader()
        term = leader.status()["term"]
        others = cluster.followers()
        with trial.load(others) as load:
            load.run_until_replies(WARM_UP)
            assert leader.terminate() == 0
            assert load.wait_for_grant() < TRANSFER_MAX_S
            load.run_until_replies(WARM_UP)
            assert_no_failure_codes(load)
            assert cluster.leader().status()["term"] == term + 1
            leader.start()

    @pytest.mark.parametrize("asked", ["the leader", "the target", "the other follower"])
    def test_any_node_accepts_transfer(self, cluster: Cluster, trial: Trial, asked: str) -> None:
        leader, (heir, third) = cluster.leader(), cluster.followers()
        node = {"the leader": leader, "the target": heir, "the other follower": third}[asked]
        with trial.load() as load, no_outage(cluster):
            load.run_until_replies(WARM_UP)
            assert node.call("RAFT.TRANSFER", heir.id) == "OK"
            load.wait_for_grant()
            assert cluster.leader() is heir
            load.run_until_replies(WARM_UP)
            assert_no_failure_codes(load)

    def test_transfer_without_target_picks_follower(self, cluster: Cluster, trial: Trial) -> None:
        with trial.load() as load:
            for _ in range(5):
                leader = cluster.leader()
                assert leader.call("RAFT.TRANSFER") == "OK"
                assert cluster.leader() is not leader
                load.run_until_replies(WARM_UP)
            assert_no_failure_codes(load)

    def test_transfer_to_down_node_is_rejected(self, cluster: Cluster, trial: Trial) -> None:
        leader, (heir, _) = cluster.leader(), cluster.followers()
        with trial.load([leader]) as load:
            heir.kill9()
            reply = leader.call("RAFT.TRANSFER", heir.id)
            assert isinstance(reply, ErrorReply)
            assert "is unreachable" in reply
            load.wait_for_grant()
            assert cluster.leader() is leader
            assert_no_failure_codes(load)

    def test_transfer_to_unknown_node_is_rejected(self, cluster: Cluster) -> None:
        leader = cluster.leader()
        assert isinstance(leader.call("RAFT.TRANSFER", "n9"), ErrorReply)
        assert cluster.leader() is leader


def join(cluster: Cluster, id: str, asked: ClusterNode) -> ClusterNode:
    """Start a node, add it with RAFT.ADD on `asked`, and wait until it votes."""
    node = cluster.join(id)
    assert asked.call("RAFT.ADD", node.id, node.address) == "OK"
    eventually(lambda: votes(node), f"{id} votes")
    return node


def votes(node: ClusterNode) -> bool:
    status = node.status()
    return status is not None and status["role"] in ("leader", "follower")


def is_marked_standalone(node: ClusterNode) -> bool:
    found = CLUSTER.read(node.data_dir)
    return found is None or found.is_standalone


def members(cluster: Cluster) -> set[str]:
    """Return the voters according to the leader."""
    leader = cluster.leader()
    with leader.wire(protocol=3) as wire:
        peers = wire.map("RAFT.STATUS")["peers"]
    return {leader.id, *(peer[b"id"].decode() for peer in peers if peer[b"is_voter"])}


class TestMembership:
    def test_cluster_grows_and_shrinks_under_load(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster(2, *LONG_ELECTION_TIMEOUT).start()
        first, rng, trial = cluster["n1"], random.Random(1), Trial(cluster, random.Random(1))
        with trial.load() as load, no_outage(cluster):
            load.run_until_replies(WARM_UP)
            join(cluster, "n3", asked=rng.choice(list(cluster)))
            assert members(cluster) == {"n1", "n2", "n3"}
            load.run_until_replies(WARM_UP)
            assert_no_failure_codes(load)
        with trial.load([first]) as load, no_outage(cluster):
            for id in ("n3", "n2"):
                load.run_until_replies(WARM_UP)
                leaving = cluster[id]
                asked = rng.choice([node for node in cluster if node is not leaving])
                assert asked.call("RAFT.REMOVE", id) == "OK"
                leaving.wait_for_log("removed from the cluster")
                cluster.forget(leaving)
            assert members(cluster) == {"n1"}
            load.run_until_replies(WARM_UP)
        first.restart()
        assert members(cluster) == {"n1"}

    @pytest.mark.slow
    def test_former_single_node_recovers_like_any_member(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster(1).start()
        first, trial = cluster["n1"], Trial(cluster, random.Random(1))
        cluster.grow("n2", "n3")
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            first.kill9()
            first.start()
            cluster.wait_until_healthy()
            load.run_until_replies(WARM_UP)
            first.kill9()
            flip_bit(write_ahead_log(first))
            first.start()
            load.run_until_replies(WARM_UP)
        first.wait_for_log("has lost acknowledged data: it joins as a new server")

    @pytest.mark.slow
    def test_former_single_node_never_reverts_to_alone(self, make_cluster: MakeCluster) -> None:
        """A single node notes which peers dial it, but links only with peers that it dials itself."""
        cluster = make_cluster(1, hosts={"n1": "127.0.0.5"})
        first = cluster["n1"]
        first.peer_port = first.port + 10_000
        first.options = (f"--node-id={first.id}", *cluster.options, f"--host={first.host}")
        first.start()
        cluster.grow("n2")
        eventually(lambda: not is_marked_standalone(first), "n1 has noted that it is not alone")
        first.restart()
        socket.create_connection((first.host, first.peer_port)).close()
        cluster["n2"].kill9()
        first.kill9()
        first.start()
        for _ in range(100):
            assert first.call("PING") == "PONG"
            assert not is_marked_standalone(first), (
                "it does not forget that while the other is away"
            )

    def test_five_nodes_survive_two_killed_leaders(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster(5).start()
        trial = Trial(cluster, random.Random(1))
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            cluster.leader().kill9()
            load.wait_for_grant()
            cluster.leader().kill9()
            load.wait_for_grant()
            load.run_until_replies(WARM_UP)

    def test_removed_leader_steps_down_without_disruption(self, make_cluster: MakeCluster) -> None:
        """The leader transfers leadership, reports that it was removed, and does not disrupt the cluster.

        In-flight commands may be in doubt, because their replies can be lost with the leader.
        """
        cluster = make_cluster(3, *LONG_ELECTION_TIMEOUT).start()
        trial, leader = Trial(cluster, random.Random(1)), cluster.leader()
        others = cluster.followers()
        with trial.load(others) as load, no_outage(cluster):
            load.run_until_replies(WARM_UP)
            assert others[0].call("RAFT.REMOVE", leader.id) == "OK"
            load.wait_for_grant()
            leader.wait_for_log("removed from the cluster")
            eventually(lambda: members_without(cluster, leader), "it is out")
            term = others[0].status()["term"]
            load.run_for(2 * ELECTION_TIMEOUT_MS / 1000)
            assert others[0].status()["term"] == term
            cluster.forget(leader)
            assert "CLUSTERDOWN" not in load.codes, load.codes

    def test_restarted_removed_node_does_not_rejoin(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster().start()
        leader, (leaving, _) = cluster.leader(), cluster.followers()
        leaving.kill9()
        assert leader.call("RAFT.REMOVE", leaving.id) == "OK"
        term = leader.status()["term"]
        leaving.spawn()
        leaving.wait_for_log("removed from the cluster")
        status = leaving.try_map("RAFT.STATUS")
        assert status is None or status["role"] not in ("leader", "candidate")
        reply = leader.call("LOCK.ACQUIRE", "a", "me")
        assert not isinstance(reply, ErrorReply)
        assert leader.status()["term"] == term
        leaving.discard()
        cluster.forget(leaving)
        assert members(cluster) == {node.id for node in cluster}

    def test_dead_node_is_replaced_by_new_node_id(self, cluster: Cluster, trial: Trial) -> None:
        dead = cluster.followers()[0]
        with trial.load() as load, no_outage(cluster):
            load.run_until_replies(WARM_UP)
            dead.kill9()
            join(cluster, f"{dead.id}b", asked=cluster.leader())
            assert cluster.leader().call("RAFT.REMOVE", dead.id) == "OK"
            cluster.forget(dead)
            load.run_until_replies(WARM_UP)
        assert members(cluster) == {node.id for node in cluster}

    def test_wiped_node_rejoins_at_new_address_with_same_id(self, cluster: Cluster) -> None:
        old = cluster.followers()[0]
        with no_outage(cluster):
            old.kill9()
            old.wipe()
            cluster.forget(old)
            new = join(cluster, old.id, asked=cluster.leader())
        assert new.address != old.address
        assert members(cluster) == {node.id for node in cluster}

    def test_add_and_remove_are_idempotent(self, cluster: Cluster) -> None:
        follower = cluster.followers()[0]
        before = members(cluster)
        assert follower.call("RAFT.ADD", follower.id, follower.address) == "OK"
        assert follower.call("RAFT.REMOVE", "n9") == "OK"
        assert members(cluster) == before

    @pytest.mark.parametrize(
        ("id", "address"),
        [("n 9", "127.0.0.1:1"), ("n9", "nowhere"), ("n9", "127.0.0.1:0"), ("n9", "0.0.0.0:7379")],
    )
    def test_add_rejects_bad_id_or_address(self, cluster: Cluster, id: str, address: str) -> None:
        before = members(cluster)
        assert isinstance(cluster.leader().call("RAFT.ADD", id, address), ErrorReply)
        assert members(cluster) == before

    def test_add_rejects_unreachable_node(self, cluster: Cluster) -> None:
        before = members(cluster)
        free = cluster.followers()[0].port
        reply = cluster.leader().call("RAFT.ADD", "n9", f"127.0.0.1:{free}@1")
        assert isinstance(reply, ErrorReply)
        assert "cannot be reached" in reply
        assert members(cluster) == before

    @pytest.mark.slow
    def test_removal_that_would_lose_quorum_is_rejected(self, make_cluster: MakeCluster) -> None:
        """The leader retries for ten seconds, in case the other voter returns."""
        cluster = make_cluster(3, *LONG_ELECTION_TIMEOUT).start()
        leader, (dead, alive) = cluster.leader(), cluster.followers()
        dead.kill9()
        leader.wait_for_log("connection to peer lost")
        reply = leader.call("RAFT.REMOVE", alive.id)
        assert isinstance(reply, ErrorReply)
        assert "permanently lost" in reply
        assert leader.call("RAFT.REMOVE", dead.id) == "OK"
        cluster.forget(dead)

    def test_last_node_cannot_be_removed(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster(1).start()
        assert isinstance(cluster["n1"].call("RAFT.REMOVE", "n1"), ErrorReply)
        assert not isinstance(cluster["n1"].call("LOCK.ACQUIRE", "a", "me"), ErrorReply)


def members_without(cluster: Cluster, node: ClusterNode) -> bool:
    """Whether another node leads, and no longer lists `node` as a peer."""
    for other in cluster:
        status = other.status() if other is not node else None
        if status is not None and status["role"] == "leader":
            with other.wire(protocol=3) as wire:
                peers = wire.map("RAFT.STATUS")["peers"]
            return node.id.encode() not in {peer[b"id"] for peer in peers}
    return False
