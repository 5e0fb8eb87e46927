"""Acquiring a lock: which commands are sent, when they are sent again, and when the attempt ends."""

from collections.abc import Callable
from typing import Any

import pytest
from redis import exceptions

from resplock.client import DeadlockError
from resplock.client.protocol import abandoned
from resplock.client.protocol.retries import Unsent
from tests.clients.python.fakes import (
    DISCONNECTED,
    IN_DOUBT,
    NO_LEADER,
    NO_REPLY,
    NOT_HELD,
    RELEASED,
    TIMED_OUT,
    VERSION,
    After,
    FakeLock,
    FakeRuntime,
    error_reply,
    granted,
    held,
    renewed,
)

pytestmark = pytest.mark.fast

TRY = "LOCK.ACQUIRE lock me TTL 30000 REQUEST"
WAIT = "LOCK.ACQUIRE lock me TTL 30000 WAIT"
CANCEL = "LOCK.CANCEL lock me REQUEST"
RENEW = f"LOCK.RENEW lock me VERSION {VERSION} TTL 30000"


type Attempt = Callable[..., tuple[FakeRuntime, bool]]


def attempt(*answers: Any, **options: Any) -> tuple[FakeRuntime, bool]:
    runtime = FakeRuntime(*answers)
    return runtime, FakeLock(runtime, **options).acquire()


def failed_attempt(error: type[BaseException], *answers: Any, **options: Any) -> FakeRuntime:
    runtime = FakeRuntime(*answers, otherwise=0)
    with pytest.raises(error):
        FakeLock(runtime, **options).acquire()
    return runtime


def interrupt(*_: Any) -> None:
    raise KeyboardInterrupt


class TestNonBlockingAcquire:
    def test_free_lock_is_granted_with_one_command(self) -> None:
        runtime, got = attempt(granted(), blocking=False)
        assert got
        assert runtime.sent == [f"{TRY} r1"]

    def test_held_lock_returns_false_without_retry(self) -> None:
        runtime, got = attempt(held(), blocking=False)
        assert not got
        assert len(runtime.sent) == 1

    def test_zero_blocking_timeout_sends_no_wait(self) -> None:
        runtime, got = attempt(held(), blocking_timeout=0)
        assert not got
        assert runtime.sent == [f"{TRY} r1"]

    @pytest.mark.parametrize(
        "trouble", [NO_LEADER, IN_DOUBT, DISCONNECTED, NO_REPLY, Unsent(DISCONNECTED)]
    )
    def test_transient_error_retries_same_request_id(self, trouble: Any) -> None:
        answers = (trouble, trouble, granted(), renewed())
        runtime, got = attempt(*answers, blocking=False, retry_timeout=20.0)
        assert got
        assert runtime.sent[:3] == [f"{TRY} r1"] * 3

    def test_retry_delays_grow_exponentially(self) -> None:
        runtime, _ = attempt(*[NO_LEADER] * 8, granted(), renewed(), blocking=False)
        assert runtime.slept == [0.02, 0.04, 0.08, 0.16, 0.32, 0.64, 1.0, 1.0]

    def test_persistent_error_is_raised_after_retry_timeout(self) -> None:
        runtime = FakeRuntime(otherwise=NO_LEADER)
        with pytest.raises(exceptions.ClusterDownError, match="no leader"):
            FakeLock(runtime, blocking=False, retry_timeout=3.0).acquire()
        assert 2.0 < runtime.now - 1000 < 3.5

    def test_unsent_command_raises_underlying_error(self) -> None:
        runtime = FakeRuntime(otherwise=Unsent(exceptions.ConnectionError("refused")))
        with pytest.raises(exceptions.ConnectionError, match="refused"):
            FakeLock(runtime, blocking=False).acquire()

    def test_in_doubt_request_is_canceled_before_raising(self) -> None:
        runtime = FakeRuntime(*[IN_DOUBT] * 3, otherwise=0)
        with pytest.raises(exceptions.ResponseError, match="INDOUBT"):
            FakeLock(runtime, blocking=False, retry_timeout=0.1).acquire()
        assert runtime.sent[-1] == f"{CANCEL} r1"

    @pytest.mark.parametrize(
        "error",
        [
            error_reply("ERR LOCK.ACQUIRE: TTL must be an integer"),
            exceptions.AuthenticationError("invalid username-password pair"),
            Unsent(exceptions.AuthenticationError("invalid username-password pair")),
        ],
    )
    def test_permanent_error_is_raised_without_retry(self, error: Exception) -> None:
        runtime = FakeRuntime(error)
        with pytest.raises((exceptions.ResponseError, exceptions.AuthenticationError)):
            FakeLock(runtime).acquire()
        assert len(runtime.sent) == 1


class TestQueue:
    def test_blocking_acquire_sends_one_wait_command(self) -> None:
        runtime, got = attempt(After(2.0, granted()), blocking_timeout=5.0)
        assert got
        assert runtime.sent == [f"{WAIT} 5000 REQUEST r1"]

    def test_unlimited_wait_uses_maximum_wait(self) -> None:
        runtime, _ = attempt(granted())
        assert runtime.sent == [f"{WAIT} 600000 REQUEST r1"]

    def test_unanswered_wait_is_resent_with_same_request_id_and_remaining_time(self) -> None:
        runtime, got = attempt(NO_REPLY, granted(), renewed(), blocking_timeout=300.0)
        assert got
        assert [words.split()[-1] for words in runtime.sent[:2]] == ["r1"] * 2
        assert [round(int(words.split()[6]), -3) for words in runtime.sent[:2]] == [300000, 120000]

    def test_wait_survives_50_missing_replies(self) -> None:
        runtime, got = attempt(*[NO_REPLY] * 50, granted(), renewed())
        assert got
        assert {words.split()[-1] for words in runtime.sent[:51]} == {"r1"}

    def test_server_timeout_returns_false(self) -> None:
        runtime, got = attempt(After(5.0, TIMED_OUT), blocking_timeout=5.0)
        assert not got
        assert len(runtime.sent) == 1

    def test_early_timeout_from_client_unblock_returns_false(self) -> None:
        _, got = attempt(After(5.0, TIMED_OUT), blocking_timeout=60.0)
        assert not got

    def test_new_request_follows_expired_maximum_wait(self) -> None:
        """The first request's result is final, so its ID cannot be reused."""
        runtime, got = attempt(After(600.0, TIMED_OUT), granted())
        assert got
        assert runtime.sent == [f"{WAIT} 600000 REQUEST r1", f"{WAIT} 600000 REQUEST r2"]

    @pytest.mark.parametrize("trouble", [DISCONNECTED, IN_DOUBT, NO_LEADER])
    def test_failover_resumes_wait_with_same_request_id(self, trouble: Exception) -> None:
        runtime, got = attempt(
            After(2.0, trouble),
            After(1.0, trouble),
            After(1.0, granted()),
            renewed(),
            blocking_timeout=30,
        )
        assert got
        assert [words.split()[-1] for words in runtime.sent[:3]] == ["r1"] * 3
        assert [round(int(words.split()[6]), -1) for words in runtime.sent[:3]] == [
            30000,
            27980,
            26940,
        ]

    def test_missing_reply_at_deadline_is_retried_once(self) -> None:
        """The reply can be late, because a failover extends the wait."""
        runtime, got = attempt(NO_REPLY, TIMED_OUT, blocking_timeout=1.0)
        assert not got
        assert runtime.sent == [f"{WAIT} 1000 REQUEST r1", f"{WAIT} 1 REQUEST r1"]
        assert runtime.timeouts == [2.0, 1.001]

    def test_retry_timeout_restarts_after_long_wait(self) -> None:
        runtime, got = attempt(
            After(14.0, DISCONNECTED), After(14.0, DISCONNECTED), granted(), renewed()
        )
        assert got
        assert runtime.slept == [0.02, 0.02]

    def test_second_missing_reply_at_deadline_raises_and_cancels(self) -> None:
        runtime = failed_attempt(exceptions.TimeoutError, NO_REPLY, NO_REPLY, blocking_timeout=1.0)
        assert runtime.sent[2:] == [f"{CANCEL} r1"]

    def test_full_queue_is_retried_with_new_request_id(self) -> None:
        runtime, got = attempt(error_reply("QUEUEFULL the queue is full"), granted())
        assert got
        assert [words.split()[-1] for words in runtime.sent] == ["r1", "r2"]

    def test_unblocked_error_raises_lock_error(self) -> None:
        runtime = failed_attempt(exceptions.LockError, error_reply("UNBLOCKED the wait was ended"))
        assert len(runtime.sent) == 1

    def test_deadlock_reply_raises_deadlock_error(self) -> None:
        runtime = failed_attempt(DeadlockError, error_reply("DEADLOCK 'a' waits for 'b'"))
        assert len(runtime.sent) == 1

    def test_deadlock_cancels_earlier_send_that_may_still_arrive(self) -> None:
        runtime = failed_attempt(DeadlockError, DISCONNECTED, error_reply("DEADLOCK a cycle"))
        assert runtime.sent[2:] == [f"{CANCEL} r1"]

    @pytest.mark.parametrize("interruption", [KeyboardInterrupt, SystemExit])
    def test_interrupted_wait_is_canceled(self, interruption: type[BaseException]) -> None:
        runtime = failed_attempt(interruption, After(3.0, interruption()))
        assert runtime.sent == [f"{WAIT} 600000 REQUEST r1", f"{CANCEL} r1"]

    def test_cancel_without_reply_takes_at_most_one_second(self) -> None:
        runtime = FakeRuntime(KeyboardInterrupt(), NO_REPLY, NO_REPLY)
        with pytest.raises(KeyboardInterrupt):
            FakeLock(runtime).acquire()
        assert runtime.now - 1000 <= 1.0

    def test_interrupt_after_grant_cancels_request(self, monkeypatch: pytest.MonkeyPatch) -> None:
        runtime = FakeRuntime(granted(), otherwise=RELEASED)
        lock = FakeLock(runtime)
        monkeypatch.setattr(runtime, "call_at", interrupt)
        with pytest.raises(KeyboardInterrupt):
            lock.acquire()
        assert runtime.sent[1:] == [f"{CANCEL} r1"]
        assert lock.version is None

    def test_interrupted_polling_cancels_only_last_request(self) -> None:
        runtime = FakeRuntime(held(), After(0.0, KeyboardInterrupt()), otherwise=0)
        with pytest.raises(KeyboardInterrupt):
            FakeLock(runtime, queue=False).acquire()
        assert runtime.sent[2:] == [f"{CANCEL} r2"]


class TestCancellation:
    def test_cancellation_is_retried_in_background_until_server_replies(self) -> None:
        runtime = failed_attempt(KeyboardInterrupt, KeyboardInterrupt(), NO_REPLY, NO_LEADER, 0)
        assert runtime.sent[1:] == [f"{CANCEL} r1"]
        runtime.advance(60)
        assert runtime.sent[1:] == [f"{CANCEL} r1"] * 3

    def test_background_retry_never_releases(self) -> None:
        """By then, the owner may hold the lock through a later acquire."""
        denied = error_reply("NOPERM no permissions")
        runtime = failed_attempt(KeyboardInterrupt, KeyboardInterrupt(), NO_REPLY, denied)
        runtime.advance(60)
        assert runtime.sent[1:] == [f"{CANCEL} r1"] * 2

    def test_pending_cancellations_share_one_retry_loop_and_expire(self) -> None:
        runtime = FakeRuntime(*[KeyboardInterrupt(), DISCONNECTED] * 50, otherwise=DISCONNECTED)
        for _ in range(50):
            with pytest.raises(KeyboardInterrupt):
                FakeLock(runtime).acquire()
        assert runtime.timers == 1
        runtime.advance(abandoned.RETRY_S + 5)
        assert runtime.timers == 0

    def test_request_that_was_never_sent_is_not_retried_in_background(self) -> None:
        runtime = FakeRuntime(otherwise=Unsent(DISCONNECTED))
        with pytest.raises(exceptions.ConnectionError):
            FakeLock(runtime, blocking=False).acquire()
        assert runtime.timers == 0


class TestGrant:
    def test_grant_after_long_wait_is_confirmed_by_renewal(self) -> None:
        """The client cannot know when during the wait the TTL started."""
        runtime = FakeRuntime(After(20.0, granted()), After(0.5, renewed()))
        lock = FakeLock(runtime, auto_renew=False)
        assert lock.acquire()
        assert runtime.sent[1] == RENEW
        assert lock.remaining == pytest.approx(30.0 - 0.5 - 0.602)

    def test_grant_after_short_wait_needs_no_renewal(self) -> None:
        runtime = FakeRuntime(After(2.0, granted()))
        lock = FakeLock(runtime, auto_renew=False)
        assert lock.acquire()
        assert len(runtime.sent) == 1
        assert lock.remaining == pytest.approx(30.0 - 2.0 - 0.602)

    def test_grant_lost_before_confirmation_is_requested_again(self) -> None:
        runtime, got = attempt(After(20.0, granted()), NOT_HELD, granted(9))
        assert got
        assert runtime.sent[2] == f"{WAIT} 600000 REQUEST r2"

    def test_replayed_lost_grant_is_requested_again(self) -> None:
        runtime, got = attempt(DISCONNECTED, {"status": "lost", "version": 5}, granted(9))
        assert got
        assert [words.split()[-1] for words in runtime.sent] == ["r1", "r1", "r2"]

    def test_confirmation_is_retried_after_disconnect(self) -> None:
        runtime, got = attempt(After(20.0, granted()), DISCONNECTED, renewed())
        assert got
        assert runtime.sent[1:] == [RENEW, RENEW]

    def test_grant_without_ttl_needs_no_confirmation(self) -> None:
        runtime, got = attempt(After(20.0, granted()), ttl=None)
        assert got
        assert runtime.sent == ["LOCK.ACQUIRE lock me TTL 0 WAIT 600000 REQUEST r1"]

    def test_grant_is_parsed_from_resp2_and_decoded_replies(self) -> None:
        flat = [item for pair in granted().items() for item in pair]
        in_bytes = [item.encode() if isinstance(item, str) else item for item in flat]
        for reply in (flat, in_bytes, {**granted(), "status": "granted"}):
            _, got = attempt(reply)
            assert got


class TestPolling:
    def test_polling_follows_backoff_advice_of_server(self) -> None:
        """The first delay is `retry_after_ms`. Later ones grow exponentially up to the maximum."""
        runtime, got = attempt(*[held()] * 6, granted(), queue=False)
        assert got
        assert runtime.slept == [0.1, 0.05, 0.1, 0.2, 0.4, 0.4]
        assert [words.split()[-1] for words in runtime.sent] == [f"r{n}" for n in range(1, 8)]

    def test_backoff_advice_is_parsed_from_resp2_strings(self) -> None:
        runtime, got = attempt(
            *[held(backoff_multiplier=b"2", backoff_jitter="0")] * 3, granted(), queue=False
        )
        assert got
        assert runtime.slept == [0.1, 0.05, 0.1]

    def test_sleep_option_caps_polling_delay(self) -> None:
        runtime, _ = attempt(*[held()] * 3, granted(), queue=False, sleep=0.06)
        assert runtime.slept == [0.06, 0.05, 0.06]

    def test_polling_does_not_sleep_past_blocking_timeout(self) -> None:
        runtime, got = attempt(*[held()] * 9, queue=False, blocking_timeout=0.2)
        assert not got
        assert runtime.now - 1000 <= 0.2
