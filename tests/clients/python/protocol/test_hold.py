"""The client's `Hold`: its local deadline, and that it ends only once."""

import pytest

from resplock.client.protocol.hold import Hold, margin_s
from tests.clients.python.fakes import FakeRuntime


class Ends:
    """A hold of 10 seconds that was requested a second ago, and how often its end was reported."""

    def __init__(self, ttl_s: float = 10.0) -> None:
        self.runtime = FakeRuntime()
        self.count = 0
        self.hold = Hold(
            title="lock",
            token=b"me",
            version=7,
            ttl_s=ttl_s,
            sent_at=self.runtime.now - 1.0,
            clock=self.runtime.clock,
            mutex=self.runtime.mutex(),
        )
        self.hold.on_end = self.over

    def over(self) -> None:
        self.count += 1


def test_deadline_counts_from_when_request_was_sent() -> None:
    assert Ends().hold.remaining_s == pytest.approx(9.0 - margin_s(10.0))


def test_hold_is_lost_only_once() -> None:
    ends = Ends()
    ends.hold.lose("first")
    ends.hold.lose("second")
    ends.runtime.freeze(100.0)
    assert ends.hold.is_lost
    assert (ends.count, ends.hold.reason) == (1, "first")


def test_released_hold_cannot_become_lost() -> None:
    ends = Ends()
    ends.hold.end()
    ends.hold.lose("late")
    ends.runtime.freeze(100.0)
    assert not ends.hold.is_lost
    assert not ends.hold.is_held
    assert (ends.count, ends.hold.reason) == (1, None)


def test_lost_hold_stays_lost_after_release() -> None:
    ends = Ends()
    ends.hold.lose("first")
    ends.hold.end()
    assert ends.hold.is_lost


def test_passed_deadline_is_detected_without_timer() -> None:
    ends = Ends()
    ends.runtime.freeze(9.0)
    assert ends.hold.is_lost
    assert ends.count == 1


def test_hold_without_ttl_has_no_deadline() -> None:
    ends = Ends(ttl_s=0.0)
    ends.runtime.freeze(10**9)
    assert ends.hold.is_held
    assert ends.hold.renew_at == float("inf")
