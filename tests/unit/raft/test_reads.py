"""Linearizable reads (thesis 6.4)."""

from resplock.raft.configurations import without_member
from resplock.raft.messages import Heartbeat, HeartbeatReply
from resplock.raft.reads import ReadQueue
from resplock.raft.ready import ReadState
from resplock.types import Index
from tests.unit.raft.cluster import N1, N2, N3, Cluster


def answered(reads: tuple[ReadState, ...]) -> list[tuple[int, int]]:
    """Return the ID and index of each confirmed read."""
    return [(read.read_id, read.index) for read in reads]


def test_read_completes_after_quorum_acknowledges_heartbeat() -> None:
    """Thesis 6.4, steps 2 to 4: the read index is the commit index at the start of the round."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.commit("n1", commands=4)
    read_id = cluster.read("n1")
    assert read_id is not None
    cluster.work("n1")
    assert cluster.servers[N1].answered == {}
    cluster.settle()
    assert cluster.servers[N1].answered == {read_id: 5}
    assert leader.reads.pending == 0


def test_reads_in_one_ready_share_one_heartbeat_round() -> None:
    """Thesis 6.4."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    for _ in range(10):
        cluster.read("n1")
    heartbeats = leader.ready().send_now
    assert [(message.to_id, message.round) for message in heartbeats] == [("n2", 1), ("n3", 1)]


def test_read_is_rejected_until_leader_commits_noop() -> None:
    """Thesis 6.4, step 1: until then a leader does not know what is committed."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.commit("n1")
    cluster.should_drop = lambda message: (
        not isinstance(message, Heartbeat | HeartbeatReply)
        and (message.from_id == N2 and hasattr(message, "entries"))
    )
    leader = cluster.elect("n2")
    assert leader.commit_index < leader.term_start
    assert cluster.read("n2") is None
    cluster.should_drop = lambda _: False
    cluster.tick(count=2)
    assert cluster.read("n2") is not None


def test_follower_rejects_read() -> None:
    cluster = Cluster(3)
    cluster.elect("n1")
    assert cluster.read("n2") is None


def test_sole_voter_confirms_read_without_messages() -> None:
    cluster = Cluster(1)
    leader = cluster.elect("n1")
    assert leader.read_index(7)
    ready = leader.ready()
    assert answered(ready.reads) == [(7, 1)]
    assert ready.send_now == ()


def test_removal_of_last_follower_confirms_pending_read() -> None:
    cluster = Cluster(2)
    leader = cluster.elect("n1")
    read_id = cluster.read("n1")
    cluster.work("n1")
    cluster.in_flight.clear()
    leader.propose_configuration(without_member(leader.configuration, N2))
    cluster.work("n1")
    assert read_id in cluster.servers[N1].answered


def test_reply_to_earlier_round_does_not_confirm_newer_read() -> None:
    """Pitfall 9: each read needs a reply to a heartbeat that was sent after the read arrived."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    cluster.read("n1")
    cluster.work("n1")
    first = leader.reads.round
    cluster.in_flight.clear()
    second_read = cluster.read("n1")
    cluster.work("n1")
    cluster.in_flight.clear()
    leader.step(HeartbeatReply(1, N2, N1, 1, first))
    cluster.work("n1")
    assert second_read not in cluster.servers[N1].answered
    assert len(cluster.servers[N1].answered) == 1
    leader.step(HeartbeatReply(1, N3, N1, 1, first + 1))
    cluster.work("n1")
    assert second_read in cluster.servers[N1].answered


def test_next_heartbeat_confirms_read_after_lost_round() -> None:
    cluster = Cluster(3)
    cluster.elect("n1")
    read_id = cluster.read("n1")
    cluster.work("n1")
    cluster.in_flight.clear()
    cluster.tick()
    assert read_id in cluster.servers[N1].answered


def test_read_waits_until_its_index_is_applied() -> None:
    """Thesis 6.4, step 4."""
    cluster = Cluster(3, committed_bytes_max=1)
    leader = cluster.elect("n1")
    for _ in range(5):
        cluster.propose("n1")
    cluster.begin("n1")
    cluster.finish("n1")
    while cluster.in_flight:
        cluster.deliver()
    cluster.work("n2")
    cluster.work("n3")
    while cluster.in_flight:
        cluster.deliver()
    assert (leader.commit_index, leader.applied_index) == (6, 1)
    cluster.read("n1")
    cluster.settle()  # asserts that each read completes after its index is applied
    assert list(cluster.servers[N1].answered.values()) == [6]


def test_deposed_leader_serves_no_read() -> None:
    """Pitfall 9: it may not know what the next leader has committed."""
    cluster = Cluster(3, check_quorum=False)
    old = cluster.elect("n1")
    cluster.isolate("n1")
    cluster.elect("n2")
    cluster.commit("n2")
    assert old.is_leader
    read_id = cluster.read("n1")
    for _ in range(20):
        old.tick()
        cluster.settle()
    assert cluster.servers[N1].answered == {}
    cluster.heal()
    cluster.tick(count=3)
    assert not old.is_leader
    assert cluster.servers[N1].lost == [read_id]


def test_step_down_reports_each_pending_read_as_lost() -> None:
    """This includes a read whose round has not started."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    begun = cluster.read("n1")
    cluster.work("n1")
    waiting = cluster.read("n1")
    leader.step_down()
    cluster.work("n1")
    assert cluster.servers[N1].lost == [begun, waiting]
    cluster.settle()
    assert cluster.servers[N1].answered == {}
    assert leader.reads.pending == 0


def test_confirmed_read_survives_loss_of_leadership() -> None:
    """It only waits for its index to be applied."""
    queue = ReadQueue()
    queue.enqueue(1)
    queue.start_round(Index(5))
    queue.confirm(1)
    queue.fail_unconfirmed()
    assert not queue.has_results(Index(4))
    assert answered(queue.take_confirmed(Index(5))) == [(1, 5)]
    assert queue.take_lost() == ()


def test_reads_beyond_pending_limit_are_rejected() -> None:
    cluster = Cluster(3, reads_pending_max=2)
    cluster.elect("n1")
    assert [cluster.read("n1") is not None for _ in range(3)] == [True, True, False]
    cluster.settle()
    assert cluster.read("n1") is not None


def test_learner_heartbeat_reply_does_not_confirm_read() -> None:
    cluster = Cluster(3, learners=1)
    cluster.elect("n1")
    cluster.partition(["n1", "n4"])
    cluster.read("n1")
    cluster.settle()
    assert cluster.servers[N1].answered == {}
