"""Shallow searches of real Raft cores, and controls that the searches must detect."""

from dataclasses import replace

import pytest

from resplock import compiled
from resplock.raft import replication
from resplock.raft.replica import Replica
from tests.simulation.explore.raft import ASSUMPTIONS, RaftSpace
from tests.simulation.explore.search import Search
from tests.simulation.sim.mutants.detection import mutant_applied

pytestmark = [
    pytest.mark.skipif(compiled.is_in_use(), reason="compiled cores cannot be pickled"),
    pytest.mark.timeout(300),  # bounded by depth, but much slower on a busy machine
]

# Each of these takes the image at the start, which saves most of the time.
VOTES = RaftSpace("image", commands=0, splits_elections=False, start=(("image", 2),))
ENTRIES = replace(VOTES, commands=1, start=(("image", 2), ("propose", 0)))
WIPE = RaftSpace("wipe", victims=(2,), splits_elections=False)
CRASH = RaftSpace("crash", victims=(0,), splits_elections=False, defers_sync=True)


def violation_in(space: RaftSpace, depth: int) -> str:
    # `replace` empties the table of transitions, which other code may have filled.
    search = Search(space.fault, replace(space), depth)
    return search.explain(search.run())


@pytest.mark.parametrize(
    ("space", "depth"),
    [(VOTES, 6), (ENTRIES, 5), (CRASH, 5), (WIPE, 5), (RaftSpace("network"), 3)],
    ids=["votes", "entries", "crash", "wipe", "network"],
)
def test_short_runs_are_safe(space: RaftSpace, depth: int) -> None:
    assert violation_in(space, depth) == ""


@pytest.mark.parametrize(
    ("mutant", "space", "expected"),
    [
        ("reported_term_does_not_forfeit_vote", VOTES, "wins term 2 a second time"),
        ("stale_disk_image_is_not_detected", ENTRIES, "leads without the committed entries"),
        ("server_with_stale_disk_votes", ENTRIES, "leads without the committed entries"),
        ("wiped_server_votes_under_old_identity", WIPE, "wins term 2 a second time"),
    ],
    ids=["second-vote", "no-detection", "stale-vote", "wiped-vote"],
)
def test_search_detects_mutant(mutant: str, space: RaftSpace, expected: str) -> None:
    with mutant_applied(mutant):
        assert expected in violation_in(space, 5)


def test_search_detects_leader_that_counts_unsynced_entries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def quorum_match_index(replica: Replica) -> int:
        matches: list[int] = [peer.match_index for peer in replica.voting_peers]
        return replica.quorum_value(replica.log.written_index, matches)

    monkeypatch.setattr(replication, "quorum_match_index", quorum_match_index)
    assert "leads without the committed entries" in violation_in(CRASH, 5)


@pytest.mark.parametrize(
    ("dropped", "space", "expected"),
    [
        ("entries reported", ENTRIES, "leads without the committed entries"),
        ("term reported", VOTES, "wins term 2 a second time"),
        ("no old leader", ENTRIES, "differ from the committed"),
    ],
    ids=["entries", "term", "leader"],
)
def test_restore_needs_documented_assumption(dropped: str, space: RaftSpace, expected: str) -> None:
    assert expected in violation_in(replace(space, assumptions=ASSUMPTIONS - {dropped}), 5)


def test_leader_that_outlives_restore_may_count_forgotten_acknowledgment() -> None:
    """The second half of the documented assumption about old leaders. Here, the leader's sync is late."""
    start = (*ENTRIES.start, ("replicate", 0, 2), ("restore", 2))
    assert "differ from the committed" in violation_in(
        replace(ENTRIES, defers_sync=True, start=start), 4
    )
