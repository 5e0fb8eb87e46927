"""spec/formation.pml holds, each of its switches breaks it, and the real nodes make its decisions."""

from collections.abc import Callable
from functools import cache
from typing import NamedTuple

import pytest

from resplock.raft.entries import Member
from resplock.server.membership import membership_conflict
from resplock.server.membership.formation import Formation
from resplock.server.membership.rivals import RivalCheck
from resplock.server.membership.verification import Verification
from resplock.server.peers import Hello
from tests.simulation.sim.mutants.detection import MUTANTS
from tests.simulation.sim.mutants.mutation import Mutation, Patch, edit_source
from tests.simulation.spec.formation_replay import Divergence, Replay
from tests.simulation.spec.spin import Event, Model, bound

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(bound(300, 3600))]

PROPERTY = "earlier_cluster_never_serves"


class Scenario(NamedTuple):
    """A switch of the model, and the mutant that restores its bug. An assumption has no mutant."""

    switch: str
    story: str
    mutant: Mutation | None = None


def edit(function: Callable[..., object], old: str, new: str) -> Mutation:
    return lambda patch: edit_source(patch, function, old, new)


def claim_needs_lost_uuid(patch: Patch) -> None:
    def confirms_claim(reply: Hello, me: Member) -> bool:
        return any(each.id == me.id and each.uuid != me.uuid for each in reply.members)

    patch.setattr(membership_conflict, "confirms_claim", confirms_claim)


SCENARIOS = {
    "second_cluster": Scenario(
        "BUG_NO_CLAIMS",
        "0.1.0: a member that has lost its disk and its list forms a cluster of its own.",
        lambda patch: patch.setattr(membership_conflict, "confirms_claim", lambda *_: False),
    ),
    "list_shrinks_during_formation": Scenario(
        "BUG_CLAIM_NEEDS_LOST_UUID",
        "0.6.0: a node forms its own cluster after the others have formed theirs with its volume.",
        claim_needs_lost_uuid,
    ),
    "restart_ends_verification": Scenario(
        "BUG_VERIFIED_IF_GROWN",
        "0.6.0: a restored node that has got a member counts as verified after a restart.",
        MUTANTS["restart_verifies_node_that_is_not_alone"].patch,
    ),
    "earlier_volumes": Scenario(
        "BUG_NO_RIVALS",
        "0.6.0: volumes that were kept from an earlier cluster revive it after its successor has served.",
        MUTANTS["earlier_volume_ignores_serving_cluster"].patch,
    ),
    "unlisted_nodes_keep_running": Scenario(
        "WITHOUT_UNLISTED_STOPPED",
        "Undetectable: a new cluster does not list the old nodes, which are still running.",
    ),
    "successor_is_not_heard": Scenario(
        "WITHOUT_SUCCESSOR_HEARD",
        "Undetectable: an earlier cluster starts while its successor does not reply.",
    ),
}
SMALL = Model.named(
    "formation", CHANGES=1, LISTS=2, SLOW=0, **{each.switch: 0 for each in SCENARIOS.values()}
)
LARGE = SMALL.where(CHANGES=6, LISTS=4, SLOW=1)
"""Too large to search, so it only provides random runs."""
SEARCHED = bound([SMALL], [SMALL.where(CHANGES=2, LISTS=4), SMALL.where(SLOW=1)])

RULES = {
    "wait_ends_when_rival_is_silent": edit(
        RivalCheck.finish_round,
        'rival_id not in ("",',
        'rival_id not in ("", self._stored.rival_id,',
    ),
    "one_round_forms_cluster": edit(Formation.on_round, "found == previous", "True"),
    "one_round_verifies": edit(Verification._verify, "servers == self._previous_servers", "True"),
    "waiting_node_stops_single_node": edit(
        Verification._waits_for_me, "report.is_verifying", "False"
    ),
    "only_serving_cluster_is_rival": edit(
        RivalCheck.finish_round, "_has_quorum(each.values())", "False"
    ),
    "yielded_node_is_rival": edit(RivalCheck._other_clusters, "report.has_yielded", "False"),
    "claimed_node_never_yields": edit(
        RivalCheck.on_claim, "_service_of(reply).is_serving", "False"
    ),
    **{
        name: MUTANTS[name].patch
        for name in (
            "restored_node_ignores_unreachable_nodes",
            "unverified_node_accepts_new_member",
            "waiting_peer_vouches_for_its_cluster",
        )
    },
}
"""More mutants, of rules that have no switch. The legal runs must detect them."""


@cache
def legal_runs() -> list[list[Event]]:
    """Return a shortest run to each witness, followed by random runs."""
    runs = [SMALL.run_to(witness) for witness in sorted(SMALL.witnesses)]
    return runs + [LARGE.random_run(seed, 20_000) for seed in range(1, bound(4, 100))]


@pytest.mark.parametrize("model", SEARCHED, ids=range(len(SEARCHED)))
def test_earlier_cluster_never_serves(model: Model) -> None:
    model.verify()


@pytest.mark.parametrize("name", SCENARIOS)
def test_counterexample_replays(name: str, golden: Callable[[str, str], None]) -> None:
    switch, story, mutant = SCENARIOS[name]
    events = SMALL.where(**{switch: 1}).counterexample(PROPERTY)
    with pytest.MonkeyPatch.context() as patch:
        if mutant is not None:
            mutant(patch)
        replay = Replay().run(events)
    assert replay.has_violation
    lines = [f"# {story}", "", *replay.lines]
    if mutant is not None:
        fixed = Replay()
        with pytest.raises(Divergence):
            fixed.run(events)
        assert not fixed.has_violation
        pairs = enumerate(zip(replay.lines, [*fixed.lines, ""], strict=False))
        first = next(index for index, (buggy, current) in pairs if buggy != current)
        step = max(index for index in range(first) if not fixed.lines[index].startswith(" "))
        lines += ["", "# The current code departs from this run here:", "", *fixed.lines[step:]]
    golden(f"formation_{name}", "\n".join(lines) + "\n")


@pytest.mark.standard
def test_legal_runs_replay() -> None:
    for events in legal_runs():
        Replay().run(events)


@pytest.mark.parametrize("name", RULES)
def test_mutant_fails_replay(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    runs = legal_runs()
    RULES[name](monkeypatch)
    with pytest.raises(Divergence):  # noqa: PT012 (any run may detect it)
        for events in runs:
            Replay().run(events)


@pytest.mark.standard
def test_every_mutant_applies() -> None:
    for mutant in (*filter(None, (each.mutant for each in SCENARIOS.values())), *RULES.values()):
        with pytest.MonkeyPatch.context() as patch:
            mutant(patch)
