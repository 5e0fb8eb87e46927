"""The linearizability checker accepts valid histories and rejects forged ones."""

from dataclasses import replace
from math import inf
from typing import Any

import pytest

from tests.framework.histories.history import (
    Command,
    History,
    Hold,
    State,
    Violation,
    check,
    next_history,
)

KEY = "k"


class Story:
    """Builds a history. Commands are sequential unless their times are given."""

    def __init__(self) -> None:
        self.commands: list[Command] = []
        self.clock = 0.0

    def does(
        self,
        connection: int,
        kind: str,
        *reply: Any,
        key: str = KEY,
        version: int = 0,
        at: tuple[float, float] | None = None,
    ) -> Story:
        """`connection` sends a command as `ownerN`. An empty `reply` means that no reply arrived."""
        self.clock += 1
        invoked, returned = at or (self.clock, self.clock + 0.5)
        number = sum(each.connection == connection for each in self.commands)
        command = Command(connection, number, kind, key, f"owner{connection}", invoked, version)
        if reply:
            command = replace(command, returned=returned, reply=reply)
        self.commands.append(command)
        return self

    def ends(self, after: State, before: State | None = None, **more: Any) -> History:
        return History(before or {}, self.commands, after, **more)


def held(connection: int, version: int, key: str = KEY) -> State:
    return {key: Hold(f"owner{connection}", version)}


def assert_violation(history: History, match: str) -> None:
    with pytest.raises(Violation, match=match):
        check(history)


NOT_LINEARIZABLE = "no order of its commands explains"


class TestValidHistories:
    def test_sequential_commands_are_accepted(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 5).does(2, "ACQUIRE", "held", "owner1", 5)
        story.does(2, "RELEASE", "NOTOWNER", "owner1", 5).does(2, "GET", "info", "owner1", 5)
        story.does(1, "RENEW", "renewed", 5).does(1, "RENEW", "STALE", 5, version=4)
        story.does(1, "ACQUIRE", "granted", 5).does(1, "RELEASE", "released", version=5)
        story.does(1, "RELEASE", "NOTHELD").does(1, "GET", "nil")
        story.does(2, "ACQUIRE", "granted", 9).does(1, "BREAK", "broken").does(
            1, "BREAK", "NOTHELD"
        )
        check(story.ends({}))

    def test_empty_history_is_accepted(self) -> None:
        check(Story().ends(held(1, 3), before=held(1, 3)))

    def test_concurrent_acquires_may_take_effect_in_either_order(self) -> None:
        for winner, other in ((1, 2), (2, 1)):
            story = Story().does(winner, "ACQUIRE", "granted", 7, at=(1.0, 5.0))
            story.does(other, "ACQUIRE", "held", f"owner{winner}", 7, at=(0.0, 4.0))
            check(story.ends(held(winner, 7)))

    def test_command_without_reply_may_or_may_not_take_effect(self) -> None:
        check(Story().does(1, "ACQUIRE").ends(held(1, 4)))
        check(Story().does(1, "ACQUIRE").ends({}))
        story = Story().does(1, "ACQUIRE", "granted", 4).does(1, "RELEASE")
        check(story.ends({}))
        check(story.ends(held(1, 4)))

    def test_any_prefix_of_pipeline_without_replies_may_take_effect(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4).does(1, "RELEASE").does(1, "ACQUIRE")
        check(story.ends(held(1, 4)))
        check(story.ends({}))
        check(story.ends(held(1, 6)))

    def test_grant_seen_only_by_another_client_is_accepted(self) -> None:
        story = Story().does(1, "ACQUIRE", at=(0.0, inf))
        story.does(2, "GET", "info", "owner1", 8)
        check(story.ends(held(1, 8)))


class TestViolations:
    def test_lost_grant_is_violation(self) -> None:
        assert_violation(Story().does(1, "ACQUIRE", "granted", 4).ends({}), NOT_LINEARIZABLE)

    def test_lost_release_is_violation(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4).does(1, "RELEASE", "released")
        assert_violation(story.ends(held(1, 4)), NOT_LINEARIZABLE)

    def test_lost_hold_of_initial_state_is_violation(self) -> None:
        assert_violation(Story().ends({}, before=held(1, 4)), NOT_LINEARIZABLE)

    def test_hold_without_acquire_is_violation(self) -> None:
        assert_violation(Story().ends(held(1, 4)), NOT_LINEARIZABLE)

    def test_version_changed_by_restart_is_violation(self) -> None:
        assert_violation(
            Story().does(1, "ACQUIRE", "granted", 4).ends(held(1, 5)), NOT_LINEARIZABLE
        )

    def test_two_holders_are_violation(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4).does(2, "ACQUIRE", "granted", 5)
        assert_violation(story.ends(held(2, 5)), NOT_LINEARIZABLE)

    def test_stale_read_is_violation(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4).does(2, "GET", "nil")
        assert_violation(story.ends(held(1, 4)), NOT_LINEARIZABLE)

    def test_reordered_commands_of_one_connection_are_violation(self) -> None:
        story = Story().does(1, "RELEASE", "released", at=(0.0, 9.0))
        story.does(1, "ACQUIRE", "granted", 4, at=(0.0, 9.0))
        assert_violation(story.ends({}), NOT_LINEARIZABLE)

    def test_commands_without_replies_cannot_explain_other_owner(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4)
        story.does(1, "RELEASE").does(1, "ACQUIRE").does(1, "RELEASE")
        check(story.ends({}))
        assert_violation(story.ends(held(2, 6)), NOT_LINEARIZABLE)

    def test_release_with_wrong_version_is_violation(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4).does(1, "RELEASE", "released", version=3)
        assert_violation(story.ends({}), NOT_LINEARIZABLE)

    def test_same_version_on_two_keys_is_violation(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4).does(2, "ACQUIRE", "granted", 4, key="l")
        assert_violation(story.ends({**held(1, 4), **held(2, 4, "l")}), "version 4 is")

    def test_version_reused_after_release_is_violation(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4).does(1, "RELEASE", "released")
        assert_violation(story.does(1, "ACQUIRE", "granted", 4).ends(held(1, 4)), NOT_LINEARIZABLE)

    def test_decreasing_version_is_violation(self) -> None:
        story = Story().does(1, "ACQUIRE", "granted", 4).does(2, "ACQUIRE", "granted", 3, key="l")
        assert_violation(
            story.ends({**held(1, 4), **held(2, 3, "l")}), "was asked for after 4 had been"
        )

    def test_version_reused_after_restart_is_violation(self) -> None:
        first = Story().does(1, "ACQUIRE", "granted", 4).does(1, "RELEASE", "released").ends({})
        check(first)
        life = next_history(first)
        life.commands = Story().does(2, "ACQUIRE", "granted", 4, key="l").commands
        life.after = held(2, 4, "l")
        assert_violation(life, "version 4 is")

    def test_lower_version_after_restart_is_violation(self) -> None:
        life = next_history(Story().does(1, "ACQUIRE", "granted", 4).ends(held(1, 4)))
        life.commands = Story().does(2, "ACQUIRE", "granted", 3, key="l").commands
        life.after = {**held(1, 4), **held(2, 3, "l")}
        assert_violation(life, "not above 4")
