"""Holding a lock: renewals, its loss and its release."""

import asyncio
import logging
from typing import Any

import pytest
from redis import exceptions

from resplock.client.protocol.commands import Target
from resplock.client.protocol.hold import margin_s
from resplock.client.protocol.retries import Unsent
from resplock.limits import ACQUIRE_ALL_KEYS_MAX
from tests.clients.python.fakes import (
    DISCONNECTED,
    IN_DOUBT,
    NO_LEADER,
    NO_REPLY,
    NOT_HELD,
    NOT_OWNER,
    RELEASED,
    VERSION,
    After,
    FakeLock,
    FakeRuntime,
    error_reply,
    granted,
    renewed,
)

pytestmark = pytest.mark.fast

RELEASE = f"LOCK.RELEASE lock me VERSION {VERSION}"


def renew(ttl_ms: int = 30_000) -> str:
    return f"LOCK.RENEW lock me VERSION {VERSION} TTL {ttl_ms}"


def extend(ttl_ms: int, at_s: int = 0) -> str:
    return f"{renew(ttl_ms)} SEQUENCE {(1000 + at_s) * 1_000_000 + 1}"


def holding(*answers: Any, otherwise: Any = None, **options: Any) -> FakeLock:
    """Return a lock that was just acquired."""
    runtime = FakeRuntime(granted(), *answers, otherwise=otherwise)
    lock = FakeLock(runtime, **options)
    assert lock.acquire()
    runtime.calls.clear()
    return lock


class TestRenewal:
    def test_lock_is_renewed_every_third_of_ttl(self) -> None:
        lock = holding(otherwise=renewed())
        lock.runtime.advance(45.0)
        assert lock.runtime.sent == [renew()] * 4
        assert lock.runtime.sent_at == [10.0, 20.0, 30.0, 40.0]
        assert not lock.lost

    def test_release_stops_renewals(self) -> None:
        lock = holding(RELEASED, otherwise=renewed())
        lock.runtime.advance(5.0)
        lock.release()
        lock.runtime.advance(1000.0)
        assert lock.runtime.sent == [RELEASE]
        assert not lock.lost

    def test_release_cancels_all_timers(self) -> None:
        lock = holding(RELEASED)
        lock.release()
        assert lock.runtime.timers == 0

    def test_second_acquire_stops_renewal_of_first_hold(self) -> None:
        lock = holding(granted(9), otherwise=renewed(version=9))
        lock.acquire(blocking=False)
        lock.runtime.calls.clear()
        lock.runtime.advance(35.0)
        assert lock.runtime.sent == ["LOCK.RENEW lock me VERSION 9 TTL 30000"] * 3

    def test_pending_renewal_retry_stops_after_release(self) -> None:
        lock = holding(DISCONNECTED, RELEASED, otherwise=renewed())
        lock.runtime.advance(10.01)
        lock.release()
        lock.runtime.advance(1000.0)
        assert lock.runtime.sent == [renew(), RELEASE]

    def test_lock_without_auto_renew_is_lost_at_ttl(self) -> None:
        lock = holding(auto_renew=False)
        lock.runtime.advance(1000.0)
        assert lock.runtime.sent == []
        assert lock.lost

    def test_lock_without_ttl_is_never_renewed(self) -> None:
        lock = holding(ttl=None)
        lock.runtime.advance(10**6)
        assert lock.runtime.sent == []
        assert not lock.lost
        assert lock.remaining == float("inf")

    def test_renewal_does_not_shorten_extended_ttl(self) -> None:
        lock = holding(otherwise=renewed())
        lock.extend(100.0)
        lock.runtime.advance(150.0)
        extension, *renewals = lock.runtime.sent_at
        assert extension == 0.0
        assert renewals[0] == pytest.approx(130 - 20 - margin_s(30), abs=3)
        assert lock.runtime.sent[1:] == [renew()] * len(renewals)

    def test_retried_renewal_does_not_undo_extend(self) -> None:
        lock = holding(NO_LEADER, otherwise=renewed())
        lock.runtime.advance(10.0)
        lock.extend(100.0, replace_ttl=True)
        lock.runtime.advance(1.0)
        *_, last = lock.runtime.sent
        assert lock.runtime.sent[:2] == [renew(), extend(100_000, at_s=10)]
        assert int(last.split()[-1]) > 90_000

    @pytest.mark.parametrize(
        "trouble", [DISCONNECTED, IN_DOUBT, NO_LEADER, NO_REPLY, Unsent(DISCONNECTED)]
    )
    def test_renewal_is_retried_after_transient_error(self, trouble: Any) -> None:
        lock = holding(trouble, trouble, otherwise=renewed())
        lock.runtime.advance(100.0)
        assert not lock.lost

    def test_renewal_timeout_leaves_time_for_retries(self) -> None:
        lock = holding(otherwise=NO_REPLY, ttl=12.0)
        lock.runtime.advance(100.0)
        assert set(lock.runtime.timeouts) == {2.0}
        assert len(lock.runtime.sent) >= 3

    def test_renewal_is_retried_after_permanent_error(self) -> None:
        lock = holding(error_reply("NOAUTH authentication required"), otherwise=renewed())
        lock.runtime.advance(100.0)
        assert not lock.lost


class TestLoss:
    @pytest.mark.parametrize("word", [NOT_HELD, NOT_OWNER, error_reply("STALE another version")])
    def test_rejected_renewal_marks_lock_lost(self, word: Exception) -> None:
        lock = holding(otherwise=word)
        seen: list[Any] = []
        lock.on_lost(seen.append)
        lock.runtime.advance(10.0)
        assert lock.lost
        assert seen == [lock.lost]
        assert lock.lost.reason == str(word)
        assert lock.lost.version == VERSION
        lock.runtime.advance(100.0)
        assert len(seen) == 1, "once"
        assert len(lock.runtime.sent) == 1, "no renewal after that"

    @pytest.mark.parametrize("trouble", [DISCONNECTED, IN_DOUBT, NO_LEADER, NO_REPLY])
    def test_lock_is_lost_before_ttl_if_renewals_fail(self, trouble: Any) -> None:
        lock = holding(otherwise=trouble)
        when: list[float] = []
        lock.on_lost(lambda _: when.append(lock.runtime.now - 1000))
        lock.runtime.advance(60.0)
        assert lock.lost
        assert len(when) == 1
        assert 25.0 < when[0] <= 30.0 - margin_s(30.0)

    def test_paused_process_sees_loss_before_any_timer_fires(self) -> None:
        lock = holding(otherwise=renewed())
        lock.runtime.freeze(29.0)
        assert not lock.lost
        lock.runtime.freeze(0.5)
        assert lock.lost, "although no timer has rung"
        assert lock.runtime.sent == []

    def test_late_successful_renewal_does_not_undo_loss(self) -> None:
        lock = holding(After(25.0, renewed()))
        lock.runtime.advance(100.0)
        assert lock.lost
        assert lock.lost.reason == "it was not renewed in time"

    def test_deadline_counts_from_when_renewal_was_sent(self) -> None:
        lock = holding(After(4.0, renewed()), auto_renew=False)
        lock.runtime.advance(10.0)
        lock.reacquire()
        assert lock.remaining == pytest.approx(30.0 - 4.0 - margin_s(30.0))

    def test_lost_lock_keeps_version_until_release(self) -> None:
        """A resource that checks fencing tokens then rejects writes with it, as it should."""
        lock = holding(otherwise=NOT_HELD)
        lock.runtime.advance(10.0)
        assert lock.version == VERSION
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.release()
        assert lock.version is None

    def test_release_of_lost_lock_is_retried_for_one_second(self) -> None:
        lock = holding(NOT_HELD, exceptions.ConnectionError("down"), NOT_OWNER)
        lock.runtime.advance(10.0)
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.release()
        assert lock.runtime.sent == [renew(), RELEASE, RELEASE]
        lock = holding(NOT_HELD, otherwise=exceptions.ConnectionError("down"))
        lock.runtime.advance(10.0)
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.release()
        assert 10.0 < lock.runtime.sent_at[-1] < 11.0

    def test_new_hold_gets_new_lost_event(self) -> None:
        lock = holding(NOT_HELD, NOT_HELD, granted(9), NOT_OWNER)
        seen: list[Any] = []
        lock.on_lost(lambda lost: seen.append(lost.version))
        lock.runtime.advance(10.0)
        first = lock.lost
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.release()
        lock.acquire()
        assert first
        assert not lock.lost
        lock.runtime.advance(10.0)
        assert lock.lost
        assert seen == [VERSION, 9]

    def test_unacquired_lock_is_not_lost(self) -> None:
        lock = FakeLock(FakeRuntime())
        assert not lock.lost
        assert (lock.lost.name, lock.lost.version, lock.lost.reason) == (None, None, None)
        assert (lock.version, lock.token, lock.remaining) == (None, None, 0.0)


class TestRelease:
    def test_release_sends_version(self) -> None:
        lock = holding(RELEASED)
        lock.release()
        assert lock.runtime.sent == [RELEASE]

    def test_second_release_raises_lock_error(self) -> None:
        lock = holding(RELEASED)
        lock.release()
        with pytest.raises(exceptions.LockError, match="not owned or is already unlocked"):
            lock.release()

    @pytest.mark.parametrize("word", [NOT_HELD, NOT_OWNER])
    def test_rejected_release_raises_lock_not_owned(self, word: Exception) -> None:
        lock = holding(word)
        with pytest.raises(exceptions.LockNotOwnedError, match="no longer owned"):
            lock.release()

    @pytest.mark.parametrize("word", [NOT_HELD, NOT_OWNER])
    @pytest.mark.parametrize("trouble", [DISCONNECTED, IN_DOUBT, NO_REPLY])
    def test_rejected_retry_after_lost_reply_succeeds(self, trouble: Any, word: Exception) -> None:
        """The first attempt may have released the lock."""
        lock = holding(trouble, word)
        lock.release()
        assert lock.runtime.sent == [RELEASE, RELEASE]

    @pytest.mark.parametrize("trouble", [NO_LEADER, Unsent(DISCONNECTED)])
    def test_rejected_retry_after_unexecuted_release_raises(self, trouble: Exception) -> None:
        lock = holding(trouble, NOT_HELD)
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.release()

    def test_persistent_connection_error_is_raised(self) -> None:
        lock = holding(otherwise=DISCONNECTED)
        with pytest.raises(exceptions.ConnectionError):
            lock.release()
        assert (lock.version, lock.remaining) == (None, 0.0)
        assert not lock.lost

    @pytest.mark.parametrize("answer", [RELEASED, NOT_HELD, NOT_OWNER])
    def test_failed_release_can_be_called_again(self, answer: Any) -> None:
        """It succeeds even if the first call did release the lock."""
        lock = holding(otherwise=DISCONNECTED, ttl=None)
        with pytest.raises(exceptions.ConnectionError):
            lock.release()
        lock.runtime.calls.clear()
        lock.runtime.otherwise = answer
        lock.release()
        assert lock.runtime.sent == [RELEASE]
        with pytest.raises(exceptions.LockError, match="already unlocked"):
            lock.release()

    @pytest.mark.parametrize("interruption", [KeyboardInterrupt, asyncio.CancelledError])
    def test_interrupted_release_is_resent(self, interruption: type[BaseException]) -> None:
        lock = holding(interruption(), RELEASED, NOT_HELD)
        with pytest.raises(interruption):
            lock.release()
        assert lock.runtime.sent == [RELEASE, RELEASE]
        lock.release()

    def test_release_after_local_loss_is_still_sent(self) -> None:
        lock = holding(RELEASED, auto_renew=False)
        lock.runtime.freeze(29.5)
        with pytest.raises(exceptions.LockNotOwnedError, match="not renewed in time"):
            lock.release()
        assert lock.runtime.sent == [RELEASE], "the server may have it for another moment"

    def test_release_after_loss_waits_at_most_one_second(self) -> None:
        lock = holding(otherwise=NO_REPLY, auto_renew=False)
        lock.runtime.freeze(29.5)
        before = lock.runtime.now
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.release()
        assert lock.runtime.now - before <= 1.0

    def test_exit_raises_if_lock_is_not_owned(self) -> None:
        lock = holding(NOT_HELD)
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.leave()

    def test_exit_can_log_instead_of_raising(self, caplog: pytest.LogCaptureFixture) -> None:
        lock = holding(NOT_HELD, raise_on_release_error=False)
        with caplog.at_level(logging.WARNING):
            lock.leave()
        assert "no longer owned" in caplog.text


class TestExtend:
    def test_extend_adds_to_remaining_time(self) -> None:
        lock = holding(renewed(), auto_renew=False)
        lock.runtime.advance(10.0)
        assert lock.extend(5.0) is True
        assert lock.runtime.sent == [extend(round((30 - 10 + 5 - margin_s(30)) * 1000), at_s=10)]

    def test_extend_can_replace_remaining_time(self) -> None:
        lock = holding(renewed(), auto_renew=False)
        assert lock.extend(5.0, replace_ttl=True) is True
        assert lock.runtime.sent == [extend(5000)]
        assert lock.remaining == pytest.approx(5.0 - margin_s(5.0))

    def test_reacquire_resets_full_ttl(self) -> None:
        lock = holding(renewed(), auto_renew=False)
        lock.runtime.advance(10.0)
        assert lock.reacquire() is True
        assert lock.runtime.sent == [extend(30_000, at_s=10)]

    def test_extension_at_memory_limit_is_not_retried(self) -> None:
        lock = holding(exceptions.OutOfMemoryError("command not allowed"))
        with pytest.raises(exceptions.OutOfMemoryError):
            lock.extend(100.0, replace_ttl=True)
        assert lock.runtime.sent == [extend(100_000)]

    @pytest.mark.parametrize("method", ["extend", "reacquire"])
    def test_rejected_extension_raises_and_marks_lock_lost(self, method: str) -> None:
        lock = holding(NOT_OWNER)
        with pytest.raises(exceptions.LockNotOwnedError, match="no longer owned"):
            lock.extend(1.0) if method == "extend" else lock.reacquire()
        assert lock.lost

    @pytest.mark.parametrize("method", ["extend", "reacquire"])
    def test_extension_without_hold_or_ttl_raises(self, method: str) -> None:
        for lock in (FakeLock(FakeRuntime()), holding(ttl=None)):
            with pytest.raises(exceptions.LockError, match=r"unlocked lock|with no timeout"):
                lock.extend(1.0) if method == "extend" else lock.reacquire()

    def test_invalid_extension_raises_but_keeps_lock(self) -> None:
        lock = holding(otherwise=error_reply("ERR LOCK.RENEW: TTL must be at most 86400000"))
        with pytest.raises(exceptions.ResponseError, match="TTL must be"):
            lock.extend(1000)
        assert not lock.lost

    def test_in_doubt_shorter_ttl_caps_later_extension(self) -> None:
        """A command that got no reply may be executed after a later one."""
        lock = holding(NO_REPLY, renewed(), renewed(), auto_renew=False)
        lock.reacquire()
        lock.extend(100.0)
        assert lock.remaining <= 30.0

    @pytest.mark.parametrize("interruption", [KeyboardInterrupt, asyncio.CancelledError])
    def test_interrupted_ttl_cut_lowers_deadline(self, interruption: type[BaseException]) -> None:
        """The server may have executed it, or may still do so."""
        lock = holding(After(0.5, interruption()), otherwise=renewed())
        with pytest.raises(interruption):
            lock.extend(3.0, replace_ttl=True)
        assert lock.remaining == pytest.approx(3.0 - 0.5 - margin_s(3.0))
        lock.runtime.advance(10.0)
        assert not lock.lost
        assert lock.remaining <= 3.0
        assert len(lock.runtime.sent) <= 12, "renewed in time, and no more"

    def test_shorter_ttl_applies_before_reply_arrives(self) -> None:
        lock = holding(After(4.0, renewed()), auto_renew=False)
        when: list[float] = []
        lock.on_lost(lambda _: when.append(lock.runtime.now - 1000))
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.extend(3.0, replace_ttl=True)
        assert when == [pytest.approx(3.0 - margin_s(3.0))]

    @pytest.mark.parametrize("word", [NO_LEADER, error_reply("ERR LOCK.RENEW: no")])
    def test_rejected_shortening_does_not_lower_deadline(self, word: Exception) -> None:
        lock = holding(word, NOT_OWNER, auto_renew=False)
        before = lock.remaining
        with pytest.raises((exceptions.LockNotOwnedError, exceptions.ResponseError)):
            lock.extend(3.0, replace_ttl=True)
        assert lock.remaining in (before, 0.0)

    def test_shortened_lock_is_renewed_in_time(self) -> None:
        lock = holding(otherwise=renewed())
        lock.runtime.advance(5.0)
        lock.extend(3.0, replace_ttl=True)
        lock.runtime.advance(100.0)
        assert not lock.lost


class TestQueries:
    def test_locked_is_true_only_with_holder(self) -> None:
        assert holding({"owner": b"you"}).locked()
        assert holding({"holders": [["a", 1]], "owner": None}).locked()
        assert not holding({"owner": None, "waiter_count": 1}).locked()
        assert not holding(None).locked()

    def test_owned_sends_lock_check_with_version(self) -> None:
        lock = holding(1, 0)
        assert lock.owned()
        assert lock.runtime.sent == [f"LOCK.CHECK lock {VERSION}"]
        assert not lock.owned()

    def test_lost_lock_is_not_owned_without_asking_server(self) -> None:
        lock = holding(auto_renew=False)
        lock.runtime.freeze(30.0)
        assert not lock.owned()
        assert lock.runtime.sent == []

    def test_owned_retries_transient_errors(self) -> None:
        assert holding(DISCONNECTED, NO_LEADER, 1).owned()


class TestMultiLock:
    TARGET = Target(("a", "b"), is_multi=True)

    def test_multi_lock_acquires_atomically_and_releases_each_key(self) -> None:
        lock = FakeLock(FakeRuntime(granted(), RELEASED, RELEASED), self.TARGET)
        lock.acquire()
        lock.release()
        assert lock.runtime.sent == [
            "LOCK.MACQUIRE 2 a b me TTL 30000 WAIT 600000 REQUEST r1",
            f"LOCK.RELEASE a me VERSION {VERSION}",
            f"LOCK.RELEASE b me VERSION {VERSION}",
        ]

    @pytest.mark.parametrize(
        "answers",
        [
            (DISCONNECTED, {"status": "lost", "version": VERSION}),
            (After(20.0, granted()), renewed(), NOT_HELD),
        ],
        ids=["asked again", "confirmed"],
    )
    def test_partly_lost_grant_is_released_before_retry(self, answers: Any) -> None:
        """The server does not grant the locks again to an owner that still holds some of them."""
        runtime = FakeRuntime(*answers, RELEASED, NOT_HELD, granted(9))
        assert FakeLock(runtime, self.TARGET).acquire()
        assert runtime.sent[-3:] == [
            f"LOCK.RELEASE a me VERSION {VERSION}",
            f"LOCK.RELEASE b me VERSION {VERSION}",
            "LOCK.MACQUIRE 2 a b me TTL 30000 WAIT 600000 REQUEST r2",
        ]

    def test_rejected_renewal_of_one_key_loses_multi_lock(self) -> None:
        lock = FakeLock(FakeRuntime(granted(), *[renewed()] * 3, NOT_HELD), self.TARGET)
        lock.acquire()
        lock.runtime.advance(10.0)
        assert not lock.lost
        assert lock.runtime.sent[1:] == [
            f"LOCK.RENEW {name} me VERSION {VERSION} TTL 30000" for name in "ab"
        ]
        lock.runtime.advance(10.0)
        assert lock.lost.reason == str(NOT_HELD)

    def test_shorter_ttl_on_one_key_lowers_deadline(self) -> None:
        lock = FakeLock(FakeRuntime(granted(), renewed(), otherwise=NO_LEADER), self.TARGET)
        lock.acquire()
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.extend(3.0, replace_ttl=True)
        assert lock.runtime.now - 1000 <= 3.0

    def test_largest_multi_lock_needs_one_round_trip_for_each_step(self) -> None:
        """A round trip takes 2 s on slow disks. The grant is old enough to need a confirmation."""
        runtime = FakeRuntime(After(4.0, granted()), otherwise=After(2.0, renewed()))
        lock = FakeLock(
            runtime, Target(tuple(map(str, range(ACQUIRE_ALL_KEYS_MAX))), is_multi=True)
        )
        assert lock.acquire(blocking=False)
        assert runtime.now == 1006
        runtime.advance(95.0)
        assert not lock.lost
        runtime.otherwise, released_at = After(2.0, RELEASED), runtime.now
        lock.release()
        assert runtime.now == released_at + 2

    def test_loss_of_one_key_outranks_error_of_another(self) -> None:
        lock = FakeLock(FakeRuntime(granted(), NO_LEADER, NOT_HELD), self.TARGET)
        lock.acquire()
        lock.runtime.advance(10.0)
        assert lock.lost.reason == str(NOT_HELD)

    def test_renewal_that_no_key_got_does_not_limit_later_extension(self) -> None:
        runtime = FakeRuntime(granted(), NO_LEADER, NO_LEADER, otherwise=renewed())
        lock = FakeLock(runtime, self.TARGET)
        lock.acquire()
        runtime.advance(11.0)
        lock.extend(100.0, replace_ttl=True)
        assert lock.remaining > 90

    def test_only_key_in_doubt_may_be_gone_when_release_is_retried(self) -> None:
        runtime = FakeRuntime(granted(), IN_DOUBT, NO_LEADER, NOT_HELD, RELEASED)
        lock = FakeLock(runtime, self.TARGET)
        lock.acquire()
        lock.release()
        runtime.answers += [granted(9), IN_DOUBT, NO_LEADER, RELEASED, NOT_HELD]
        lock.acquire()
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.release()

    def test_release_continues_after_one_key_is_rejected(self) -> None:
        lock = FakeLock(FakeRuntime(granted(), NOT_HELD, RELEASED), self.TARGET)
        lock.acquire()
        with pytest.raises(exceptions.LockNotOwnedError):
            lock.release()
        assert len(lock.runtime.sent) == 3


def test_unexpected_exception_does_not_end_renewal() -> None:
    runtime = FakeRuntime(granted(), RuntimeError("can't start new thread"), otherwise=renewed())
    lock = FakeLock(runtime)
    lock.acquire()
    runtime.advance(100.0)
    assert not lock.lost
