"""The drill's checker. test_recovery.py also runs it against a broken installation."""

import pytest

from tests.campaigns.kubernetes.checker import Event, Impact, violations


def write(owner: str, token: int, *, is_accepted: bool = True) -> Event:
    return {"kind": "write", "owner": owner, "token": token, "is_accepted": is_accepted}


def check(impact: Impact, *events: Event, since_s: float = 0) -> list[str]:
    timed = [{"lock": "a", "client": "c", "at_s": n} | each for n, each in enumerate(events)]
    return list(violations(timed[::-1], since_s, impact))  # the order of arrival does not matter


@pytest.mark.parametrize("impact", Impact)
def test_successive_holds_pass(impact: Impact) -> None:
    assert check(impact, write("x", 4), write("x", 4), write("y", 9)) == []


@pytest.mark.parametrize("impact", Impact)
@pytest.mark.parametrize("token", [4, 9])
def test_new_hold_without_higher_token_fails(impact: Impact, token: int) -> None:
    (found,) = check(impact, write("x", 9), write("y", token), since_s=1)
    assert f"went from 9 to {token}" in found


@pytest.mark.parametrize("impact", Impact)
def test_overlapping_holds_pass_only_in_new_cluster(impact: Impact) -> None:
    found = check(impact, write("x", 4), write("y", 9), write("x", 4, is_accepted=False))
    assert ["granted twice" in each for each in found] == [True] * (
        impact is not Impact.NEW_CLUSTER
    )


@pytest.mark.parametrize("kind", ["lost", "error"])
def test_lost_lock_or_error_fails_planned_operation(kind: str) -> None:
    event = {"kind": kind, "reason": "no leader"}
    assert check(Impact.NONE, event)
    assert not check(Impact.OUTAGE, event)
    assert not check(Impact.NONE, event, since_s=1)
