"""The checks of `make compat-production`, and the parts of the docs that it reads."""

import pytest

from tests.clients.compat.production import documented
from tests.clients.compat.production.journal import Hold, Round, overlapping_locks, recovery_s
from tests.clients.compat.production.libraries import LIBRARIES


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (Hold("k", "b", 4, 6), {"k"}),
        (Hold("k", "b", 2, 3), {"k"}),
        (Hold("k", "b", 5, 6), set()),
        (Hold("k", "a", 2, 3), set()),
        (Hold("other", "b", 2, 3), set()),
        (Hold("k", "b", 3, 2), set()),  # the grant arrived after its TTL
    ],
)
def test_overlap_needs_two_clients_on_one_lock(other: Hold, expected: set[str]) -> None:
    assert overlapping_locks([Hold("k", "a", 1, 5), other]) == expected


@pytest.mark.parametrize(
    ("outcomes", "expected_s"),
    [
        ("", None),
        ("..........", 0.5),
        ("..xx.x.......", 4.5),
        ("..xx...", None),
        ("..........x", None),
        ("........", None),  # the rounds before the fault do not count
    ],
)
def test_recovery_needs_lasting_success(outcomes: str, expected_s: float | None) -> None:
    rounds = [Round(at_s, at_s + 0.5, each.strip(".")) for at_s, each in enumerate(outcomes)]
    assert recovery_s(rounds, since_s=2) == expected_s


def test_docs_give_every_library_a_restricted_user() -> None:
    lines = documented.users_file(LIBRARIES).splitlines()
    rules = {line.split()[1]: line.split() for line in lines}
    for library in LIBRARIES:
        assert "-@dangerous" in rules[library]
        assert {"shipping:" in rule for rule in rules[library] if rule[0] == "~"} == {True}
    with pytest.raises(AssertionError, match="no ACL rules"):
        documented.acl_rules("undocumented")
