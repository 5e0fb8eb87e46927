"""Network partitions that silently drop packets between healthy nodes (see `network`).

Clients reach every node throughout, and `Trial` checks each history. `make safety` runs random partitions.
"""

import random
from collections.abc import Iterator

import pytest

from tests.framework import network
from tests.framework.cluster import ELECTION_TIMEOUT_MS, Cluster, ClusterNode
from tests.framework.histories.cluster_load import Trial
from tests.framework.network import Network
from tests.framework.waiting import eventually, now_ms
from tests.framework.wire import ErrorReply, by_field

WHY_NOT = network.skip_reason()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"no partitions are tested: {WHY_NOT}")

SEED = 1
WARM_UP = 300
SILENCE_S = 3 * ELECTION_TIMEOUT_MS / 1000 + 2.0
"""How long it may take until locks are granted again, on a machine that does much else."""


@pytest.fixture(scope="module")
def net() -> Iterator[Network]:
    made = Network(["n1", "n2", "n3"])
    try:
        made.up()
        yield made
    finally:
        made.down()


@pytest.fixture(scope="module")
def spread(tmp_path_factory: pytest.TempPathFactory, net: Network) -> Iterator[Cluster]:
    """Three nodes, each in its namespace."""
    spread = Cluster(
        tmp_path_factory.mktemp("spread"),
        3,
        "--no-protected-mode",  # the clients are not in the nodes' namespaces
        hosts=net.hosts,
        through=net.through,
    )
    try:
        yield spread
    finally:
        spread.discard()


@pytest.fixture
def trial(spread: Cluster, net: Network) -> Iterator[Trial]:
    net.heal()
    spread.restore()
    yield Trial(spread, random.Random(SEED), net.heal)
    net.heal()
    spread.assert_clean_logs()


def ids(nodes: list[ClusterNode]) -> list[str]:
    return [node.id for node in nodes]


class TestPartitions:
    def test_isolated_leader_steps_down_and_majority_continues(
        self, spread: Cluster, net: Network, trial: Trial
    ) -> None:
        leader, others = spread.leader(), spread.followers()
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            net.partition([leader.id], ids(others))
            load.wait_for_grant()
            load.run_until_replies(WARM_UP)
            eventually(lambda: leader.status()["role"] != "leader", "it steps down")
            reply = leader.call("LOCK.ACQUIRE", "alone", "me")
            assert isinstance(reply, ErrorReply)
            assert reply.code == "CLUSTERDOWN"
            assert leader.call("LOCK.GET", "alone").code == "CLUSTERDOWN"
            net.heal()
            load.run_until_replies(WARM_UP)

    def test_write_proposed_by_isolated_leader_is_discarded(
        self, spread: Cluster, net: Network, trial: Trial
    ) -> None:
        """No client was told that the command had succeeded."""
        leader, others = spread.leader(), spread.followers()
        net.partition([leader.id], ids(others))
        reply = leader.call("LOCK.ACQUIRE", "undone", "me", "TTL", 0)
        assert isinstance(reply, ErrorReply)
        assert reply.code in {"INDOUBT", "CLUSTERDOWN"}, "the latter when it had noticed before"
        with trial.load(others) as load:
            load.wait_for_grant()
            granted = by_field(spread.leader().call("LOCK.ACQUIRE", "undone", "you", "TTL", 0))
            assert granted["status"] == b"granted"
            net.heal()
            spread.wait_until_healthy()
            info = by_field(leader.call("LOCK.GET", "undone"))
            assert (info["owner"], info["version"]) == (b"you", granted["version"])
            assert leader.call("LOCK.BREAK", "undone") == 1

    def test_isolated_follower_causes_no_election(
        self, spread: Cluster, net: Network, trial: Trial
    ) -> None:
        """It does not disrupt the cluster, either during the partition or when it rejoins (thesis 9.6)."""
        leader, (alone, other) = spread.leader(), spread.followers()
        term = leader.status()["term"]
        with trial.load([leader, other]) as load:
            net.partition([alone.id], [leader.id, other.id])
            load.run_until_replies(WARM_UP)
            load.run_for(4 * ELECTION_TIMEOUT_MS / 1000)
            reply = alone.call("LOCK.GET", "alone")
            assert isinstance(reply, ErrorReply)
            assert reply.code == "CLUSTERDOWN"
            net.heal()
            load.run_until_replies(WARM_UP)
            assert not load.codes.keys() & {"INDOUBT", "CLUSTERDOWN", "ConnectionError"}
        assert leader.status()["term"] == term

    def test_grants_resume_after_full_partition_heals(
        self, spread: Cluster, net: Network, trial: Trial
    ) -> None:
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            net.partition(*([node.id] for node in spread))
            eventually(lambda: load.codes["CLUSTERDOWN"] >= 10, "refusals everywhere")
            assert all(node.status()["role"] != "leader" for node in spread)
            net.heal()
            load.wait_for_grant()
            load.run_until_replies(WARM_UP)

    def test_cut_between_leader_and_one_follower_keeps_term_stable(
        self, spread: Cluster, net: Network, trial: Trial
    ) -> None:
        """The third node reaches both, and must not make leadership alternate between them."""
        leader, (deaf, bridge) = spread.leader(), spread.followers()
        with trial.load([leader, bridge]) as load:
            load.run_until_replies(WARM_UP)
            net.partition([leader.id], [deaf.id])
            load.wait_for_grant()
            load.run_for(6 * ELECTION_TIMEOUT_MS / 1000)
            term = spread.leader().status()["term"]
            load.run_for(4 * ELECTION_TIMEOUT_MS / 1000)
            assert spread.leader().status()["term"] == term
            net.heal()
            load.run_until_replies(WARM_UP)

    @pytest.mark.parametrize("way", ["from the leader", "to the leader"])
    def test_leader_with_one_way_partition_is_replaced(
        self, spread: Cluster, net: Network, trial: Trial, way: str
    ) -> None:
        leader, others = spread.leader(), spread.followers()
        with trial.load() as load:
            load.run_until_replies(WARM_UP)
            for other in others:
                pair = (leader.id, other.id)
                net.cut(*(pair if way == "from the leader" else reversed(pair)))
            load.wait_for_grant()
            load.run_until_replies(WARM_UP)
            assert spread.leader() is not leader
            net.heal()
            load.run_until_replies(WARM_UP)

    @pytest.mark.slow
    @pytest.mark.timing
    def test_follower_serves_soon_after_long_partition_heals(
        self, spread: Cluster, net: Network, trial: Trial
    ) -> None:
        alone = spread.followers()[0]
        with trial.load([node for node in spread if node is not alone]) as load:
            net.partition([alone.id], [node.id for node in spread if node is not alone])
            load.run_for(6 * ELECTION_TIMEOUT_MS / 1000)
            net.heal()
            began = now_ms()
            eventually(lambda: not isinstance(alone.call("LOCK.GET", "a"), ErrorReply), "it serves")
            assert now_ms() - began < 1000 * SILENCE_S
