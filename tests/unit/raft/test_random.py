"""Random fault schedules, checked for safety throughout and for recovery at the end."""

import random

import pytest

from resplock.raft.messages import TimeoutNow
from tests.unit.raft.cluster import Cluster
from tests.unit.raft.schedule import Schedule

SEEDS = 160


@pytest.mark.standard
def test_random_schedules_preserve_safety_and_recover() -> None:
    """Raft paper, figure 3: election safety, log matching, leader completeness, state machine
    safety; thesis 6.4: reads are linearizable."""
    runs = []
    for seed in range(SEEDS):
        try:
            runs.append(Schedule(seed).run())
        except AssertionError as error:
            raise AssertionError(f"Schedule({seed}).run() fails: {error}") from error
    # Verify that the schedules exercised each feature.
    assert sum(len(run.safety.leaders) for run in runs) > 150
    assert sum(len(run.safety.history) for run in runs) > 1500
    assert sum(len(server.answered) for run in runs for server in run.servers.values()) > 300
    assert sum(len(server.lost) for run in runs for server in run.servers.values()) > 50
    assert sum(len(server.received) for run in runs for server in run.servers.values()) > 2
    assert sum(len(run.servers) > 5 for run in runs) > 5
    assert sum(len(run.sent_messages(TimeoutNow)) for run in runs) > 30
    assert sum(run.settings["lease"] is True for run in runs) > 20
    assert sum(run.readys_during_sync for run in runs) > 1000
    assert sum(_is_wiped_and_back(run) for run in runs) > 5


def _is_wiped_and_back(run: Cluster) -> bool:
    voters = run.leader().configuration.voters
    return any(voter.uuid.endswith("+") for voter in voters)


def test_same_seed_produces_identical_messages() -> None:
    seed = 7
    first = Schedule(seed).run().sent
    random.Random(99).random()
    assert Schedule(seed).run().sent == first
