"""The Raft pitfalls that the core must avoid, numbered as in spec/rules.md.

Each has a test in this directory whose docstring cites it as "Pitfall N", and a test below checks that
none is missing. Pitfalls of the runtime and the clients are tested with those layers.
"""

import re
from pathlib import Path

from resplock.raft.messages import AppendReply, AppendRequest, Message
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, TimestampMs
from tests.unit.raft.cluster import N1, N2, N5, Cluster, Snapshot

CORE_PITFALLS = {*range(1, 22), 26, 28, 30, 31}

CITED = {
    "thesis": {
        "3.4",
        "3.10",
        "4.1",
        "4.2.1",
        "4.2.2",
        "4.2.3",
        "6.2",
        "6.4",
        "6.4.1",
        "9.6",
        "10.2.1",
    },
    "section": {"5.1", "5.2", "5.3", "5.4.1", "5.4.2", "7", "8"},
    "figure": {"2", "3", "4", "4.6", "7", "8"},
}
"""The sections and figures of the thesis and the paper that the core implements."""


def test_figure_8_entry_of_earlier_term_is_not_committed_by_counting() -> None:
    """Pitfall 1; Raft paper, section 5.4.2 and figure 8, whose steps are (a) to (d)."""
    cluster = Cluster(5, append_bytes_max=1)
    cluster.elect("n1")
    cluster.tick()

    # (a) n1 leads, and an entry of its term reaches n2 only.
    cluster.partition(["n1", "n2"])
    early = cluster.propose("n1")
    assert early is not None
    cluster.settle()
    cluster.crash("n1")

    # (b) n3 and n4 elect n5 for the next term, and its no-op reaches no other server.
    cluster.partition(["n3", "n4", "n5"])
    cluster.should_drop = lambda message: isinstance(message, AppendRequest)
    cluster.elect("n5")
    cluster.crash("n5")

    # (c) n1 leads again, and replicates the early entry, but no entry of its own term.
    def is_of_term_3(message: Message | Snapshot) -> bool:
        if not isinstance(message, AppendRequest) or message.prev_index < early.last:
            return False
        return message.to_id == N5 or cluster.core(message.to_id).last_index >= early.last

    cluster.restart("n1")
    cluster.heal()
    cluster.should_drop = is_of_term_3
    assert cluster.elect("n1").term == 3
    cluster.tick(count=2)
    assert [core.last_index >= early.last for core in cluster.cores()] == [True] * 4
    assert cluster.core("n1").commit_index < early.last, "a majority has it, and it is not safe"

    # (d) n1 crashes, n5 comes back, wins with its later term, and overwrites the early entry.
    cluster.crash("n1")
    cluster.restart("n5")
    cluster.should_drop = lambda _: False
    cluster.elect("n5")
    cluster.commit("n5")
    assert early not in cluster.servers[N5].applied


def test_delayed_short_append_does_not_truncate_log() -> None:
    """Pitfall 3."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.should_drop = lambda message: isinstance(message, AppendReply)
    for _ in range(3):
        cluster.propose("n1")
        cluster.work("n1")
    late = next(message for message in cluster.in_flight if message.to_id == N2)
    cluster.settle()
    cluster.in_flight.append(late)
    cluster.settle()
    core = cluster.core("n2")
    assert (core.last_index, core.log.stable_index, core.commit_index) == (4, 4, 1)


def test_append_reply_from_earlier_term_does_not_commit() -> None:
    """Pitfall 4: the acknowledged entries may have been overwritten since."""
    cluster = Cluster(3)
    cluster.elect("n1").step_down()
    leader = cluster.elect("n1")
    assert leader.term == 2
    cluster.isolate("n1")
    entry = cluster.propose("n1")
    assert entry is not None
    cluster.work("n1")
    leader.step(AppendReply(1, N2, N1, True, entry.last))
    assert leader.commit_index < entry.last
    leader.step(AppendReply(2, N2, N1, True, entry.last))
    assert leader.commit_index == entry.last


def test_message_addressed_to_another_server_is_ignored() -> None:
    """Pitfall 6: addresses can be reassigned. The link checks the cluster and the incarnation."""
    core = Cluster(3).core("n1")
    core.step(AppendRequest(4, N2, NodeId("n7"), 0, 0, 0, 0, ()))
    assert core.term == 0


def test_isolated_leader_steps_down_and_its_proposal_is_overwritten() -> None:
    """Pitfall 11: the next leader decides the outcome of pending proposals."""
    cluster = Cluster(3)
    old = cluster.elect("n1")
    cluster.isolate("n1")
    lost = cluster.propose("n1")
    cluster.tick(count=40)
    assert old.role is not Role.LEADER
    assert cluster.propose("n1") is None
    kept = cluster.commit(cluster.leader().id)
    cluster.heal()
    cluster.tick(count=3)
    applied = cluster.servers[N1].applied
    assert kept in applied
    assert lost not in applied


def test_repeated_campaigns_do_not_depose_healthy_leader() -> None:
    """Pitfall 12: a pre-vote changes no term, and voters in contact with a leader ignore candidates."""
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    for _ in range(5):
        cluster.core("n3").campaign()
        cluster.settle()
    assert leader.is_leader
    assert [core.term for core in cluster.cores()] == [1, 1, 1]


def test_server_recovers_from_crash_before_or_after_log_compaction() -> None:
    """Pitfall 21: the snapshot is durable before the log is compacted."""
    for crash_before_cut in (True, False):
        cluster = Cluster(3)
        cluster.elect("n1")
        for _ in range(5):
            cluster.commit("n1")
        cluster.tick()
        cluster.compact("n2", keep=1000 if crash_before_cut else 0)
        cluster.crash("n2")
        cluster.restart("n2")
        core = cluster.core("n2")
        assert (core.applied_index, core.log.base.index) == (6, 6)
        cluster.commit("n1")
        cluster.tick()
        assert core.applied_index == 7
        assert cluster.servers[N2].applied == cluster.servers[N1].applied


def test_paused_follower_that_reads_messages_before_tick_does_not_campaign() -> None:
    """Pitfall 28: after a pause, the runtime drains its sockets and then gives a single tick."""
    cluster = Cluster(3)
    cluster.elect("n1")
    follower = cluster.core("n2")
    for _ in range(3):
        cluster.core("n1").tick()
        cluster.work("n1")
    while cluster.in_flight:
        cluster.deliver()
    follower.tick()
    assert follower.role is Role.FOLLOWER
    assert follower.leader_id == "n1"


def test_follower_uncommitted_bytes_are_bounded_by_leader_limit() -> None:
    """Pitfall 30."""
    cluster = Cluster(3, uncommitted_bytes_max=500, tail_bytes_max=1)
    leader = cluster.elect("n1")
    cluster.should_drop = lambda message: isinstance(message, AppendReply)
    while cluster.propose("n1", size=50):
        cluster.work("n1")
    while cluster.in_flight:
        cluster.deliver()
    cluster.work("n2")
    assert leader.commit_index == 1
    assert sum(len(entry.payload) for entry in cluster.core("n2").log.tail) <= 500


def test_new_leader_noop_commits_entries_of_earlier_terms() -> None:
    """Pitfall 8; Raft paper, section 8."""
    cluster = Cluster(3)
    cluster.elect("n1")
    cluster.tick()
    cluster.should_drop = lambda message: message.to_id == N1
    left = cluster.propose("n1")
    assert left is not None
    cluster.settle()
    assert cluster.core("n1").commit_index == 1
    cluster.should_drop = lambda _: False
    cluster.crash("n1")
    leader = cluster.elect("n2")
    assert leader.commit_index == leader.term_start == 3
    assert left in cluster.servers[N2].applied
    assert leader.log.last_timestamp_ms == TimestampMs(0)
    assert leader.last_index == Index(3)


def docstrings() -> str:
    """Return the text of the other Raft tests and the golden files, and this module's test docstrings."""
    here = Path(__file__).parent
    tests, scripts = sorted(here.glob("test_*.py")), sorted(here.glob("golden/*.txt"))
    assert len(tests) > 1, f"no other tests in {here}"
    assert scripts, f"no golden files in {here}"
    paths = [*tests, *scripts]
    return "".join(path.read_text() for path in paths if path != Path(__file__)) + "".join(
        test.__doc__ or "" for name, test in globals().items() if name.startswith("test_")
    )


def test_every_core_pitfall_is_cited_by_a_test() -> None:
    named: set[int] = set()
    for numbers in re.findall(r"[Pp]itfalls? ((?:\d+(?:, | and )?)+)", docstrings()):
        named.update(map(int, re.findall(r"\d+", numbers)))
    assert named >= CORE_PITFALLS


def test_every_implemented_paper_section_is_cited_by_a_test() -> None:
    text = docstrings().lower()
    for kind, numbers in CITED.items():
        runs = re.findall(kind + r"s? ((?:\d+(?:\.\d+)*(?:, | and )?)+)", text)
        cited = {number for run in runs for number in re.findall(r"\d+(?:\.\d+)*", run)}
        assert numbers - cited == set(), f"no test cites this {kind}"
