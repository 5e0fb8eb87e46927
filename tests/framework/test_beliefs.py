"""Each belief oracle accepts what the docs allow, and rejects the nearest history that they forbid."""

from contextlib import AbstractContextManager

import pytest

from tests.framework.beliefs import Beliefs, Hold, Mode, Rule, Terms, Violation

A, B, C = Hold("a", "x", 1), Hold("b", "x", 2), Hold("c", "x", 3)
EXCLUSIVE = Terms()
SHARED = Terms(Mode.SHARED)
ONE_OF_TWO = Terms(Mode.SEMAPHORE, limit=2)


def grant(beliefs: Beliefs, now_ms: float, hold: Hold, terms: Terms = EXCLUSIVE) -> Beliefs:
    beliefs.began(now_ms, hold, beliefs.asking(now_ms), now_ms + 100, terms)
    return beliefs


def violates(rule: Rule) -> AbstractContextManager[object]:
    return pytest.raises(Violation, match=f"^{rule.value}:")


def test_belief_ends_at_its_deadline() -> None:
    beliefs = grant(Beliefs(), 0, A)
    with violates(Rule.MUTUAL_EXCLUSION):
        grant(beliefs.copy(), 99, B)
    assert grant(beliefs, 100, B).active(100) == [B]


@pytest.mark.parametrize("end", [Beliefs.released, Beliefs.lost])
def test_belief_ends_at_release_or_loss(end) -> None:
    beliefs = grant(Beliefs(), 0, A)
    end(beliefs, A)
    assert grant(beliefs, 1, B).active(1) == [B]


def test_extension_revives_belief() -> None:
    beliefs = grant(grant(Beliefs(), 0, A), 100, B)
    with violates(Rule.MUTUAL_EXCLUSION):
        beliefs.extended(110, A, 190)


def test_grant_that_arrives_after_its_deadline_is_not_believed() -> None:
    beliefs = Beliefs()
    asked = beliefs.asking(0)
    grant(beliefs, 100, B).began(150, A, asked, 100, EXCLUSIVE)
    assert beliefs.active(150) == [B]


def test_reentrant_belief_ends_at_last_release() -> None:
    beliefs = grant(grant(Beliefs(), 0, A), 1, A, Terms(is_reentrant=True))
    beliefs.released(A)
    assert beliefs.active(2) == [A]
    beliefs.released(A)
    assert beliefs.active(2) == []


@pytest.mark.parametrize(
    ("first", "second", "third"),
    [
        (SHARED, SHARED, Terms()),
        (SHARED, SHARED, ONE_OF_TWO),
        (ONE_OF_TWO, ONE_OF_TWO, ONE_OF_TWO),
        (
            ONE_OF_TWO._replace(limit=3),
            ONE_OF_TWO._replace(limit=3),
            ONE_OF_TWO._replace(limit=3, permits=2),
        ),
        (
            ONE_OF_TWO._replace(slot=0),
            ONE_OF_TWO._replace(slot=1),
            ONE_OF_TWO._replace(limit=3, slot=1),
        ),
        (ONE_OF_TWO._replace(slot=0), ONE_OF_TWO._replace(slot=1), ONE_OF_TWO._replace(slot=2)),
    ],
)
def test_only_compatible_modes_overlap(first: Terms, second: Terms, third: Terms) -> None:
    beliefs = grant(grant(Beliefs(), 0, A, first), 0, B, second)
    with violates(Rule.MUTUAL_EXCLUSION):
        grant(beliefs, 0, C, third)


def test_tokens_rise_across_locks_unless_requests_overlap() -> None:
    beliefs = Beliefs()
    concurrent = beliefs.asking(0)
    grant(beliefs, 0, Hold("b", "y", 2))
    with violates(Rule.TOKENS_RISE):
        grant(beliefs.copy(), 1, A)
    beliefs.began(1, A, concurrent, 100, EXCLUSIVE)


def test_concurrent_waiters_hold_a_lock_in_token_order() -> None:
    beliefs = Beliefs()
    concurrent = beliefs.asking(0)
    grant(beliefs, 0, B).released(B)
    with violates(Rule.TOKENS_RISE):
        beliefs.began(1, A, concurrent, 100, EXCLUSIVE)


def test_delay_follows_deadline_until_release() -> None:
    beliefs = grant(Beliefs(), 0, A, Terms(delay_ms=50))
    with violates(Rule.DELAY):
        grant(beliefs.copy(), 149, B)
    grant(beliefs.copy(), 150, B)
    beliefs.released(A)
    grant(beliefs, 101, B)


def test_minimum_hold_time_outlasts_release_and_break_but_not_erasure() -> None:
    beliefs = grant(Beliefs(), 0, A, Terms(at_least_ms=50))
    beliefs.released(A)
    beliefs.broken(1, "x")
    with violates(Rule.ATLEAST):
        grant(beliefs.copy(), 49, B)
    grant(beliefs.copy(), 50, B)
    beliefs.erased(2, "x")
    grant(beliefs, 2, B)


def test_break_excuses_grant_whose_reply_is_still_in_transit() -> None:
    beliefs = Beliefs()
    asked = beliefs.asking(0)
    beliefs.broken(1, "x", A.token)
    grant(beliefs, 2, B).began(3, A, asked, 100, EXCLUSIVE)
    assert beliefs.active(3) == [B]


def test_only_the_believers_own_connection_excuses_onclose() -> None:
    beliefs = grant(Beliefs(), 0, A, Terms(connection="live", delay_ms=10))
    beliefs.connection_failed(1, "abandoned")
    with violates(Rule.MUTUAL_EXCLUSION):
        grant(beliefs.copy(), 2, B)
    beliefs.connection_failed(3, "live")
    with violates(Rule.DELAY):
        grant(beliefs.copy(), 12, B)
    grant(beliefs, 13, B)


def test_believed_hold_must_exist() -> None:
    beliefs = grant(Beliefs(), 0, A)
    beliefs.check_holds_exist(100, lambda hold: False)
    with violates(Rule.HOLD_EXISTS):
        beliefs.check_holds_exist(99, lambda hold: False)


@pytest.mark.parametrize("orphan", [("x", 1, 2), ("x", 2, 1), ("y", 1, 1)])
def test_hold_that_no_client_will_release_is_an_orphan(orphan: tuple[str, int, int]) -> None:
    beliefs = grant(Beliefs(), 0, A)
    beliefs.check_no_orphans([("x", 1, 1)])
    with violates(Rule.NO_ORPHAN):
        beliefs.check_no_orphans([orphan])


def test_ended_belief_is_kept_while_it_blocks_or_its_hold_exists() -> None:
    beliefs = grant(Beliefs(), 0, A, Terms(delay_ms=50))
    beliefs.forget_ended(149, lambda hold: False)
    beliefs.forget_ended(150, lambda hold: True)
    assert list(beliefs.held) == [A]
    beliefs.forget_ended(150, lambda hold: False)
    assert not beliefs.held
