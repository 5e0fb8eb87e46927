"""A leader's lease (thesis 6.4.1)."""

import pytest

from resplock.errors import ConfigError
from resplock.raft.config import RaftConfig
from resplock.raft.core import RaftCore
from resplock.raft.lease import Lease
from resplock.raft.messages import (
    Heartbeat,
    HeartbeatReply,
    PreVoteReply,
    PreVoteRequest,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from resplock.raft.reads import ReadQueue
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, TimestampMs
from tests.unit.raft.cluster import N1, N2, N3, Cluster, take_ready

LEASE_MS = RaftConfig(N1, lease=True).lease_ms
PROMISE_MS = RaftConfig(N1, lease=True).promise_ms


def leased_cluster(**settings: bool) -> tuple[Cluster, RaftCore]:
    """Return a cluster and its leader, whose lease started at 50 ms."""
    cluster = Cluster(3, lease=True, **settings)
    leader = cluster.elect("n1")
    leader.clock_ms = TimestampMs(50)
    cluster.tick()
    return cluster, leader


def test_leader_with_lease_serves_read_without_heartbeat_round() -> None:
    cluster, leader = leased_cluster()
    entry = cluster.commit("n1")
    read_id = cluster.read("n1")
    assert read_id is not None
    cluster.cut = {(N1, N2), (N1, N3)}
    cluster.work("n1")
    assert cluster.servers[N1].answered == {read_id: entry.last}
    assert not leader.has_ready()


def test_lease_reads_are_returned_after_earlier_pending_reads() -> None:
    """A lease may start during a heartbeat round, and a client expects its replies in order."""
    reads = ReadQueue()
    reads.enqueue(1)
    reads.start_round(Index(5))
    reads.enqueue(2)
    reads.confirm_by_lease(Index(6))
    assert [(read.read_id, read.index) for read in reads.take_confirmed(Index(6))] == [
        (1, 5),
        (2, 6),
    ]


def test_lease_expires_before_election_timeout_despite_clock_drift() -> None:
    """Pitfall 10: the lease is the election timeout, minus two ticks, divided by the drift bound."""
    assert LEASE_MS == (10 - 2) * 50 * 100 // 110
    cluster, leader = leased_cluster()
    cluster.isolate("n1")
    leader.clock_ms = TimestampMs(50 + LEASE_MS - 1)
    read_id = cluster.read("n1")
    cluster.work("n1")
    assert read_id in cluster.servers[N1].answered
    leader.clock_ms = TimestampMs(50 + LEASE_MS)
    late = cluster.read("n1")
    cluster.work("n1")
    assert late not in cluster.servers[N1].answered
    cluster.heal()
    cluster.tick()
    assert late in cluster.servers[N1].answered, "by a round"


def test_lease_starts_when_heartbeat_is_sent() -> None:
    """The voters' timers start when the heartbeat arrives, which is before the leader gets their replies."""
    cluster, leader = leased_cluster()
    cluster.should_drop = lambda message: isinstance(message, HeartbeatReply)
    leader.clock_ms = TimestampMs(200)
    leader.tick()
    cluster.settle()
    leader.clock_ms = TimestampMs(300)
    leader.step(HeartbeatReply(1, N2, N1, 1, leader.reads.round, PROMISE_MS))
    assert leader.lease is not None
    assert leader.lease.is_valid(TimestampMs(200 + LEASE_MS - 1))
    assert not leader.lease.is_valid(TimestampMs(200 + LEASE_MS))


def test_lease_needs_heartbeat_replies_from_quorum() -> None:
    cluster = Cluster(5, lease=True)
    leader = cluster.elect("n1")
    leader.clock_ms = TimestampMs(50)
    cluster.should_drop = lambda message: (
        isinstance(message, HeartbeatReply) and message.from_id != N2
    )
    cluster.tick()
    assert leader.lease is not None
    assert not leader.lease.is_valid(leader.clock_ms)


def test_lease_is_invalid_until_leader_clock_advances() -> None:
    """A new leader's clock does not run until its node advances it."""
    cluster = Cluster(3, lease=True)
    leader = cluster.elect("n1")
    cluster.tick(count=2)
    assert leader.lease is not None
    assert not leader.lease.is_valid(leader.clock_ms)
    read_id = cluster.read("n1")
    assert read_id not in cluster.servers[N1].answered
    cluster.settle()
    assert read_id in cluster.servers[N1].answered


def test_lease_expires_during_process_pause() -> None:
    """Pitfall 31: the lease uses the clock, because a paused process gets no ticks."""
    cluster, leader = leased_cluster()
    cluster.isolate("n1")
    cluster.tick("n2", "n3", count=40)
    new = cluster.leader()
    assert new.id != "n1"
    cluster.commit(new.id)
    leader.clock_ms = TimestampMs(50 + 2000)
    leader.tick()
    read_id = cluster.read("n1")
    assert read_id is not None
    cluster.work("n1")
    assert read_id not in cluster.servers[N1].answered


def test_transfer_revokes_lease_for_rest_of_term() -> None:
    """Pitfall 10: voters elect the target despite the lease, and TimeoutNow may arrive late."""
    cluster, leader = leased_cluster()
    cluster.should_drop = lambda message: isinstance(message, TimeoutNow)
    assert leader.transfer(N2) is None
    read_id = cluster.read("n1")
    cluster.work("n1")
    assert read_id not in cluster.servers[N1].answered
    for clock_ms in range(100, 1200, 50):
        leader.clock_ms = TimestampMs(clock_ms)
        cluster.tick()
    assert (leader.is_leader, leader.is_transferring) == (True, False)
    assert leader.lease is not None
    assert not leader.lease.is_valid(leader.clock_ms)
    cluster.should_drop = lambda _: False
    cluster.core("n2").step(TimeoutNow(1, N1, N2))
    cluster.settle()
    assert cluster.core("n2").is_leader


# --- voters' promise not to vote during a lease ---------------------------------------------------


def restart(cluster: Cluster, id: str, **settings: object) -> RaftCore:
    """Restart a server with settings of its own."""
    cluster.crash(id)
    of_all, cluster.settings = cluster.settings, settings
    cluster.restart(id)
    cluster.settings = of_all
    return cluster.core(id)


@pytest.mark.parametrize("settings", [{"lease": False}, {"lease": True, "tick_ms": 49}], ids=str)
def test_lease_counts_only_voters_whose_promise_covers_it(settings: dict[str, object]) -> None:
    """A promise is the time for which a voter ignores candidates after a heartbeat."""
    cluster = Cluster(3, lease=True)
    others = ["n2", "n3"]
    for id in others:
        restart(cluster, id, **settings)
    leader = cluster.elect("n1")
    for clock_ms in (50, 100, 150):
        leader.clock_ms = TimestampMs(clock_ms)
        cluster.tick()
    assert leader.lease is not None
    assert not leader.lease.is_valid(leader.clock_ms)
    assert leader.voters_without_promise() == others
    read_id = cluster.read("n1")
    cluster.settle()
    assert read_id in cluster.servers[N1].answered, "by a round"

    restart(cluster, "n3", lease=True)
    leader.clock_ms = TimestampMs(200)
    cluster.tick(count=2)
    assert leader.lease.is_valid(leader.clock_ms), "one of the others is enough"


@pytest.mark.parametrize(
    ("settings", "ticks"), [({"lease": False}, 10), ({"lease": True, "tick_ms": 25}, 18)], ids=str
)
def test_voter_honors_previous_lease_after_restart_with_new_settings(
    settings: dict[str, object], ticks: int
) -> None:
    cluster, _ = leased_cluster()
    core = restart(cluster, "n2", previous_promise_ms=PROMISE_MS, **settings)
    for _ in range(ticks):
        core.step(VoteRequest(2, N3, N2, 99, 7))
        core.campaign()
        assert (core.term, core.role) == (1, Role.FOLLOWER)
        core.election_elapsed = 0
        core.tick()
    core.step(VoteRequest(2, N3, N2, 99, 7))
    assert core.vote == "n3"


def test_voter_honors_lease_after_adopting_higher_term() -> None:
    """A higher term clears the known leader, but not the time of its last heartbeat."""
    cluster, _ = leased_cluster()
    core = cluster.core("n2")
    core.step(PreVoteReply(7, N3, N2, 1, False))
    assert (core.term, core.leader_id) == (7, None)
    core.step(VoteRequest(7, N3, N2, 99, 7))
    assert take_ready(cluster, "n2").send_after_persist == (VoteReply(7, N2, N3, False),)
    core.step(VoteRequest(8, N3, N2, 99, 7))
    core.step(PreVoteRequest(8, N3, N2, 99, 7))
    core.campaign()
    assert (core.term, core.role, core.has_ready()) == (7, Role.FOLLOWER, False)
    for _ in range(10):
        core.election_elapsed = 0
        core.tick()
    core.step(VoteRequest(8, N3, N2, 99, 7))
    assert take_ready(cluster, "n2").send_after_persist == (VoteReply(8, N2, N3, True),)


def test_voter_honors_possible_lease_after_restart() -> None:
    """It may have acknowledged a heartbeat just before the restart."""
    cluster, _ = leased_cluster()
    cluster.crash("n2")
    cluster.restart("n2")
    core = cluster.core("n2")
    core.step(VoteRequest(2, N3, N2, 99, 7))
    core.campaign()
    assert (core.term, core.role) == (1, Role.FOLLOWER)
    for _ in range(10):
        core.election_elapsed = 0
        core.tick()
    core.step(VoteRequest(2, N3, N2, 99, 7))
    assert core.vote == "n3"


def test_voter_honors_lease_after_link_to_leader_breaks() -> None:
    cluster, _ = leased_cluster()
    core = cluster.core("n2")
    core.report_link_down(N1)
    core.report_link_up(N1, same_incarnation=False)
    core.step(VoteRequest(2, N3, N2, 99, 7))
    assert core.term == 1


def test_sole_voter_campaigns_without_waiting_for_lease() -> None:
    cluster = Cluster(1, lease=True)
    cluster.core("n1").campaign()
    assert cluster.core("n1").is_leader


def test_lease_requires_check_quorum_and_enough_election_ticks() -> None:
    """Pitfall 10: without check_quorum, voters grant votes at any time."""
    with pytest.raises(ConfigError, match="check_quorum"):
        RaftConfig(N1, lease=True, check_quorum=False)
    with pytest.raises(ConfigError, match="election_ticks"):
        RaftConfig(N1, lease=True, election_ticks=3)


def test_lease_records_at_most_one_round_per_millisecond() -> None:
    """Reads can start a round in every event-loop iteration, so the record needs a bound."""
    lease = Lease(100)
    lease.start_term(TimestampMs(10))
    for round in range(1, 50):
        lease.record_round(round, TimestampMs(11))
    lease.record_round(50, TimestampMs(12))
    assert len(lease._rounds) == 2
    lease.confirm(49)
    assert lease.is_valid(TimestampMs(110))
    assert not lease.is_valid(TimestampMs(111))
    lease.confirm(50)
    assert lease.is_valid(TimestampMs(111))
    lease.revoke()
    lease.record_round(51, TimestampMs(13))
    lease.confirm(51)
    assert not lease.is_valid(TimestampMs(50))


def test_each_heartbeat_starts_round_only_with_lease() -> None:
    """Without a lease, only reads start a round."""
    for lease, rounds in ((True, [1, 2, 3]), (False, [0, 0, 0])):
        cluster = Cluster(3, lease=lease)
        cluster.elect("n1")
        for _ in range(3):
            cluster.core("n1").tick()
            cluster.work("n1")
        sent = [
            message.round
            for message in cluster.sent_messages(Heartbeat, "n1", NodeId("n2"))
            if isinstance(message, Heartbeat)
        ]
        assert sent == rounds
