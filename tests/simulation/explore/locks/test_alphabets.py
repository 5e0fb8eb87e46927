"""The alphabets cover every option of acquires, renewals and releases, and a slice of each passes."""

import itertools

import pytest

from resplock.resp.commands import find
from tests.framework.belief_reader import ACQUIRES
from tests.framework.tiers import sampled
from tests.simulation.explore.locks.alphabets import ALPHABETS, option_keywords
from tests.simulation.explore.locks.space import LockSpace
from tests.simulation.explore.locks.steps import Action, Fate
from tests.simulation.explore.search import Search

DEPTH = 3
DEPTHS = {
    # The alphabets in which bugs were found. The controls search parts of them deeper.
    "faults/ONCLOSE": 5,
    "mixed/plain,ONCLOSE": 4,
    "late/reentrant-release": 5,
    "late/multi-key": 4,
    "connections/tied": 4,
    "redis/expiry-backlog": 4,
    "operations/restore": 4,
    "redis/transactions-of-3": 2,  # it has more than 200 steps
}


def commands(name: str, family: str) -> list[set[str]]:
    """Return the words of each such command in a family of alphabets; except in `compound`, if stalled."""
    return [
        set(command.split())
        for alphabet in ALPHABETS.values()
        for step in alphabet.steps
        for command in step.commands
        if alphabet.name.startswith(family) and command.startswith(name)
        if family == "compound" or step.fate is Fate.STALLED
    ]


@pytest.mark.parametrize("family", ["faults", "compound"])
def test_every_pair_of_options_is_in_an_alphabet(family: str) -> None:
    name = "LOCK.ACQUIRE"
    sent = commands(name, family)
    conflicts = [{each.first, each.second} for each in find([name.encode()]).conflicts]
    # PERMITS and SLOT imply LIMIT.
    conflicts += [{each, mode} for each in ("PERMITS", "SLOT") for mode in ("SHARED", "REENTRANT")]
    pairs = map(set, itertools.combinations(sorted(option_keywords(name)), 2))
    missing = [
        pair for pair in pairs if pair not in conflicts and not any(pair <= each for each in sent)
    ]
    assert not missing, (
        "add the new option to OPTIONS in alphabets.py, and teach it to belief_reader.py"
    )


@pytest.mark.parametrize("name", ACQUIRES)
def test_every_option_of_every_acquire_command_is_in_an_alphabet(name: str) -> None:
    assert (
        {"TTL", "REQUEST", "ONCLOSE"}
        <= option_keywords(name)
        <= set().union(*commands(name, "faults"))
    )


@pytest.mark.parametrize(
    ("name", "family"),
    [("LOCK.RENEW", "renewals"), ("LOCK.KEEPALIVE", "renewals"), ("LOCK.RELEASE", "releases")],
)
def test_every_option_of_renewals_and_releases_is_in_an_alphabet(name: str, family: str) -> None:
    assert set() < option_keywords(name) <= set().union(*commands(name, family))


def test_every_action_is_in_an_alphabet() -> None:
    assert {step.action for each in ALPHABETS.values() for step in each.steps} == set(Action)


@pytest.mark.parametrize("name", sampled(ALPHABETS, every=3, others=pytest.mark.slow))
def test_short_sequences_break_no_rule(name: str) -> None:
    search = Search(name, LockSpace(ALPHABETS[name]), max_depth=DEPTHS.get(name, DEPTH))
    outcome = search.run()
    assert outcome.violation is None, search.explain(outcome)
    assert outcome.depth == search.max_depth
