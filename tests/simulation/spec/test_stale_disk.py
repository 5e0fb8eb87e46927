"""Stale and wiped disks: check `spec/stale_disk.pml`, and tie it to the real `RaftCore`."""

import functools
from collections.abc import Callable
from typing import NamedTuple

import pytest

from resplock.raft import elections, stale_disk
from resplock.raft.replica import Replica
from tests.simulation.sim.mutants.detection import MUTANTS
from tests.simulation.sim.mutants.mutation import Mutation
from tests.simulation.spec.spin import Event, Model, bound
from tests.simulation.spec.stale_disk_replay import Mismatch, narrate, replay
from tests.unit.raft.safety import Violation

# The searches are bounded by states, not by time, and a busy machine can make them several times slower.
pytestmark = [pytest.mark.nightly, pytest.mark.timeout(bound(300, 0))]

MODEL = Model.named(
    "stale_disk",
    TERMS=2,
    COMMANDS=1,
    IMAGES=1,
    RESTARTS=0,
    WIPE=0,
    BUG_NO_DETECTION=0,
    BUG_STALE_NODES_ELECT=0,
    BUG_RESTART_CLEARS_STALE=0,
    BUG_VOTE_NOT_FORFEITED=0,
    BUG_WIPED_NODE_VOTES=0,
    WITHOUT_ENTRIES_REPORTED=0,
    WITHOUT_TERM_REPORTED=0,
    WITHOUT_NO_OLD_LEADER=0,
)
NEED_WIPE = ("wiped_node_denies_vote", "replacement_votes")
NEED_RESTART = ("stale_node_restarts",)
NEED_IMAGES = ("stale_majority", "stale_node_is_newest")

# --- exhaustive searches -------------------------------------------------------------------------


def test_one_image_is_safe() -> None:
    MODEL.where(TERMS=bound(2, 3)).verify(NEED_WIPE + NEED_RESTART + NEED_IMAGES)


def test_image_and_restart_are_safe() -> None:
    model = MODEL.where(TERMS=bound(2, 3), COMMANDS=0, RESTARTS=1)
    model.verify(NEED_WIPE + NEED_IMAGES + bound(("stale_node_denies_vote",), ()))


def test_image_and_wipe_are_safe() -> None:
    model = MODEL.where(TERMS=bound(2, 3), COMMANDS=0, WIPE=1)
    model.verify(NEED_RESTART + NEED_IMAGES + bound(("stale_node_denies_vote",), ()))


@pytest.mark.parametrize(("images", "commands"), bound([(2, 0)], [(2, 1), (3, 0)]))
def test_images_of_several_nodes_are_safe(images: int, commands: int) -> None:
    # In two terms without a command, a stale node has lost an entry of the last term, so no one campaigns.
    unreachable = NEED_WIPE + NEED_RESTART + (() if commands else ("stale_node_denies_vote",))
    MODEL.where(IMAGES=images, COMMANDS=commands).verify(unreachable)


# --- counterexamples -----------------------------------------------------------------------------


class Scenario(NamedTuple):
    switches: dict[str, int]
    violated: str
    story: str
    mutate: Mutation | None = None
    """Gives the real code the same bug."""


def _stale_nodes_elect_newest_log(patch: pytest.MonkeyPatch) -> None:
    def may_elect(replica: Replica, candidate: tuple[int, int]) -> bool:
        reported = [report.last_position for report in replica.reports.values()]
        is_newest = len(reported) == 2 and max(reported) <= candidate
        return candidate >= end_of(replica) and (is_newest or not replica.has_stale_log)

    def end_of(replica: Replica) -> tuple[int, int]:
        return replica.log.last_term, replica.log.last_index

    patch.setattr(stale_disk, "may_elect", lambda replica: may_elect(replica, end_of(replica)))
    patch.setattr(elections, "is_up_to_date", lambda replica, *end: may_elect(replica, end))


LOST_ENTRY, TWO_LEADERS = "committed_entries_survive", "one_election_per_term"
BUGS = {
    "stale_vote": Scenario(
        {"BUG_NO_DETECTION": 1},
        LOST_ENTRY,
        "As in 0.3.0, a node ignores its watermark, and elects a leader that lacks a committed entry.",
        MUTANTS["stale_disk_image_is_not_detected"].patch,
    ),
    "stale_nodes_elect": Scenario(
        {"BUG_STALE_NODES_ELECT": 1, "IMAGES": 2},
        LOST_ENTRY,
        "As in 0.4.0, stale nodes elect the newest log, once all voters have reported theirs.",
        _stale_nodes_elect_newest_log,
    ),
    "second_vote": Scenario(
        {"BUG_VOTE_NOT_FORFEITED": 1},
        TWO_LEADERS,
        "As in 0.6.0, a node whose image lacks only a vote is not stale, and votes again in that term.",
        MUTANTS["reported_term_does_not_forfeit_vote"].patch,
    ),
    "restart": Scenario(
        {"BUG_RESTART_CLEARS_STALE": 1, "RESTARTS": 1},
        LOST_ENTRY,
        "A stale node forgets that it is stale when it restarts.",
        MUTANTS["restart_clears_stale_mark"].patch,
    ),
    "wiped_vote": Scenario(
        {"BUG_WIPED_NODE_VOTES": 1, "WIPE": 1, "IMAGES": 0},
        TWO_LEADERS,
        "A wiped node votes as the member that it used to be.",
        MUTANTS["wiped_server_votes_under_old_identity"].patch,
    ),
}
LIMITS = {
    "unreported_entries": Scenario(
        {"WITHOUT_ENTRIES_REPORTED": 1},
        LOST_ENTRY,
        "A restored node takes part in an election before a peer has reported its lost entries.",
    ),
    "unreported_term": Scenario(
        {"WITHOUT_TERM_REPORTED": 1},
        TWO_LEADERS,
        "A restored node takes part in an election before a peer has reported the term of its lost vote.",
    ),
    "old_leader": Scenario(
        {"WITHOUT_NO_OLD_LEADER": 1},
        LOST_ENTRY,
        "A restored node follows a leader that it has helped to replace.",
    ),
}
START = "# At the start, n1 leads term 1, and all nodes have committed its first entry."


@pytest.mark.parametrize("name", BUGS)
def test_bug_breaks_model_and_mutant_but_not_real_code(
    name: str, golden: Callable[[str, str], None]
) -> None:
    bug = BUGS[name]
    events = MODEL.where(**bug.switches).counterexample(bug.violated)
    with pytest.MonkeyPatch.context() as patch:
        bug.mutate(patch)
        with_bug, violation = narrate(events)
    assert isinstance(violation, Violation), with_bug
    real, mismatch = narrate(events)
    assert isinstance(mismatch, Mismatch), real
    decisive_step = real.split("\n\n")[-1]
    golden(
        f"stale_disk_{name}",
        f"# {bug.story}\n{START}\n\n{with_bug}\n"
        f"# Without the bug, the first step that differs is:\n\n{decisive_step}",
    )


@pytest.mark.parametrize("name", LIMITS)
def test_real_code_needs_documented_assumption(
    name: str, golden: Callable[[str, str], None]
) -> None:
    limit = LIMITS[name]
    text, violation = narrate(MODEL.where(**limit.switches).counterexample(limit.violated))
    assert isinstance(violation, Violation), text
    header = f"# {limit.story}\n# docs/recovery.md lists this case as undetectable.\n{START}"
    golden(f"stale_disk_{name}", f"{header}\n\n{text}")


# --- legal runs ----------------------------------------------------------------------------------


@functools.cache
def runs_to_witnesses() -> list[list[Event]]:
    # One model with all faults would do, but its breadth-first searches are much slower.
    models = (
        dict.fromkeys(sorted(MODEL.witnesses), MODEL.where(RESTARTS=1))
        | dict.fromkeys(NEED_WIPE, MODEL.where(IMAGES=0, WIPE=1))
        | dict.fromkeys(NEED_IMAGES, MODEL.where(IMAGES=2, COMMANDS=0))
    )
    return [model.run_to(witness) for witness, model in models.items()]


@pytest.mark.parametrize("votes_are_late", [False, True])
def test_real_code_follows_model_to_every_witness(votes_are_late: bool) -> None:
    for events in runs_to_witnesses():
        replay(events, votes_are_late=votes_are_late)


def test_replay_detects_late_votes_that_survive_a_report(monkeypatch: pytest.MonkeyPatch) -> None:
    real = stale_disk.forfeit_reported_term

    def forfeit(replica: Replica, term: int) -> None:
        if not (term == replica.term and replica.late_votes):
            real(replica, term)

    monkeypatch.setattr(stale_disk, "forfeit_reported_term", forfeit)
    with pytest.raises(Mismatch):  # noqa: PT012
        for events in runs_to_witnesses():
            replay(events, votes_are_late=True)


@pytest.mark.standard
@pytest.mark.parametrize("wipe", [0, 1])
def test_real_code_follows_random_runs(wipe: int) -> None:
    model = MODEL.where(TERMS=6, COMMANDS=3, IMAGES=3 - 2 * wipe, RESTARTS=2, WIPE=wipe)
    actions = set()
    for seed in range(1, bound(25, 300) + 1):
        events = model.random_run(seed, steps=5000)
        text, error = narrate(events)
        assert error is None, f"seed {seed}:\n{text}"
        replay(events, votes_are_late=True)
        actions |= {event.name for event in events}
    assert {"restore", "commit", "request_vote"} <= actions


def _candidate_keeps_campaigning(patch: pytest.MonkeyPatch) -> None:
    real = stale_disk.forfeit_reported_term

    def forfeit(replica: Replica, term: int) -> None:
        if not (term == replica.term and replica.votes_received):
            real(replica, term)

    patch.setattr(stale_disk, "forfeit_reported_term", forfeit)


def _stale_node_never_recovers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(stale_disk, "on_leader_commit", lambda replica, index, term: None)


def _watermarks_are_not_relayed(patch: pytest.MonkeyPatch) -> None:
    real = stale_disk.merge_watermarks

    def merge(replica: Replica, watermarks: tuple) -> None:
        real(replica, [each for each in watermarks if each.uuid == replica.config.uuid])

    patch.setattr(stale_disk, "merge_watermarks", merge)


RULE_MUTANTS = [
    *(bug.mutate for bug in BUGS.values()),
    MUTANTS["server_with_stale_disk_votes"].patch,
    _candidate_keeps_campaigning,
    _stale_node_never_recovers,
    _watermarks_are_not_relayed,
]


@pytest.mark.parametrize("mutate", RULE_MUTANTS, ids=lambda mutate: mutate.__name__.strip("_"))
def test_mutant_fails_replay_of_legal_runs(
    mutate: Mutation, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs = runs_to_witnesses()
    mutate(monkeypatch)
    assert any(isinstance(narrate(events)[1], Mismatch) for events in runs)


@pytest.mark.standard
def test_every_mutant_applies() -> None:
    for mutate in RULE_MUTANTS:
        with pytest.MonkeyPatch.context() as patch:
            mutate(patch)
