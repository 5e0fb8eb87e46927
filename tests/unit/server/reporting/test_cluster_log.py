"""Log lines about cluster events."""

from structlog.testing import capture_logs

from resplock.raft import configurations
from resplock.server.reporting.cluster_log import ClusterLog
from resplock.types import NodeId
from tests.unit.raft.cluster import Cluster


def log_of(cluster: Cluster, id: str) -> ClusterLog:
    return ClusterLog(cluster.core(id))


def logged(log: ClusterLog) -> list[str]:
    with capture_logs() as lines:
        log.poll()
        log.poll()
    return [line["event"] for line in lines]


def test_election_is_logged_once() -> None:
    cluster = Cluster(3)
    one, two = log_of(cluster, "n1"), log_of(cluster, "n2")
    assert logged(one) == logged(two) == []
    cluster.elect("n1")
    assert logged(one) == ["this server is the leader"]
    assert logged(two) == ["a leader was elected"]


def test_leader_logs_that_peer_does_not_honor_lease() -> None:
    cluster = Cluster(3, lease=True)
    cluster.settings = {"lease": False}
    cluster.crash("n3")
    cluster.restart("n3")
    cluster.elect("n1")
    log = log_of(cluster, "n1")
    log.poll()
    cluster.tick(count=2)
    [line] = logged(log)
    assert line.startswith("some nodes do not honor the leader lease")


def test_learner_status_and_promotion_are_logged() -> None:
    cluster = Cluster(2, learners=1)
    cluster.elect("n1")
    log = log_of(cluster, "n3")
    assert logged(log) == [
        "this server is a learner, and will become a voter once it has caught up",
        "a leader was elected",
    ]
    leader = cluster.core("n1")
    leader.propose_configuration(configurations.with_voter(leader.configuration, NodeId("n3")))
    cluster.settle()
    assert logged(log) == ["this server was promoted to voter"]


def test_stale_disk_and_recovery_are_logged() -> None:
    cluster = Cluster(3)
    log = log_of(cluster, "n3")
    cluster.core("n3").mark_stale()
    [line] = logged(log)
    assert "the data directory was restored from a stale copy" in line
    cluster.elect("n1")
    cluster.tick(count=2)
    assert logged(log) == ["a leader was elected", "this server has caught up and resumed voting"]


def test_stale_disk_is_logged_even_if_the_node_catches_up_between_two_polls() -> None:
    cluster = Cluster(3)
    log = log_of(cluster, "n3")
    cluster.core("n3").mark_stale()
    cluster.elect("n1")
    cluster.tick(count=2)
    stale, _, caught_up = logged(log)
    assert "the data directory was restored from a stale copy" in stale
    assert caught_up == "this server has caught up and resumed voting"


def test_every_election_between_two_polls_is_logged_and_counted() -> None:
    cluster = Cluster(3)
    log = log_of(cluster, "n1")
    cluster.elect("n1")
    cluster.elect("n2")
    assert logged(log) == ["this server is the leader", "a leader was elected"]
    assert log.elections == 1


def test_learner_that_is_promoted_between_two_polls_logs_both_steps() -> None:
    cluster = Cluster(2, learners=1)
    log = log_of(cluster, "n3")
    cluster.elect("n1")
    leader = cluster.core("n1")
    leader.propose_configuration(configurations.with_voter(leader.configuration, NodeId("n3")))
    cluster.settle()
    assert logged(log) == [
        "this server is a learner, and will become a voter once it has caught up",
        "a leader was elected",
        "this server was promoted to voter",
    ]
