"""The linearizability checker on cluster histories: unknown outcomes, rejected commands and expiry.

The basic cases are in test_linearizability_checker.py.
"""

from dataclasses import replace

import pytest

from tests.framework.histories import history
from tests.framework.histories.history import (
    History,
    Undecided,
    Violation,
    check,
    next_history,
)
from tests.framework.histories.stories import OTHERS, REJECTED, UNKNOWN, Story, held, simulated

TTL_S = 10.0
NOT_LINEARIZABLE = "no order of its commands explains"


def assert_violation(found: History, match: str) -> None:
    with pytest.raises(Violation, match=match):
        check(found)


class TestUnknownOutcomes:
    """Commands that got no reply, or -INDOUBT."""

    def test_unknown_acquire_may_or_may_not_take_effect(self) -> None:
        check(Story().at(1, 1, "ACQUIRE", *UNKNOWN).ends(held(1, 4)))
        check(Story().at(1, 1, "ACQUIRE", *UNKNOWN).ends({}))

    def test_unknown_command_may_take_effect_after_later_commands(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", *UNKNOWN).at(2, 1, "GET", "nil")
        check(story.at(3, 2, "GET", "info", "owner1", 7).ends(held(1, 7)))

    def test_second_unknown_command_may_take_effect_without_first(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", "granted", 4)
        story.at(2, 1, "RELEASE", *UNKNOWN).at(2, 1, "ACQUIRE", *UNKNOWN)
        check(story.ends(held(1, 4)))
        check(story.ends({}))
        check(story.ends(held(1, 6)))

    def test_unknown_command_takes_effect_at_most_once(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", "granted", 4).at(2, 1, "RELEASE", *UNKNOWN)
        story.at(3, 2, "ACQUIRE", "granted", 5).at(4, 2, "RELEASE", "released")
        story.at(5, 1, "ACQUIRE", "granted", 6).at(6, 2, "GET", "nil")
        assert_violation(story.ends({}), NOT_LINEARIZABLE)

    def test_acquire_after_unknown_acquire_may_return_older_version(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", *UNKNOWN).at(2, 2, "ACQUIRE", "granted", 9, key="l")
        story.at(3, 1, "ACQUIRE", "granted", 4)
        check(story.ends({**held(1, 4), **held(2, 9, "l")}))

    def test_unknown_command_cannot_take_effect_before_invocation(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", "granted", 4)
        story.at(2, 2, "GET", "nil").at(3, 1, "RELEASE", *UNKNOWN)
        assert_violation(story.ends({}), NOT_LINEARIZABLE)

    def test_grant_to_owner_that_never_asked_is_violation(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", *UNKNOWN)
        assert_violation(story.ends(held(2, 4)), NOT_LINEARIZABLE)

    def test_unknown_read_cannot_explain_grant(self) -> None:
        story = Story().at(1, 1, "GET", *UNKNOWN).at(2, 2, "GET", "nil")
        check(story.ends({}))
        assert_violation(story.ends(held(1, 4)), NOT_LINEARIZABLE)

    def test_unknown_release_of_old_version_cannot_end_newer_hold(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", "granted", 4).at(2, 2, "BREAK", "broken")
        story.at(3, 1, "ACQUIRE", "granted", 5).at(4, 1, "RELEASE", *UNKNOWN, version=4)
        assert_violation(story.ends({}), NOT_LINEARIZABLE)


class TestRejectedCommands:
    """Errors that guarantee that the command had no effect."""

    @pytest.mark.parametrize("kind", ["ACQUIRE", "RELEASE", "RENEW", "BREAK", "GET"])
    def test_rejected_command_without_effect_is_accepted(self, kind: str) -> None:
        story = Story().at(1, 1, "ACQUIRE", "granted", 4).at(2, 1, kind, *REJECTED)
        check(story.ends(held(1, 4)))

    def test_rejected_acquire_with_effect_is_violation(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", *REJECTED).at(2, 2, "GET", "info", "owner1", 4)
        assert_violation(story.ends(held(1, 4)), NOT_LINEARIZABLE)

    def test_rejected_release_with_effect_is_violation(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", "granted", 4).at(2, 1, "RELEASE", *REJECTED)
        assert_violation(story.ends({}), NOT_LINEARIZABLE)


class TestExpiry:
    """Holds with a TTL of ten seconds."""

    def test_expiry_at_ttl_is_accepted(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4).at(10.8, 2, "GET", "nil")
        check(story.ends({}))
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4).at(11, 2, "ACQUIRE", "granted", 5)
        check(story.ends(held(2, 5)))

    def test_late_expiry_is_accepted(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4)
        check(story.at(99, 2, "ACQUIRE", "held", "owner1", 4).ends(held(1, 4)))
        check(story.ends({}, looked=100))

    def test_read_of_early_expiry_is_violation(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4).at(10.4, 2, "GET", "nil")
        assert_violation(story.ends({}), NOT_LINEARIZABLE)

    def test_grant_to_second_owner_before_ttl_is_violation(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4).at(9, 2, "ACQUIRE", "granted", 5)
        assert_violation(story.ends(held(2, 5)), NOT_LINEARIZABLE)

    def test_early_expiry_in_final_state_is_violation(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4)
        check(story.ends({}, looked=11.1))
        assert_violation(story.ends({}, looked=10.9), NOT_LINEARIZABLE)

    def test_unknown_acquire_does_not_excuse_early_expiry(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4).at(2, 2, "ACQUIRE", *UNKNOWN)
        assert_violation(story.ends({}, looked=10.9), NOT_LINEARIZABLE)
        check(story.ends({}, looked=11.1))

    def test_renewal_postpones_earliest_expiry(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4).at(9, 1, "RENEW", "renewed", 4)
        assert_violation(story.ends({}, looked=18.9), NOT_LINEARIZABLE)
        check(story.ends({}, looked=19.1))
        story.at(18, 2, "ACQUIRE", "granted", 5)
        assert_violation(story.ends(held(2, 5)), NOT_LINEARIZABLE)

    def test_renewal_may_shorten_ttl(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4)
        story.at(2, 1, "RENEW", "renewed", 4, ttl=1).at(5, 2, "ACQUIRE", "granted", 5)
        check(story.ends(held(2, 5)))

    def test_repeated_acquire_cannot_shorten_ttl(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4)
        story.at(2, 1, "ACQUIRE", "granted", 4, ttl=1).at(5, 2, "ACQUIRE", "granted", 5)
        assert_violation(story.ends(held(2, 5)), NOT_LINEARIZABLE)

    def test_unknown_renewal_may_shorten_ttl(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4)
        story.at(2, 1, "RENEW", *UNKNOWN, ttl=1).at(5, 2, "ACQUIRE", "granted", 5)
        check(story.ends(held(2, 5)))

    def test_renewal_after_observed_expiry_is_violation(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4).at(12, 2, "GET", "nil")
        story.at(13, 1, "RENEW", "renewed", 4)
        assert_violation(story.ends(held(1, 4)), NOT_LINEARIZABLE)

    def test_read_of_successor_before_ttl_is_violation(self) -> None:
        """The GET returns at 3.5, but owner2 cannot have the lock before it expires at 11."""
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4)
        story.at(2, 2, "ACQUIRE", "granted", 5, until=12).at(3, 3, "GET", "info", "owner2", 5)
        assert_violation(story.ends(held(2, 5)), NOT_LINEARIZABLE)

    def test_hold_in_initial_state_cannot_expire_early(self) -> None:
        before = held(1, 4, until=20)
        check(Story(TTL_S).at(21, 2, "GET", "nil").ends({}, before))
        assert_violation(Story(TTL_S).at(18, 2, "GET", "nil").ends({}, before), NOT_LINEARIZABLE)

    def test_next_history_inherits_expiry_times(self) -> None:
        first = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4).ends(held(1, 4, until=11))
        check(first)
        second = next_history(first)
        second.commands = Story(TTL_S).at(9, 2, "ACQUIRE", "granted", 5).commands
        second.after = held(2, 5)
        assert_violation(second, NOT_LINEARIZABLE)


class TestHeldTwice:
    def test_unknown_release_or_break_explains_second_grant(self) -> None:
        for end in ("RELEASE", "BREAK"):
            client = 1 if end == "RELEASE" else 3
            story = Story().at(1, 1, "ACQUIRE", "granted", 4).at(2, client, end, *UNKNOWN)
            check(story.at(3, 2, "ACQUIRE", "granted", 5).ends(held(2, 5)))

    def test_rejected_release_cannot_explain_second_grant(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", "granted", 4).at(2, 1, "RELEASE", *REJECTED)
        assert_violation(story.at(3, 2, "ACQUIRE", "granted", 5).ends(held(2, 5)), NOT_LINEARIZABLE)

    def test_grants_during_longer_hold_are_violation(self) -> None:
        story = Story(TTL_S).at(1, 1, "ACQUIRE", "granted", 4, ttl=50)
        story.at(2, 2, "ACQUIRE", "granted", 5, ttl=1).at(40, 3, "ACQUIRE", "granted", 6)
        assert_violation(story.ends(held(3, 6)), NOT_LINEARIZABLE)

    def test_different_keys_may_have_different_holders(self) -> None:
        story = Story().at(1, 1, "ACQUIRE", "granted", 4).at(2, 2, "ACQUIRE", "granted", 5, key="l")
        check(story.ends({**held(1, 4), **held(2, 5, "l")}))


def test_search_gives_up_at_state_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "STATES_MAX", 100)
    story = Story()
    for client in range(12):
        story.at(1, client, "ACQUIRE", *UNKNOWN)
    for _ in range(12):
        story.at(2, 20, "GET", "nil", until=9)
    with pytest.raises(Undecided, match="gave up after 100 states"):
        check(story.at(10, 20, "BREAK", "NOTHELD").ends(held(30, 5)))


@pytest.mark.parametrize("seed", range(10))
def test_simulated_history_passes_and_most_forgeries_fail(seed: int) -> None:
    found = simulated(seed)
    check(found)
    tried = noticed = 0
    for place in range(0, len(found.commands), 12):
        each = found.commands[place]
        if each.reply is None or each.reply[0] not in OTHERS:
            continue
        forgery = list(found.commands)
        forgery[place] = replace(each, reply=OTHERS[each.reply[0]])
        tried += 1
        try:
            check(History({}, forgery, found.after, looked=found.looked))
        except Violation:
            noticed += 1
    assert noticed > tried * 0.7
