"""Nodes crash, pause or lose their disks under load.

After each test, `Trial` checks that no acknowledged write is lost, no fencing token repeats and no lock
is held twice. `make safety` runs random faults.
"""

import random
import shutil
import signal

import pytest

from resplock.raft.config import TAIL_BYTES_MAX
from tests.framework.cluster import ELECTION_TIMEOUT_MS, Cluster, ClusterNode, Status
from tests.framework.corruption import CORRUPTIONS, write_ahead_log
from tests.framework.fixtures import MakeCluster
from tests.framework.histories.cluster_load import Trial
from tests.framework.waiting import eventually

SEED = 1
WARM_UP = 100
"""Replies before a fault, and again after it."""
CRASH_S = 2.0
SILENCE_S = 3 * ELECTION_TIMEOUT_MS / 1000 + CRASH_S
"""How long it may take until locks are granted again after a crash of the leader, and after it falls
silent, on a machine that does much else. What it takes on a quiet one is measured in bench/."""


@pytest.fixture
def trial(cluster: Cluster) -> Trial:
    return Trial(cluster, random.Random(SEED))


class TestKill9:
    @pytest.mark.timing
    def test_grants_resume_after_leader_is_killed(self, cluster: Cluster, trial: Trial) -> None:
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            leader = cluster.leader()
            leader.kill9()
            assert load.wait_for_grant() < CRASH_S
            load.run_until_replies(WARM_UP)
            assert cluster.leader() is not leader
            leader.start()
            load.run_until_replies(WARM_UP)

    @pytest.mark.timing
    def test_clients_on_followers_get_no_error_when_leader_is_killed(
        self, cluster: Cluster, trial: Trial
    ) -> None:
        with trial.load(cluster.followers()) as load:
            load.run_until_replies(WARM_UP)
            cluster.leader().kill9()
            load.wait_for_grant()
            load.run_until_replies(WARM_UP)
            assert not load.codes.keys() & {"INDOUBT", "CLUSTERDOWN", "ConnectionError"}

    def test_killed_follower_causes_no_disruption(self, cluster: Cluster, trial: Trial) -> None:
        follower, other = cluster.followers()
        leader, term = cluster.leader(), cluster.leader().status()["term"]
        with trial.load([leader, other]) as load:
            load.run_until_replies(WARM_UP)
            follower.kill9()
            load.run_until_replies(WARM_UP)
            follower.start()
            load.run_until_replies(WARM_UP)
            assert not load.codes.keys() & {"INDOUBT", "CLUSTERDOWN", "ConnectionError"}
        assert leader.status()["term"] == term

    def test_minority_replies_clusterdown(self, cluster: Cluster, trial: Trial) -> None:
        leader = cluster.leader()
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            for follower in cluster.followers():
                follower.kill9()
            eventually(lambda: load.codes["CLUSTERDOWN"] >= 10, "refusals without a leader")
            began = load.answered
            eventually(lambda: load.codes["CLUSTERDOWN"] >= 20, "more refusals")
            assert load.answered == began
            assert leader.status()["role"] != "leader"
            cluster.restore()
            load.run_until_replies(WARM_UP)

    @pytest.mark.fast
    def test_cluster_survives_killing_all_nodes(self, cluster: Cluster, trial: Trial) -> None:
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            for node in cluster:
                node.signal(signal.SIGKILL)
            for node in cluster:
                node.wait()
            cluster.start()
            load.run_until_replies(WARM_UP)


class TestPause:
    """SIGSTOP: the process and its sockets exist, but it sends nothing."""

    @pytest.mark.timing
    def test_paused_leader_is_replaced(self, cluster: Cluster, trial: Trial) -> None:
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            leader = cluster.leader()
            leader.pause()
            assert load.wait_for_grant() < SILENCE_S
            load.run_until_replies(WARM_UP)
            assert cluster.leader() is not leader
            leader.resume()
            load.run_until_replies(WARM_UP)

    def test_resumed_old_leader_serves_no_stale_read(self, cluster: Cluster, trial: Trial) -> None:
        leader = cluster.leader()
        with trial.load(cluster.followers()) as load, leader.wire(protocol=3) as wire:
            wire.map("LOCK.ACQUIRE", "paused", "me", "TTL", 0)
            leader.pause()
            wire.send("LOCK.GET", "paused")
            load.wait_for_grant()
            with cluster.leader().wire() as other:
                assert other.call("LOCK.BREAK", "paused") == 1
            leader.resume()
            assert wire.receive() is None

    def test_paused_follower_causes_no_disruption(self, cluster: Cluster, trial: Trial) -> None:
        follower, other = cluster.followers()
        leader, term = cluster.leader(), cluster.leader().status()["term"]
        with trial.load([leader, other]) as load:
            load.run_until_replies(WARM_UP)
            follower.pause()
            load.run_until_replies(WARM_UP)
            load.run_for(2 * ELECTION_TIMEOUT_MS / 1000)
            follower.resume()
            load.run_until_replies(WARM_UP)
            assert not load.codes.keys() & {"INDOUBT", "CLUSTERDOWN", "ConnectionError"}
        assert leader.status()["term"] == term

    def test_cluster_survives_pausing_all_nodes(self, cluster: Cluster, trial: Trial) -> None:
        """As on a suspended machine, all nodes wake up late."""
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            for node in cluster:
                node.pause()
            load.run_for(1.5 * ELECTION_TIMEOUT_MS / 1000)
            for node in cluster:
                node.resume()
            load.run_until_replies(WARM_UP)


class TestLostDisks:
    """A node that has lost data does not vote until it has caught up."""

    @pytest.mark.parametrize("whose", ["a follower", "the leader"])
    def test_wiped_node_rejoins_and_votes(self, cluster: Cluster, trial: Trial, whose: str) -> None:
        node = cluster.leader() if whose == "the leader" else cluster.followers()[0]
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            node.kill9()
            node.wipe()
            load.wait_for_grant()
            node.start()
            load.run_until_replies(WARM_UP)
            eventually(lambda: _is_voter(node), f"{node.id} votes again")
        node.wait_for_log("joins as a new server")

    @pytest.mark.slow
    def test_cluster_survives_wiping_nodes_in_turn(self, cluster: Cluster, trial: Trial) -> None:
        for node in cluster:
            with trial.load() as load:
                load.run_until_replies(WARM_UP)
                node.kill9()
                node.wipe()
                node.start()
                load.run_until_replies(WARM_UP)

    @pytest.mark.slow
    @pytest.mark.parametrize("damage", ["a flipped bit", "the end cut off"])
    def test_node_with_corrupt_log_rejoins_as_new_server(
        self, cluster: Cluster, trial: Trial, damage: str
    ) -> None:
        node = cluster.followers()[0]
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            node.kill9()
            CORRUPTIONS[damage](write_ahead_log(node))
            load.run_until_replies(WARM_UP)
            node.start()
            load.run_until_replies(WARM_UP)
        node.wait_for_log("has lost acknowledged data: it joins as a new server")

    def test_node_restored_from_stale_copy_votes_after_catching_up(
        self, cluster: Cluster, trial: Trial
    ) -> None:
        """Its peers remember the last index that it acknowledged, which reveals the stale copy."""
        node = cluster.followers()[0]
        copy = node.data_dir.with_name("copy")
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            node.kill9()
            shutil.copytree(node.data_dir, copy)
            node.start()
            _wait_for_new_watermark(cluster, node)
            node.kill9()
            node.wipe()
            copy.rename(node.data_dir)
            node.start()
            node.wait_for_log("the data directory was restored from a stale copy")
            node.wait_for_log("this server has caught up and resumed voting")
            load.run_until_replies(WARM_UP)


def _wait_for_new_watermark(cluster: Cluster, node: ClusterNode) -> None:
    """Wait until the node has acknowledged a committed entry that was not yet in its log.

    Replies to clients do not imply this, because the other nodes form a quorum.
    """
    last_index = eventually(node.status)["last_log_index"]

    def is_acknowledged() -> bool:
        status = cluster.leader().status()
        return status is not None and any(
            min(peer[b"match_index"], status["commit_index"]) > last_index
            for peer in status["peers"]
            if peer[b"id"].decode() == node.id
        )

    eventually(is_acknowledged, f"{node.id} acknowledges a new entry")


def _is_voter(node: ClusterNode) -> bool:
    status = node.status()
    return status is not None and status["role"] != "learner"


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_follower_behind_compacted_log_gets_snapshot(make_cluster: MakeCluster) -> None:
    """The entries that the follower lacks are neither on the leader's disk nor in its memory."""
    cluster = make_cluster(3, "--snapshot-entries=200").start()
    trial = Trial(cluster, random.Random(SEED))
    node = cluster.followers()[0]

    def leader_status() -> Status:
        return eventually(lambda: cluster.leader().status())

    with trial.load() as load:
        load.run_until_replies(WARM_UP)
        node.kill9()
        filler = bytes(64 * 1024)
        for _ in range(TAIL_BYTES_MAX // len(filler) + 1):
            cluster.leader().call_when_available("SET", "filler", filler)
        eventually(lambda: cluster.leader().call("DEL", "filler") in (0, 1), "the filler is gone")
        # The leader keeps the log for an active follower, and back to its previous snapshot.
        eventually(lambda: not all(peer[b"is_active"] for peer in leader_status()["peers"]))
        for _ in range(2):
            index = leader_status()["last_applied"]
            eventually(lambda index=index: leader_status()["snapshot_index"] > index, "a snapshot")
        node.start()
        load.run_until_replies(WARM_UP)
        node.wait_for_log("snapshot received")


def test_follower_recovers_from_kill_during_snapshot_transfer(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, "--snapshot-entries=200").start()
    trial = Trial(cluster, random.Random(SEED))
    node, rng = cluster.followers()[0], random.Random(SEED)
    with trial.load() as load:
        node.kill9()
        for _ in range(3):
            node.wipe()
            load.run_until_replies(3 * WARM_UP)
            node.spawn()
            assert not node.exits_within(rng.uniform(0.3, 0.9))
            node.kill9()
        node.start()
        load.run_until_replies(WARM_UP)
